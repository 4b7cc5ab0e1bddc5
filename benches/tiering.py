#!/usr/bin/env python3
"""Measures tiered storage on loopback, on Linux. docs/reference/benchmarks.md has the results.

It starts an S3 server with tests/clients/with-s3, and a proxy that delays each request to it. Each figure is compared with a
run without tiering.
"""

import argparse
import json
import os
import re
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from demo_cluster import (
    EVICT_AT_ONCE,
    MIB,
    MIB_RECORDS,
    RECORD_BYTES,
    Cluster,
    Json,
    alternate,
    demo,
    read,
    report,
    wait_until,
)


@contextmanager
def delaying_proxy(port: int, delay: float) -> Iterator[str]:
    """Yields the URL of a proxy for a local HTTP server. The bytes stay in the kernel, so that it takes little CPU."""

    def pump(source: socket.socket, sink: socket.socket, on_data: Callable[[], None]) -> None:
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        output, intake = os.pipe()
        with suppress(OSError):
            while count := os.splice(source.fileno(), intake, MIB):
                on_data()
                while count:
                    count -= os.splice(output, sink.fileno(), count)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
        os.close(output)
        os.close(intake)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            in_request = threading.Event()

            def delay_first_bytes() -> None:
                if not in_request.is_set():
                    in_request.set()
                    time.sleep(delay)

            with socket.create_connection(("127.0.0.1", port)) as upstream:
                responses = threading.Thread(target=pump, args=(upstream, self.request, in_request.clear))
                responses.start()
                pump(self.request, upstream, delay_first_bytes)
                responses.join()

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 256

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def bench(options: argparse.Namespace, cluster: Cluster, *arguments: str) -> Json:
    command = [options.ottla, "--quiet", "--server", cluster.address, "--format", "json", "bench", *arguments]
    command += ["--partitions", "4", "--duration", f"{options.seconds}s", "--warm-up", "1s", "--no-baseline"]
    return json.loads(subprocess.check_output(command))


