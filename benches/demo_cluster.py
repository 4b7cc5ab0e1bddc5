"""A temporary cluster with one large topic, for the benchmarks of storage."""

import base64
import http.client
import json
import os
import re
import statistics
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import launcher

MIB = 1 << 20
BATCHES = "application/vnd.kafka.recordbatch.v2"
RECORD_BYTES = 1024
BATCH_RECORDS = 256
MIB_RECORDS = MIB // RECORD_BYTES
TIMEOUT_SECONDS = 900
TOPIC = "/v1/topics/history"
EVICT_AT_ONCE = {"remote.storage.enable": "true", "local.retention.ms": "1"}

Json = Any


def request(address: str, method: str, path: str, body: bytes | None = None, media: str = "application/json") -> bytes:
    """Sends a request, and repeats it after a retriable error, as a client would."""
    headers = {"accept" if method == "GET" else "content-type": media}
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            content = response.read()
        if response.status < 300:
            return content
        if response.status != 503 or time.monotonic() > deadline:
            raise RuntimeError(f"{method} {path}: {response.status} {content!r}")
        time.sleep(0.05)


def wait_until(what: str, condition: Callable[[], bool], pause_seconds: float = 0.1, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
    deadline = time.monotonic() + timeout_seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(pause_seconds)


def cpu_seconds(pid: int) -> float:
    """Returns the user and system time of a process from its CPU clock, because /proc counts only in steps of 10 ms."""
    # Python lacks clock_getcpuclockid(3). This is the id that it returns on Linux.
    return time.clock_gettime(~pid << 3 | 2)


class Cluster:
    """A running demo cluster, with one topic of incompressible records."""

    def __init__(self, nodes: list[Json], is_tiered: bool, directory: Path) -> None:
        self.directory = directory
        self.nodes = {node["id"]: node for node in nodes}
        self.address: str = nodes[0]["http"]
        self.is_tiered = is_tiered

    def call(self, method: str, path: str, body: object = None) -> Json:
        return json.loads(request(self.address, method, path, None if body is None else json.dumps(body).encode()) or "null")

    def create(self, partitions: int, segment_bytes: int, tiering: dict[str, str]) -> None:
        config = {"segment.bytes": str(segment_bytes)} | (tiering if self.is_tiered else {})
        self.call("PUT", TOPIC, {"partitions": partitions, "config": config})

    def leaders(self) -> list[str]:
        wait_until("every partition has a leader", lambda: all(it["leader"] for it in self.call("GET", TOPIC)["partitions"]))
        return [self.nodes[it["leader"] or 1]["http"] for it in self.call("GET", TOPIC)["partitions"]]

    def writer(self) -> Callable[[int], bytes]:
        """Returns a function that appends the batch with a given number. The partitions take turns."""
        values = [base64.b64encode(os.urandom(RECORD_BYTES * 3 // 4)).decode() for _ in range(BATCH_RECORDS)]
        self.call("PUT", "/v1/topics/sample", {"partitions": 1})
        self.call("POST", "/v1/topics/sample/records", {"records": [{"value": value} for value in values]})
        batch = request(self.address, "GET", "/v1/topics/sample/partitions/0/records?offset=0", media=BATCHES)
        self.call("DELETE", "/v1/topics/sample")
        targets = [(leader, f"{TOPIC}/partitions/{number}/records") for number, leader in enumerate(self.leaders())]

        def append(number: int) -> bytes:
            leader, path = targets[number % len(targets)]
            return request(leader, "POST", path, batch, BATCHES)

        return append

    def fill(self, partition_mib: int) -> None:
        batches = len(self.leaders()) * partition_mib * MIB_RECORDS // BATCH_RECORDS
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(self.writer(), range(batches)))

    def wait_tiered(self, is_done: Callable[[Json], bool]) -> list[Json]:
        """Waits until every partition is uploaded and meets a condition, and returns their states."""
        count = len(self.leaders())

        def finished() -> list[Json]:
            partitions = [it for node in self.call("GET", "/v1/tiering")["nodes"] for it in node["partitions"]]
            return [it for it in partitions if it["objects"] and not it["upload_lag_bytes"] and is_done(it)]

        wait_until("the records are evicted", lambda: len(finished()) == count)
        return finished()

    def preload(self, partitions: int, partition_mib: int) -> None:
        """Writes a topic in which at least the first `partition_mib` of each partition are evicted, if it is tiered."""
        self.create(partitions, min(partition_mib, 64) * MIB, EVICT_AT_ONCE)
        self.fill(partition_mib)
        # Further records seal the last segment, once the replicas have the setting.
        self.call("PATCH", f"{TOPIC}/config", {"segment.ms": "1"})
        for _ in range(2):
            time.sleep(0.5)
            records = [{"partition": number, "value": "end"} for number in range(partitions)]
            self.call("POST", f"{TOPIC}/records", {"records": records})
        if self.is_tiered:
            self.wait_tiered(lambda it: bool(it["local_start_offset"] >= partition_mib * MIB_RECORDS))

    def move(self, body: object) -> None:
        self.call("POST", "/v1/moves", body)
        wait_until("the replicas have moved", lambda: not self.call("GET", "/v1/moves")["moves"])

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(node["pid"]) for node in self.nodes.values())

    def cache_mib(self, metric: str) -> float:
        text = request(self.address, "GET", "/metrics", media="text/plain").decode()
        return sum(float(value) for value in re.findall(rf'^{metric}{{part="tier_blocks"}} (\S+)', text, re.MULTILINE)) / MIB


@contextmanager
def demo(ottla: str, nodes: int, is_tiered: bool, defaults: dict[str, str] | None = None) -> Iterator[Cluster]:
    settings = {"OTTLA_BALANCE_EVERY_MS": "0"}
    if is_tiered:
        settings |= {"OTTLA_TIER_LOCATION": f"{os.environ['TEST_BUCKET']}/bench", "OTTLA_RETENTION_CHECK_MS": "1000"}
    if defaults:
        settings["OTTLA_NEW_TOPIC_SETTINGS"] = ",".join(f"{name}={value}" for name, value in defaults.items())
    with launcher.demo(ottla, "--quiet", nodes=nodes, env=settings) as started:
        yield Cluster(started.nodes, is_tiered, started.data)


def read(leader: str, partition: int, mib: int) -> Iterator[int]:
    """Reads the start of a partition with one request at a time, and yields the size of each response that has records."""
    offset = 0
    while offset < mib * MIB_RECORDS:
        page = request(leader, "GET", f"{TOPIC}/partitions/{partition}/records?offset={offset}", media=BATCHES)
        position = 0
        while position < len(page):
            base, length, last_delta = struct.unpack_from(">qi11xi", page, position)
            assert base == offset, f"partition {partition} continues at {base} instead of {offset}"
            offset += last_delta + 1
            position += 12 + length
        if page:
            yield len(page)


def report(name: str, unit: str, pairs: list[tuple[float, float]]) -> None:
    """Prints the medians of a figure and of its baseline, and their ratio."""
    ratios = sorted(first / second for first, second in pairs)
    sides = " against ".join(f"{statistics.median(side):,.1f}" for side in zip(*pairs, strict=True))
    spread = f" ({ratios[0]:.2f} to {ratios[-1]:.2f})" if len(pairs) > 1 else ""
    print(f"{name}: {sides} {unit}; ratio {statistics.median(ratios):.2f}{spread}", flush=True)


def alternate(count: int, measured: Callable[[], float], baseline: Callable[[], float]) -> list[tuple[float, float]]:
    return [(measured(), baseline()) if number % 2 else (baseline(), measured())[::-1] for number in range(count)]
