#!/usr/bin/env python3
"""Compares two builds on a disk with slow syncs, by running a cluster of each at the same time.

strace delays every sync of the nodes, as a network volume would. Concurrent syncs are delayed concurrently.
"""

import argparse
import base64
import http.client
import os
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import demo_cluster
import launcher

LATENCY_SYNC_MS, LATENCY_BATCH_KIB, LATENCY_PARTITIONS, LATENCY_BURSTS = 50, 128, (1, 2, 5, 6, 32), 11
THROUGHPUT_SYNC_MS, THROUGHPUT_BATCH_KIB, THROUGHPUT_PARTITIONS, THROUGHPUT_SECONDS = 2, 256, 6, 8


class Target:
    """A cluster whose syncs are slow, with one topic and a batch of random records."""

    def __init__(self, demo: launcher.Demo, partitions: int, batch_kib: int) -> None:
        self.pids = [node["pid"] for node in demo.nodes]
        cluster = demo_cluster.Cluster(demo.nodes, False, demo.data)
        cluster.create(partitions, 64 * demo_cluster.MIB, {})
        records = [{"partition": 0, "value": base64.b64encode(os.urandom(768)).decode()} for _ in range(batch_kib)]
        cluster.call("POST", f"{demo_cluster.TOPIC}/records", {"records": records})
        path = f"{demo_cluster.TOPIC}/partitions/0/records?offset=0"
        self.batch = demo_cluster.request(cluster.address, "GET", path, media=demo_cluster.BATCHES)
        self.leaders = cluster.leaders()

    @contextmanager
    def writer(self, partition: int) -> Iterator[Callable[[], None]]:
        """Yields a function that appends the batch over one connection to the partition's leader."""
        path = f"{demo_cluster.TOPIC}/partitions/{partition}/records"
        with closing(http.client.HTTPConnection(self.leaders[partition], timeout=launcher.DEADLINE_SECONDS)) as connection:

            def append() -> None:
                connection.request("POST", path, self.batch, {"content-type": demo_cluster.BATCHES})
                response = connection.getresponse()
                content = response.read()
                if response.status != 200:
                    raise RuntimeError(f"POST {path}: {response.status} {content!r}")

            append()
            yield append

    def commit_seconds(self) -> dict[Path, float]:
        """Returns the CPU time of each commit thread."""
        tasks = (task for pid in self.pids for task in Path(f"/proc/{pid}/task").iterdir())
        seconds = {}
        for task in tasks:
            try:
                if (task / "comm").read_text() == "commit\n":
                    seconds[task] = int((task / "schedstat").read_text().split()[0]) / 1e9
            except FileNotFoundError:
                continue
        return seconds


@contextmanager
def started(binary: str, sync_ms: int, partitions: int, batch_kib: int) -> Iterator[Target]:
    env = {"OTTLA_BALANCE_EVERY_MS": "0"}
    with launcher.demo(binary, "--quiet", nodes=3, env=env, prefix=launcher.delaying_syncs(sync_ms)) as demo:
        yield Target(demo, partitions, batch_kib)


def burst_ms(target: Target, partitions: int) -> float:
    """Returns the median time until the last of one simultaneous batch per partition is acknowledged."""
    together = threading.Barrier(partitions, timeout=launcher.DEADLINE_SECONDS)

    def write(partition: int) -> list[float]:
        times = []
        with target.writer(partition) as append:
            for _ in range(LATENCY_BURSTS):
                together.wait()
                # The slowest replica finishes the previous burst.
                time.sleep(8 * LATENCY_SYNC_MS / 1000)
                began = time.monotonic()
                append()
                times.append(1000 * (time.monotonic() - began))
        return times

    with ThreadPoolExecutor(partitions) as pool:
        slowest: list[float] = [max(burst) for burst in zip(*pool.map(write, range(partitions)), strict=True)]
    return statistics.median(slowest)


def throughput(target: Target, writers: int) -> tuple[float, float]:
    """Returns the MiB per second, and the CPU seconds per GiB of the busiest commit thread."""
    end = time.monotonic() + THROUGHPUT_SECONDS

    def write(number: int) -> int:
        count = 0
        with target.writer(number % THROUGHPUT_PARTITIONS) as append:
            while time.monotonic() < end:
                append()
                count += 1
        return count

    before = target.commit_seconds()
    with ThreadPoolExecutor(writers) as pool:
        mib = sum(pool.map(write, range(writers))) * len(target.batch) / demo_cluster.MIB
    busiest = max(seconds - before.get(thread, 0) for thread, seconds in target.commit_seconds().items())
    return mib / THROUGHPUT_SECONDS, busiest * 1024 / mib


def compare_latency(binaries: list[str]) -> None:
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        targets = [stack.enter_context(started(it, LATENCY_SYNC_MS, max(LATENCY_PARTITIONS), LATENCY_BATCH_KIB)) for it in binaries]
        for partitions in LATENCY_PARTITIONS:
            old, new = pool.map(burst_ms, targets, [partitions] * len(targets))
            demo_cluster.report(f"a batch on each of {partitions} partitions", "ms", [(new, old)])


def compare_throughput(binaries: list[str], writers: int, rounds: int) -> None:
    results = []
    for _ in range(rounds):
        with ExitStack() as stack, ThreadPoolExecutor() as pool:
            shape = (THROUGHPUT_SYNC_MS, THROUGHPUT_PARTITIONS, THROUGHPUT_BATCH_KIB)
            targets = [stack.enter_context(started(binary, *shape)) for binary in binaries]
            results.append(list(pool.map(throughput, targets, [writers] * len(targets))))
    demo_cluster.report(f"{writers} writers", "MiB/s", [(new[0], old[0]) for old, new in results])
    demo_cluster.report("the busiest commit thread", "ms/GiB", [(1000 * new[1], 1000 * old[1]) for old, new in results])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("figure", choices=["latency", "throughput"])
    parser.add_argument("old", help="the binary to compare against")
    parser.add_argument("new", help="the binary to measure")
    parser.add_argument("--writers", type=int, default=THROUGHPUT_PARTITIONS, help="each has one batch in flight")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    print("the new build against the old one")
    if args.figure == "latency":
        compare_latency([args.old, args.new])
    else:
        compare_throughput([args.old, args.new], args.writers, args.rounds)


if __name__ == "__main__":
    main()
