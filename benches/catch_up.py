"""Compares the cost of catching up on few and on many partitions.

Usage: python3 benches/catch_up.py OTTLA [--kafka] [--partitions 6 1000] [--segment-mib 4] [--batch-kib 16] [--gib 4]

Each count of partitions gets a node of its own, and with --kafka an Apache Kafka broker too. All are read at the same time. Every
partition has one sealed segment. A Kafka consumer with the default sizes reads its first MiBs again and again, so they come from
the page cache. The cost of an idle node, and that of the JVM's compiler, is subtracted.
"""

import argparse
import os
import socket
import struct
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import apache_kafka
import launcher

sys.path.append(str(Path(__file__).resolve().parent / "peers"))
from warmup import compiler_seconds

MIB = 1 << 20
# The part of each partition that is read.
BACKLOG_BYTES = 3 * MIB
PARTITIONS_PER_PRODUCE = 50
IDLE_SECONDS = 10


def exchange(connection: socket.socket, request: bytes) -> bytes:
    connection.sendall(struct.pack(">i", len(request)) + request)
    (length,) = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
    return connection.recv(length, socket.MSG_WAITALL)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def sample_batch(http_address: str, size: int) -> bytes:
    """Has an Ottla node encode a batch of one record."""
    topic = f"http://{http_address}/v1/topics/sample"
    launcher.request("PUT", topic, {})
    launcher.request("POST", f"{topic}/records", {"records": [{"value": os.urandom(size // 2).hex()}]})
    return launcher.request("GET", f"{topic}/partitions/0/records", headers={"accept": "application/vnd.kafka.recordbatch.v2"})


class Backlog:
    """A topic on one node, and its consumer."""

    def __init__(self, system: str, pid: int, address: str, partitions: int, batch: bytes) -> None:
        self.system, self.pid, self.batch = system, pid, batch
        # In the order of the next request. As in the Java client, a partition that was served moves to the end.
        self.positions = dict.fromkeys(range(partitions), 0)
        self.received = 0
        host, port = address.split(":")
        self.address = (host, int(port))

    def create(self, config: dict[str, str]) -> None:
        """Sends a CreateTopics of version 2, and waits until every partition can be read."""
        request = struct.pack(">hhihih1sihii", 19, 2, 0, -1, 1, 1, b"t", len(self.positions), 1, 0, len(config))
        request += b"".join(string(name) + string(value) for name, value in config.items()) + struct.pack(">ib", 60_000, 0)
        with socket.create_connection(self.address) as connection:
            response = exchange(connection, request)
            assert struct.unpack_from(">iiih1sh", response)[-1] == 0, response
            deadline = time.monotonic() + launcher.DEADLINE_SECONDS
            while errors := self.fetch(connection):
                assert time.monotonic() < deadline, f"errors by partition: {errors}"
                time.sleep(0.1)

    def fill(self, segment_bytes: int) -> None:
        with socket.create_connection(self.address) as connection:
            for first in range(0, len(self.positions), PARTITIONS_PER_PRODUCE):
                partitions = list(self.positions)[first : first + PARTITIONS_PER_PRODUCE]
                # Produce, version 3.
                request = struct.pack(">hhihhhiih1si", 0, 3, 0, -1, -1, -1, 60_000, 1, 1, b"t", len(partitions))
                request += b"".join(struct.pack(">ii", partition, len(self.batch)) + self.batch for partition in partitions)
                for _ in range(segment_bytes // len(self.batch) + 1):
                    results = exchange(connection, request)[struct.calcsize(">iih1si") : -4]
                    assert not any(error for _, error, _, _ in struct.iter_unpack(">ihqq", results))

    def fetch(self, connection: socket.socket) -> dict[int, int]:
        """Sends a Fetch of version 4, advances past the batches of its response, and returns the errors by partition."""
        request = struct.pack(">hhihiiiibih1si", 1, 4, 0, -1, -1, 500, 1, 50 * MIB, 0, 1, 1, b"t", len(self.positions))
        request += b"".join(struct.pack(">iqi", partition, offset, MIB) for partition, offset in self.positions.items())
        response = exchange(connection, request)
        at = struct.calcsize(">iiih1si")
        errors = {}
        while at < len(response):
            partition, error, _, _, _, size = struct.unpack_from(">ihqqii", response, at)
            if error:
                errors[partition] = error
            at += struct.calcsize(">ihqqii")
            if size:
                # All batches have one record and the same length.
                first, batch_length = struct.unpack_from(">qi", response, at)
                assert first == self.positions.pop(partition)
                end = first + size // (batch_length + 12)
                self.positions[partition] = end if end * len(self.batch) < BACKLOG_BYTES * 3 // 4 else 0
            at += size
            self.received += size
        return errors

    def counters(self) -> tuple[float, int, int]:
        """Returns the node's CPU seconds, and the bytes and calls of its reads from files."""
        process = Path("/proc", str(self.pid))
        ticks = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
        io = dict(line.split(": ") for line in (process / "io").read_text().splitlines())
        seconds = sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") - compiler_seconds([self.pid])
        return seconds, int(io["rchar"]), int(io["syscr"])


def read_in_turns(backlogs: list[Backlog], total: int) -> None:
    with ExitStack() as stack:
        connections = {backlog: stack.enter_context(socket.create_connection(backlog.address)) for backlog in backlogs}
        for backlog in backlogs:
            backlog.received = 0
        while (behind := min(backlogs, key=lambda backlog: backlog.received)).received < total:
            errors = behind.fetch(connections[behind])
            assert not errors, f"errors by partition: {errors}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ottla")
    parser.add_argument("--kafka", action="store_true", help="measure Apache Kafka too, which needs Java and Maven")
    parser.add_argument("--partitions", type=int, nargs="+", default=[6, 1000])
    parser.add_argument("--segment-mib", type=int, default=4)
    parser.add_argument("--batch-kib", type=int, default=16)
    parser.add_argument("--gib", type=int, default=4)
    args = parser.parse_args()
    if args.kafka:
        apache_kafka.install_kafka()
    config = {"segment.bytes": str(args.segment_mib * MIB)}
    with ExitStack() as stack:
        backlogs = []
        for partitions in args.partitions:
            # The tail cache would hold all of a small backlog, and the scrubber would add reads of its own.
            env = {"OTTLA_TAIL_CACHE_BYTES": str(MIB), "OTTLA_SCRUB_EVERY_MS": "0"}
            [node] = stack.enter_context(launcher.demo(args.ottla, nodes=1, env=env)).nodes
            batch = sample_batch(node["http"], args.batch_kib << 10)
            backlogs.append(Backlog("ottla", node["pid"], node["kafka"], partitions, batch))
            backlogs[-1].create(config | {"flush.policy": "os"})
            if args.kafka:
                broker = stack.enter_context(apache_kafka.kafka_broker(Path(stack.enter_context(tempfile.TemporaryDirectory()))))
                backlogs.append(Backlog("kafka", broker.pid, broker.address, partitions, batch))
                backlogs[-1].create(config)
        for backlog in backlogs:
            backlog.fill(args.segment_mib * MIB)
        time.sleep(IDLE_SECONDS)
        idle = [backlog.counters()[0] for backlog in backlogs]
        time.sleep(IDLE_SECONDS)
        idle = [(backlog.counters()[0] - start) / IDLE_SECONDS for backlog, start in zip(backlogs, idle, strict=True)]
        # This fills the page cache, and warms the JVM up.
        read_in_turns(backlogs, max(max(args.partitions) * BACKLOG_BYTES, args.gib << 30))
        before, started = [backlog.counters() for backlog in backlogs], time.monotonic()
        read_in_turns(backlogs, args.gib << 30)
        seconds = time.monotonic() - started
        for backlog, old, idle_cores in zip(backlogs, before, idle, strict=True):
            cpu, read, calls = (end - start for start, end in zip(old, backlog.counters(), strict=True))
            mib = backlog.received / MIB
            print(
                f"{backlog.system}, {len(backlog.positions)} partitions: {(cpu - idle_cores * seconds) / mib * 1024:.2f} s/GiB,"
                f" {read / backlog.received:.3f} bytes read per byte sent, {calls / mib:.1f} reads per MiB"
            )


if __name__ == "__main__":
    main()
