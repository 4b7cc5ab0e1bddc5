"""One run of one operation: its variant, its resources and its measurement."""

import itertools
import os
import resource
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from demo_cluster import cpu_seconds

from .cluster import Cluster, Clusters, Connection, Deployment

# The brokers have settled once they use less than this share of a core for one interval.
SETTLED_SHARE = 0.1
SETTLE_INTERVAL_SECONDS = 0.005
SETTLE_SECONDS_MAX = 0.5

_numbers = itertools.count()


def unique(prefix: str) -> str:
    return f"{prefix}-{next(_numbers)}"


class WrongResultError(Exception):
    """An operation has finished without doing all of its work."""


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise WrongResultError(f"{what}: {actual} instead of {expected}")


@dataclass(frozen=True)
class Variant:
    """The conditions of a trial. The options set them for all rows, and a row overrides those that it is about."""

    codec: str = "none"
    partitions: int = 1
    engine: str = "segment"
    tls: bool = False
    tier: bool = False
    nodes: int = 1
    record_bytes: int = 400

    @property
    def deployment(self) -> Deployment:
        return Deployment(self.nodes, self.engine, self.tls, self.tier)


@dataclass(frozen=True)
class Sample:
    """The costs of a trial by the name of their measure, for one `unit` of its work."""

    unit: str
    costs: dict[str, float]


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


class Trial:
    """What an operation works with. Everything on `cleanup` is undone after the operation, outside its measurement."""

    def __init__(self, clusters: Clusters, variant: Variant, size: int, cleanup: ExitStack) -> None:
        self.clusters = clusters
        self.variant = variant
        self.size = size
        self.cleanup = cleanup
        self.sample: Sample | None = None
        # Each returns processes whose costs count. They are asked twice, because a process may start or restart in between.
        self.watched: list[Callable[[], list[int]]] = []

    @cached_property
    def cluster(self) -> Cluster:
        return self.watch(self.clusters.get(self.variant.deployment))

    @cached_property
    def directory(self) -> Path:
        return Path(self.cleanup.enter_context(tempfile.TemporaryDirectory()))

    @property
    def http(self) -> Connection:
        return self.cluster.http

    def connect(self) -> Connection:
        """Returns a connection for a stream or another thread."""
        return self.cleanup.enter_context(closing(self.cluster.connect()))

    def watch(self, cluster: Cluster) -> Cluster:
        self.watched.append(cluster.pids)
        return cluster

    def cpu_by_process(self) -> dict[int, float]:
        return {pid: cpu_seconds(pid) for pids in self.watched for pid in pids()}

    def settle(self) -> None:
        """Waits for work that the preparation or an earlier trial has left, such as deleting files."""
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while time.monotonic() < deadline:
            before = sum(self.cpu_by_process().values())
            time.sleep(SETTLE_INTERVAL_SECONDS)
            if sum(self.cpu_by_process().values()) - before < SETTLED_SHARE * SETTLE_INTERVAL_SECONDS:
                return

    @contextmanager
    def timed(self, count: float, unit: str) -> Iterator[None]:
        """Measures a block that does `count` units of work.

        CPU time is that of the watched processes and of the commands that finish in the block, which are all `ottla`. The clients
        in this process do not count. Memory is the resident size of the watched processes at the end, and is not divided.
        """
        self.settle()
        before, commands_before, began = self.cpu_by_process(), commands_cpu_seconds(), time.monotonic()
        yield
        elapsed, after = time.monotonic() - began, self.cpu_by_process()
        cpu = sum(seconds - before.get(pid, 0) for pid, seconds in after.items()) + commands_cpu_seconds() - commands_before
        self.sample = Sample(unit, {"cpu": cpu / count, "elapsed": elapsed / count, "memory": sum(map(resident_bytes, after))})


def commands_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
