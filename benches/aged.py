#!/usr/bin/env python3
"""Measures one node that holds much old data, on Linux. docs/internals/fault-tests.md has the results.

segments   A restart with many segments and idempotency keys, and a trim of half of the segments.
keys       The compaction of many distinct keys with values of 60 bytes, and a restart after it.
topics     The creation of many topics, one after another.
ids        The memory of many transactional ids of 40 bytes.
"""

import argparse
import json
import re
import signal
import socket
import struct
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import launcher
from demo_cluster import MIB, TOPIC, Json, cpu_seconds, wait_until

PARTITIONS = 10
KEYS_PER_REQUEST = 5000
SETTLING_SECONDS = 10
CONNECTIONS = 16
INIT_PRODUCER_ID = 22


class Node:
    """A cluster of one node, which can be restarted."""

    def __init__(self, ottla: str, cluster: launcher.Cluster) -> None:
        self.ottla, self.cluster = ottla, cluster
        self.data = cluster.work / "node-1"
        self.start()

    def call(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Json:
        return json.loads(launcher.request(method, f"http://{self.cluster.http[1]}{path}", body, headers))

    def is_ready(self) -> bool:
        try:
            launcher.request("GET", f"http://{self.cluster.http[1]}/readyz")
        except OSError:
            return False
        return True

    def start(self) -> None:
        self.cluster.start(1, self.ottla, initial=f"1={self.cluster.peer[1]}", retention_check_ms=1000)
        self.pid = self.cluster.processes[1].pid
        wait_until("the node is ready", self.is_ready)

    def restart(self) -> None:
        self.cluster.stop(1, signal.SIGTERM)
        self.start()

    def counter(self, file: str, name: str) -> int:
        return int(re.findall(rf"{name}:\s+(\d+)", Path(f"/proc/{self.pid}/{file}").read_text())[0])

    def peak_mib(self) -> int:
        return self.counter("status", "VmHWM") >> 10

    def files(self, pattern: str) -> list[Path]:
        return [path for path in self.data.glob(pattern) if path.is_file()]

    def segments(self) -> int:
        return len(self.files("segments/*/*.log"))


def measure_segments(node: Node, count: int) -> None:
    node.call("PUT", TOPIC, {"partitions": PARTITIONS, "config": {"segment.ms": "1"}})
    per_partition = count // PARTITIONS
    first_timestamp = int(time.time() * 1000) - 2 * per_partition

    def fill(partition: int) -> None:
        for number in range(per_partition):
            # The timestamps are further apart than `segment.ms`, so each record starts a segment.
            body = {"records": [{"value": "old", "timestamp": first_timestamp + 2 * number}]}
            node.call("POST", f"{TOPIC}/partitions/{partition}/records", body, {"idempotency-key": f"key-{partition}-{number}"})

    with ThreadPoolExecutor(PARTITIONS) as pool:
        list(pool.map(fill, range(PARTITIONS)))
    node.restart()
    for partition in range(PARTITIONS):
        node.call("GET", f"{TOPIC}/partitions/{partition}/records?offset={per_partition - 1}")
    seconds, segments = cpu_seconds(node.pid), node.segments()
    state_mib = sum(path.stat().st_size for path in node.files("state/**/*")) / MIB
    print(f"{segments:,} segments: ready after {seconds:.1f} s of CPU time and with {node.peak_mib()} MiB of memory")
    print(f"state/ has {state_mib:.0f} MiB")
    for partition in range(PARTITIONS):
        node.call("POST", f"{TOPIC}/partitions/{partition}/trim", {"offset": per_partition // 2})
    wait_until("the trimmed segments are deleted", lambda: node.segments() < segments * 0.6)
    print(f"after a trim of half: at most {node.peak_mib()} MiB of memory")


def measure_keys(node: Node, count: int) -> None:
    node.call("PUT", TOPIC, {"partitions": 1})
    for first in range(0, count, KEYS_PER_REQUEST):
        numbers = range(first, min(first + KEYS_PER_REQUEST, count))
        node.call("POST", f"{TOPIC}/records", {"records": [{"key": f"key-{number}", "value": f"{number:060}"} for number in numbers]})
    before = cpu_seconds(node.pid)
    node.call("PATCH", f"{TOPIC}/config", {"cleanup.policy": "compact", "max.compaction.lag.ms": "2000"})

    def is_compacted() -> bool:
        applied = node.call("GET", f"{TOPIC}/partitions/0/history").get("compaction_applied")
        return bool(applied and applied["compacted_below"] == count)

    wait_until("the topic is compacted", is_compacted)
    print(f"{count:,} keys: compacted with {cpu_seconds(node.pid) - before:.1f} s of CPU time")
    node.restart()
    time.sleep(SETTLING_SECONDS)
    print(f"a restart reads {node.counter('io', 'rchar') / MIB:.0f} MiB in its first {SETTLING_SECONDS} s")


def measure_topics(node: Node, count: int) -> None:
    start = time.monotonic()
    elapsed = []
    for number in range(count):
        node.call("PUT", f"/v1/topics/topic-{number}", {"partitions": 1})
        elapsed.append(time.monotonic() - start)
    print(f"{count:,} topics: {elapsed[-1]:.1f} s, or {elapsed[-1] / elapsed[(count - 1) // 10]:.1f} times as long as the first tenth")


def register_ids(node: Node, numbers: range) -> None:
    """Sends Kafka's `InitProducerId` for each id, because a client library would need a producer for each."""
    host, port = node.cluster.kafka[1].rsplit(":", 1)
    with socket.create_connection((host, int(port))) as connection:

        def register(number: int) -> bool:
            message = struct.pack(">hhih", INIT_PRODUCER_ID, 0, number, -1) + struct.pack(">h40si", 40, b"%040d" % number, 60_000)
            connection.sendall(struct.pack(">i", len(message)) + message)
            error_code: int = struct.unpack(">12xh10x", connection.recv(24, socket.MSG_WAITALL))[0]
            return error_code == 0

        for number in numbers:
            wait_until("the id is registered", partial(register, number))


def measure_ids(node: Node, count: int) -> None:
    # The first id creates the coordinators, whose memory does not count.
    register_ids(node, range(1))
    before = node.counter("status", "VmRSS")
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(lambda first: register_ids(node, range(first, count, CONNECTIONS)), range(CONNECTIONS)))
    print(f"{count:,} transactional ids: {(node.counter('status', 'VmRSS') - before) >> 10} MiB")


def main() -> None:
    figures = {
        "segments": (measure_segments, 20_000),
        "keys": (measure_keys, 2_000_000),
        "topics": (measure_topics, 2000),
        "ids": (measure_ids, 100_000),
    }
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", help="the binary to measure")
    parser.add_argument("figure", choices=list(figures))
    parser.add_argument("--count", type=int, help="the segments [20000], keys [2000000], topics [2000] or ids [100000]")
    options = parser.parse_args()
    measure, count = figures[options.figure]
    with tempfile.TemporaryDirectory() as work, closing(launcher.Cluster(Path(work))) as cluster:
        measure(Node(options.ottla, cluster), options.count or count)


if __name__ == "__main__":
    main()
