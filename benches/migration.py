#!/usr/bin/env python3
"""Measures a migration from one Apache Kafka broker to one Ottla node on loopback. Needs Linux, Java and Maven.

throughput  `ottla mirror` and MirrorMaker 2 take turns at copying the same backlog into the same node. Both are started
            once and are suspended outside their turns, and the first round only warms them up.
cutover     The time of `promote` with a running mirror.
scaling     The time of `--once` for N and 4N topics and groups.
"""

import argparse
import http.client
import os
import signal
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import launcher
from apache_kafka import (
    DEADLINE,
    JAVA,
    ROOT,
    TOOL,
    Process,
    install_kafka,
    kafka_broker,
    properties,
    running,
    timed,
    until,
)

RECORD_BYTES = 1024
PARTITIONS = 6


@dataclass
class Target:
    """An Ottla node, and the Kafka broker that it takes over from."""

    binary: str
    source: str
    http_address: str
    kafka_address: str

    def mirror(self, prefix: str, *words: str) -> list[str]:
        flags = ["--from", f"kafka://{self.source}", "--topics", f"{prefix}-.*"]
        return [self.binary, "--quiet", "--server", self.http_address, "mirror", *words, *flags]

    def count(self, topic: str, partitions: int) -> int:
        total = 0
        with closing(http.client.HTTPConnection(self.http_address)) as connection:
            for partition in range(partitions):
                connection.request("HEAD", f"/v1/topics/{topic}/partitions/{partition}")
                response = connection.getresponse()
                response.read()
                total += int(response.headers.get("high-watermark", 0))
        return total

    def await_records(self, copier: Process, topic: str, records: int, partitions: int = PARTITIONS) -> None:
        until(copier, lambda: self.count(topic, partitions) >= records)


@contextmanager
def ottla_node(binary: str, source: str) -> Iterator[Target]:
    with launcher.demo(binary, "--quiet", nodes=1) as cluster:
        [node] = cluster.nodes
        yield Target(binary, source, node["http"], node["kafka"])


def seed(source: str, prefix: str, topics: int, partitions: int, groups: int) -> None:
    program = ROOT / "tests/clients/migration/java/SeedTopics.java"
    timed(*TOOL, str(program), source, prefix, str(topics), str(partitions), str(groups))


