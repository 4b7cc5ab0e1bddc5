#!/usr/bin/env python3
"""Measures requests by key on three nodes with six partitions, on Linux. docs/reference/benchmarks.md has the results.

reads     The latest value against a read by offset, and a history against the same in a topic of 100,000 records.
updates   Conditional writes against unconditional ones, and against produce requests.
index     Writes to a topic with an index against one without.
streams   Writes beside open streams of different keys, against none.

Each binary gets a cluster of its own, and all run at the same time. A load and its baseline take turns, and the figures are the
medians of the rounds. CPU time is that of the three nodes.
"""

import argparse
import asyncio
import json
import os
import random
import resource
import statistics
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from pathlib import Path

import launcher

PARTITIONS = 6
BATCH_RECORDS = 100
FILL_RECORDS = PARTITIONS * BATCH_RECORDS
HISTORY_RECORDS = 100
HISTORIES = 50
SMALL_TOPIC_RECORDS = 100_000
VALUE = "v" * 100
# Longer than the interval in which followers update their indexes.
INDEXING_SECONDS = 1.0


class Connection:
    """An HTTP/1.1 connection with one request in flight."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.version = ""

    async def send(self, method: str, path: str, body: bytes = b"", headers: str = "") -> tuple[int, dict[str, str]]:
        head = f"{method} /v1/topics/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n{headers}"
        self.writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        status, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        return int(status.split()[1]), {name: value for name, _, value in (line.partition(": ") for line in lines)}

    async def call(self, method: str, path: str, body: bytes = b"", headers: str = "") -> bytes:
        """Returns the body of the response, and repeats a request that gets 503, as one does while an index is built."""
        deadline = time.monotonic() + launcher.DEADLINE_SECONDS
        while True:
            status, fields = await self.send(method, path, body, headers)
            text = await self.reader.readexactly(int(fields["content-length"]))
            if status < 300:
                self.version = fields.get("etag", "")
                return text
            if status != 503 or time.monotonic() > deadline:
                raise RuntimeError(f"{method} {path}: {status} {text!r}")


type Request = Callable[[Connection, int], Awaitable[object]]


class Nodes:
    def __init__(self, name: str, demo: launcher.Demo, arguments: argparse.Namespace) -> None:
        self.name, self.nodes, self.arguments = name, demo.nodes, arguments

    async def connect(self, count: int, source: str = "127.0.0.1") -> list[Connection]:
        addresses = (self.nodes[number % len(self.nodes)]["http"].rsplit(":", 1) for number in range(count))
        return [Connection(*await asyncio.open_connection(host, int(port), local_addr=(source, 0))) for host, port in addresses]

    def cpu_seconds(self) -> float:
        fields = (Path(f"/proc/{node['pid']}/stat").read_text().rpartition(")")[2].split() for node in self.nodes)
        return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")

    async def create(self, topic: str, config: dict[str, str] | None = None) -> None:
        (connection,) = await self.connect(1)
        await connection.call("PUT", topic, json.dumps({"partitions": PARTITIONS, "config": config or {}}).encode())

    async def fill(self, topic: str, records: int, key: Callable[[int], str]) -> None:
        starts = iter(range(0, records, FILL_RECORDS))

        async def write(connection: Connection) -> None:
            for start in starts:
                numbers = range(start, min(start + FILL_RECORDS, records))
                body = ",".join(f'{{"key":"{key(number)}","value":"{VALUE}"}}' for number in numbers)
                await connection.call("POST", f"{topic}/records", f'{{"records":[{body}]}}'.encode())

        await asyncio.gather(*map(write, await self.connect(12)))

    async def repeat(self, request: Request, connections: list[Connection]) -> tuple[float, float]:
        """Returns the microseconds of CPU time for each request, and the requests per second."""
        before, end = self.cpu_seconds(), time.monotonic() + self.arguments.seconds

        async def run(number: int, connection: Connection) -> int:
            count = 0
            while time.monotonic() < end:
                await request(connection, number)
                count += 1
            return count

        count = sum(await asyncio.gather(*(run(*it) for it in enumerate(connections))))
        return (self.cpu_seconds() - before) / count * 1e6, count / self.arguments.seconds

    async def compare(self, title: str, clients: int, requests: dict[str, Request]) -> None:
        """Prints each load against the first."""
        connections = {name: await self.connect(clients) for name in requests}
        rounds: dict[str, list[tuple[float, float]]] = {name: [] for name in requests}
        for _ in range(self.arguments.rounds):
            for name, request in requests.items():
                rounds[name].append(await self.repeat(request, connections[name]))
        baseline = next(iter(rounds.values()))
        for name, results in rounds.items():
            cpu, rate = (statistics.median(it[at] for it in results) for at in (0, 1))
            cpu_ratio, rate_ratio = (statistics.median(a[at] / b[at] for a, b in zip(results, baseline, strict=True)) for at in (0, 1))
            print(f"{self.name}: {title}, {clients} clients, {name}: {cpu:.0f} µs ({cpu_ratio:.2f}), {rate:.0f}/s ({rate_ratio:.2f})")

    async def cost_of_writes(self, topic: str, key: Callable[[int], str]) -> float:
        """Returns the microseconds of CPU time for each written record."""
        records: int = self.arguments.records // 10
        before = self.cpu_seconds()
        await self.fill(topic, records, key)
        await asyncio.sleep(INDEXING_SECONDS)
        return (self.cpu_seconds() - before) / records * 1e6

    def report(self, title: str, costs: list[tuple[float, float]]) -> None:
        baseline, cost = (statistics.median(it[at] for it in costs) for at in (0, 1))
        ratio = statistics.median(it[1] / it[0] for it in costs)
        print(f"{self.name}: {title}: {cost:.2f} µs for each record against {baseline:.2f} ({ratio:.2f})")


def unique_key(number: int) -> str:
    return f"k{number}"


async def reads(nodes: Nodes) -> None:
    sizes = {"small": SMALL_TOPIC_RECORDS, "large": nodes.arguments.records}
    for topic, records in sizes.items():
        # Each history has one record in each stretch of the topic. All other keys are unique.
        def key(number: int, stretch: int = records // HISTORY_RECORDS) -> str:
            return f"h{number % stretch}" if number % stretch < HISTORIES else unique_key(number)

        await nodes.create(topic, {"flush.policy": "os", "key.index": "always"})
        await nodes.fill(topic, records, key)
    await asyncio.sleep(10 * INDEXING_SECONDS)
    chance, stretch = random.Random(1), sizes["large"] // HISTORY_RECORDS

    async def by_offset(connection: Connection, _: int) -> None:
        partition, offset = chance.randrange(PARTITIONS), chance.randrange(sizes["large"] // PARTITIONS * 9 // 10)
        text = await connection.call("GET", f"large/partitions/{partition}/records?offset={offset}&max_records=1&max_bytes=1")
        assert b'"offset":%d,' % offset in text, text

    def newest(query: str) -> Request:
        async def read(connection: Connection, _: int) -> None:
            key = unique_key(chance.randrange(HISTORY_RECORDS) * stretch + chance.randrange(HISTORIES, stretch))
            text = await connection.call("GET", f"large/keys/{key}{query}")
            assert f'"key":"{key}"'.encode() in text, text

        return read

    def history(topic: str) -> Request:
        async def read(connection: Connection, _: int) -> None:
            text = await connection.call("GET", f"{topic}/keys/h{chance.randrange(HISTORIES)}/records")
            assert text.count(b'"offset"') == HISTORY_RECORDS, text

        return read

    for clients in (1, 32):
        await nodes.compare("read", clients, {"by offset": by_offset, "by key": newest(""), "with read=leader": newest("?read=leader")})
    await nodes.compare("history", 3, {f"{records:,} records": history(topic) for topic, records in sizes.items()})


async def updates(nodes: Nodes) -> None:
    for topic in ("produced", "put", "guarded"):
        await nodes.create(topic)

    async def produce(connection: Connection, number: int) -> None:
        await connection.call("POST", "produced/records", json.dumps({"records": [{"key": unique_key(number), "value": VALUE}]}).encode())

    async def put(connection: Connection, number: int) -> None:
        await connection.call("PUT", f"put/keys/{unique_key(number)}", VALUE.encode())

    async def guarded(connection: Connection, number: int) -> None:
        condition = f"If-Match: {connection.version}" if connection.version else "If-None-Match: *"
        await connection.call("PUT", f"guarded/keys/{unique_key(number)}", VALUE.encode(), f"{condition}\r\n")

    await nodes.compare("write", 16, {"produce": produce, "PUT": put, "conditional PUT": guarded})


async def index(nodes: Nodes) -> None:
    await nodes.create("plain")
    await nodes.create("indexed", {"key.index": "always"})
    costs = []
    for _ in range(nodes.arguments.rounds):
        costs.append((await nodes.cost_of_writes("plain", unique_key), await nodes.cost_of_writes("indexed", unique_key)))
    nodes.report("with an index", costs)


async def streams(nodes: Nodes) -> None:
    await nodes.create("plain")
    await nodes.create("followed")
    count: int = nodes.arguments.streams
    costs = []
    for _ in range(nodes.arguments.rounds):
        baseline = await nodes.cost_of_writes("plain", unique_key)
        connections = []
        for first in range(0, count, len(nodes.nodes)):
            # One address may have only a part of a node's streams.
            opened = await nodes.connect(min(len(nodes.nodes), count - first), f"127.0.0.{first % 4 + 1}")
            for number, connection in enumerate(opened, first):
                path = f"followed/records?key=s{number}&offset=latest&follow=true"
                status, _ = await connection.send("GET", path, b"", "Accept: application/x-ndjson\r\n")
                assert status == 200, f"stream {number} is refused with {status}"
                connections.append(connection)
        costs.append((baseline, await nodes.cost_of_writes("followed", unique_key)))
        # Each stream must get its record, and none before it.
        await nodes.fill("followed", count, lambda number: f"s{number}")
        for number, connection in enumerate(connections):
            await connection.reader.readuntil(b'"key":"')
            assert await connection.reader.readuntil(b'"') == b's%d"' % number
            connection.writer.close()
    nodes.report(f"beside {count:,} streams", costs)


MEASUREMENTS = {it.__name__: it for it in (reads, updates, index, streams)}


async def measure(arguments: argparse.Namespace, clusters: list[Nodes]) -> None:
    await asyncio.gather(*map(MEASUREMENTS[arguments.measurement], clusters))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("measurement", choices=MEASUREMENTS)
    parser.add_argument("ottla", nargs="+")
    parser.add_argument("--records", type=int, default=10_000_000, help="in the large topic; a round of writes has a tenth")
    parser.add_argument("--streams", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="of each round of requests")
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack:
        clusters = [Nodes(it, stack.enter_context(launcher.demo(it, nodes=3)), arguments) for it in arguments.ottla]
        asyncio.run(measure(arguments, clusters))


if __name__ == "__main__":
    main()