def replace(options: argparse.Namespace) -> None:
    """The time in which an empty broker takes over the replicas of a dead one, at the default throttle."""
    local_bytes = options.mib * MIB // options.local_one_in // options.partitions
    segment_bytes = max(local_bytes // 8, MIB // 4)
    # Retention keeps up to one segment more than its limit.
    tiering = {"remote.storage.enable": "true", "local.retention.bytes": str(max(local_bytes - segment_bytes // 2, 1))}

    def seconds(is_tiered: bool) -> float:
        with demo(options.ottla, 4, is_tiered) as cluster:
            cluster.create(options.partitions, segment_bytes if is_tiered else 64 * MIB, tiering)
            cluster.move({"away_from": [3]})
            cluster.fill(options.mib // options.partitions)
            if is_tiered:
                partitions = cluster.wait_tiered(lambda it: bool(it["local_bytes"] <= local_bytes + 2 * segment_bytes))
                print(f"local: {sum(it['local_bytes'] for it in partitions) / MIB:,.0f} of {options.mib:,} MiB")
            os.kill(cluster.nodes[4]["pid"], signal.SIGKILL)
            wait_until("the leaders have changed", lambda: cluster.nodes[4]["http"] not in cluster.leaders())
            start = time.monotonic()
            cluster.move({"away_from": [4]})
            return time.monotonic() - start

    report("replacement, without tiering against with it", "s", [(seconds(False), seconds(True))])


def cold(options: argparse.Namespace) -> None:
    """The time to the first record of an evicted partition, and the rate after it."""

    def measure(is_tiered: bool) -> tuple[float, float]:
        with demo(options.ottla, 1, is_tiered) as cluster:
            cluster.preload(1, options.mib)
            pages = read(cluster.address, 0, options.mib)
            start = time.monotonic()
            next(pages)
            first = time.monotonic()
            return (first - start) * 1000, sum(pages) / MIB / (time.monotonic() - first)

    tiered, local = measure(True), measure(False)
    report("first record, cold against local", "ms", [(tiered[0], local[0])])
    report("rate, cold against local", "MiB/s", [(tiered[1], local[1])])


def many(options: argparse.Namespace) -> None:
    """Progress and memory while all partitions of one node are read cold at once."""

    def longest_wait(address: str, partition: int) -> float:
        times = [time.monotonic(), *(time.monotonic() for _ in read(address, partition, options.partition_mib))]
        return max(times[index + 1] - times[index] for index in range(len(times) - 1))

    def rate(is_tiered: bool) -> float:
        with demo(options.ottla, 1, is_tiered) as cluster, ThreadPoolExecutor(options.partitions) as pool:
            cluster.preload(options.partitions, options.partition_mib)
            start = time.monotonic()
            readers = [pool.submit(longest_wait, cluster.address, number) for number in range(options.partitions)]
            peak = 0.0
            while not all(reader.done() for reader in readers):
                time.sleep(0.1)
                peak = max(peak, cluster.cache_mib("ottla_memory_bytes"))
            seconds = time.monotonic() - start
            mib: int = options.partitions * options.partition_mib
            wait = max(reader.result() for reader in readers)
            resident = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{cluster.nodes[1]['pid']}/status").read_text())[0]) >> 10
            print(f"{'cold' if is_tiered else 'local'}: all finished; longest wait {wait:.1f} s; peak RSS {resident} MiB")
            if is_tiered:
                limit = cluster.cache_mib("ottla_memory_limit_bytes")
                downloaded = cluster.call("GET", "/v1/tiering")["nodes"][0]["downloaded_bytes"] / MIB
                print(f"cache: at most {peak:.0f} of {limit:.0f} MiB; downloaded {downloaded:,.0f} MiB to read {mib:,}")
                assert peak <= limit, "the cache exceeded its limit"
            return mib / seconds

    report(f"{options.partitions} partitions, cold against local", "MiB/s", [(rate(True), rate(False))])


def produce(options: argparse.Namespace) -> None:
    """Produce p99 beside uploads and a cold reader. In the baseline, the same reader reads from the disk."""

    def pages_forever(cluster: Cluster) -> Iterator[int]:
        # The reader stays cold as long as the topic is larger than the cache.
        while True:
            yield from read(cluster.leaders()[0], 0, options.mib)

    def p99(cluster: Cluster, pages: Iterator[int]) -> float:
        load = ["--rate", str(options.write_mib * MIB_RECORDS), "--record-size", str(RECORD_BYTES), "--batch", "16"]
        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(bench, options, cluster, "produce", *load)
            due = time.monotonic()
            while not result.done():
                due += next(pages) / MIB / options.read_mib
                time.sleep(max(due - time.monotonic(), 0))
            return float(result.result()["written"]["latency_ms"]["p99"])

    # Small segments keep the uploads going during a short run.
    segments = {"segment.bytes": str(2 * MIB)}
    with demo(options.ottla, 3, True, segments | EVICT_AT_ONCE) as tiered, demo(options.ottla, 3, False, segments) as local:
        for cluster in [tiered, local]:
            cluster.preload(1, options.mib)
        pairs = alternate(options.pairs, partial(p99, tiered, pages_forever(tiered)), partial(p99, local, pages_forever(local)))
        report("produce p99, with tiering against without it", "ms", pairs)
        nodes = tiered.call("GET", "/v1/tiering")["nodes"]
        uploaded, downloaded = (sum(node[name] for node in nodes) / MIB for name in ["uploaded_bytes", "downloaded_bytes"])
        print(f"meanwhile: {uploaded - options.mib:,.0f} MiB uploaded, {downloaded:,.0f} MiB downloaded")


def untiered(options: argparse.Namespace) -> None:
    """Throughput of a topic without tiering, on nodes that have a location, against an older binary."""

    def rate(cluster: Cluster, arguments: list[str]) -> float:
        side = "written" if arguments[0] == "produce" else "read"
        return float(bench(options, cluster, *arguments)[side]["records_per_second"])

    with demo(options.ottla, 3, True) as new, demo(options.older, 3, False) as old:
        for arguments in [["produce", "--batch", "16"], ["consume", "--records", "200000"]]:
            pairs = alternate(options.pairs, partial(rate, new, arguments), partial(rate, old, arguments))
            report(f"{arguments[0]}, new against old", "records/s", pairs)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ottla", help="the binary to measure")
    parser.add_argument("--s3", choices=["minio", "seaweedfs"], default="minio", help="the S3 server [minio]")
    parser.add_argument("--delay-ms", type=int, default=50, help="the time added to each request to it [50]")
    parser.add_argument("--server-is-running", action="store_true", help=argparse.SUPPRESS)
    commands = parser.add_subparsers(required=True)

    def add(run: Callable[[argparse.Namespace], None], **sizes: tuple[int, str]) -> argparse.ArgumentParser:
        command = commands.add_parser(run.__name__, help=run.__doc__, description=run.__doc__)
        command.set_defaults(run=run)
        for name, (default, about) in sizes.items():
            command.add_argument(f"--{name.replace('_', '-')}", type=int, default=default, help=f"{about} [{default}]")
        return command

    size, count, pairs, length = "the size of the topic", "the number of partitions", "pairs of runs", "the length of a run"
    add(replace, mib=(10240, size), local_one_in=(40, "the total size over the local size"), partitions=(2, count))
    add(cold, mib=(256, size))
    add(many, partitions=(200, count), partition_mib=(4, "the size of each"))
    rates = {"write_mib": (5, "MiB written per second"), "read_mib": (50, "MiB read per second")}
    add(produce, mib=(384, size), pairs=(3, pairs), seconds=(5, length), **rates)
    add(untiered, pairs=(3, pairs), seconds=(2, length)).add_argument("older", help="a binary from before tiered storage")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    if not options.server_is_running:
        wrapper = Path(__file__).resolve().parent.parent / "tests/clients/with-s3"
        os.execv(wrapper, [str(wrapper), options.s3, sys.executable, __file__, "--server-is-running", *sys.argv[1:]])
    with delaying_proxy(int(os.environ["AWS_ENDPOINT_URL"].rpartition(":")[2]), options.delay_ms / 1000) as url:
        os.environ["AWS_ENDPOINT_URL"] = url
        options.run(options)


if __name__ == "__main__":
    main()