def mirror_maker(work: Path, target: Target) -> list[str]:
    settings: dict[str, object] = {
        "clusters": "old,new",
        "old.bootstrap.servers": target.source,
        "new.bootstrap.servers": target.kafka_address,
        "old->new.enabled": "true",
        "old->new.topics": "bulk-0",
        "tasks.max": min(PARTITIONS, len(os.sched_getaffinity(0))),
        "plugin.discovery": "service_load",
        "replication.factor": 1,
        "offset.storage.partitions": 1,
        "status.storage.partitions": 1,
        # The default batches of 16 KiB would make MirrorMaker an easy opponent.
        "new.producer.batch.size": 512 << 10,
        "new.producer.max.request.size": 8 << 20,
        "new.producer.linger.ms": 10,
        "old.consumer.max.poll.records": 5000,
        "old.consumer.receive.buffer.bytes": -1,
        "new.producer.send.buffer.bytes": -1,
    }
    for feature in ("emit.heartbeats", "sync.topic.acls"):
        settings[f"{feature}.enabled"] = "false"
    for topic in ("offset.storage", "status.storage", "config.storage", "offset-syncs.topic", "heartbeats.topic", "checkpoints.topic"):
        settings[f"{topic}.replication.factor"] = 1
    # Nothing may time out while the process is suspended.
    for timeout in ("new.session", "new.rebalance", "new.request", "old.consumer.request"):
        settings[f"{timeout}.timeout.ms"] = DEADLINE * 1000
    file = properties(work / "mm2.properties", settings)
    return [*JAVA, "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "new"]


def fill(work: Path, source: str, records: int) -> None:
    payloads = work / "payloads"
    payloads.write_text("\n".join(os.urandom(RECORD_BYTES // 2).hex() for _ in range(1000)))
    words = ["--topic", "bulk-0", "--num-records", str(records), "--payload-file", str(payloads), "--throughput", "-1"]
    words += ["--bootstrap-server", source, "--command-property", "batch.size=131072", "linger.ms=10"]
    timed(*JAVA, "org.apache.kafka.tools.ProducerPerformance", *words)


def peak_mib(process: Process) -> int:
    return int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def throughput(work: Path, target: Target, mib: int, rounds: int) -> None:
    seed(target.source, "bulk", 1, PARTITIONS, 0)
    records = (mib << 20) // RECORD_BYTES
    patient = ["--session-timeout", "60s", "--timeout", f"{DEADLINE}s"]
    with running(*mirror_maker(work, target)) as maker, running(*target.mirror("bulk", *patient)) as mirror:
        copiers = {"MirrorMaker 2": (maker, "old.bulk-0"), "ottla mirror": (mirror, "bulk-0")}
        rates: dict[str, list[float]] = {name: [] for name in copiers}
        for process, topic in copiers.values():
            target.await_records(process, topic, 1)
            process.send_signal(signal.SIGSTOP)
        for turn in range(1, rounds + 2):
            fill(work, target.source, records)
            for name, (process, topic) in copiers.items():
                os.sync()
                began = time.monotonic()
                process.send_signal(signal.SIGCONT)
                target.await_records(process, topic, 1 + turn * records)
                rates[name].append(mib / (time.monotonic() - began))
                process.send_signal(signal.SIGSTOP)
                assert target.count(topic, PARTITIONS) == 1 + turn * records, f"{name} has duplicated records"
        medians = {name: statistics.median(each[1:]) for name, each in rates.items()}
        for name, (process, _) in copiers.items():
            warm_up, *measured = (f"{rate:.0f}" for rate in rates[name])
            details = f"warm-up {warm_up}, then {', '.join(measured)}"
            print(f"{name}: {medians[name]:.0f} MiB/s ({details}), peak RSS {peak_mib(process)} MiB")
        print(f"ratio: {medians['ottla mirror'] / medians['MirrorMaker 2']:.2f}")


def cutover(target: Target, topics: int) -> None:
    seed(target.source, "cutover", topics, 1, topics)
    with running(*target.mirror("cutover")) as mirror:
        for number in range(topics):
            target.await_records(mirror, f"cutover-{number}", 1, partitions=1)
        print(f"promote of {topics} topics and groups: {timed(*target.mirror('cutover', 'promote')):.2f} s")


def scaling(binary: str, source: str, topics: int, groups: int) -> None:
    times = []
    for added, total in ((1, 1), (3, 4)):
        seed(source, f"scale-{total}", added * topics, 1, added * groups)
        samples = []
        # The best of three runs leaves out the broker's warm-up, which would flatter the ratio.
        for _ in range(3):
            with ottla_node(binary, source) as target:
                samples.append(timed(*target.mirror("scale", "--once")))
        times.append(min(samples))
        print(f"--once for {total * topics} topics and {total * groups} groups: {times[-1]:.2f} s")
    print(f"4 times the size takes {times[1] / times[0]:.1f} times as long")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", help="the binary to measure")
    parser.add_argument("--only", choices=["throughput", "cutover", "scaling"])
    parser.add_argument("--mib", type=int, default=512, help="the backlog of each round; it is stored three times")
    parser.add_argument("--rounds", type=int, default=3, help="the rounds after the warm-up")
    parser.add_argument("--topics", type=int, default=100, help="the topics of the cutover, and N for scaling")
    parser.add_argument("--groups", type=int, default=1000, help="N for scaling")
    options = parser.parse_args()
    install_kafka()
    with tempfile.TemporaryDirectory() as directory, kafka_broker(Path(directory)) as broker:
        work, source = Path(directory), broker.address
        if options.only in (None, "throughput"):
            with ottla_node(options.ottla, source) as target:
                throughput(work, target, options.mib, options.rounds)
        if options.only in (None, "cutover"):
            with ottla_node(options.ottla, source) as target:
                cutover(target, options.topics)
        if options.only in (None, "scaling"):
            scaling(options.ottla, source, options.topics, options.groups)


if __name__ == "__main__":
    main()
