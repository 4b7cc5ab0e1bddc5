#!/usr/bin/env python3
"""Measures producers beside retention and beside a lagging consumer, on Linux. docs/reference/benchmarks.md has the results.

Three nodes take batches of 256 KiB at a fixed rate, in four partitions. Latency is measured from each batch's scheduled time.
"""

import argparse
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from demo_cluster import BATCH_RECORDS, MIB, MIB_RECORDS, TOPIC, Cluster, demo, read

PARTITIONS = 4
SEGMENT_MIB = 64
CONNECTIONS = 16


def write(options: argparse.Namespace, cluster: Cluster, name: str) -> None:
    append = cluster.writer()
    rate = options.write_mib * MIB_RECORDS // BATCH_RECORDS
    start = time.monotonic()

    def latency_ms(number: int) -> float:
        due: float = start + number / rate
        time.sleep(max(due - time.monotonic(), 0))
        append(number)
        return (time.monotonic() - due) * 1000

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        latencies = list(pool.map(latency_ms, range(rate * options.seconds)))
    percentiles = statistics.quantiles(latencies, n=100)
    print(f"produce {name}: p50 {percentiles[49]:.1f} ms, p99 {percentiles[98]:.1f} ms, maximum {max(latencies):.0f} ms", flush=True)


def stored_mib(cluster: Cluster, offset: str) -> int:
    """Returns the size of the records below the named offset of each partition."""
    return sum(int(it[offset]) for it in cluster.call("GET", TOPIC)["partitions"]) // MIB_RECORDS


def evict_from_page_cache(cluster: Cluster) -> None:
    for path in cluster.directory.glob("**/segments/*/*.log"):
        with path.open("rb") as file:
            os.fdatasync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def drain(cluster: Cluster, mib: int) -> None:
    def read_partition(partition: int, leader: str) -> int:
        return sum(read(leader, partition, mib // PARTITIONS))

    start = time.monotonic()
    with ThreadPoolExecutor(PARTITIONS) as pool:
        read_mib = sum(pool.map(read_partition, range(PARTITIONS), cluster.leaders())) / MIB
    seconds = time.monotonic() - start
    print(f"backlog: {read_mib:,.0f} MiB from the disk in {seconds:.1f} s, {read_mib / seconds:,.0f} MiB/s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ottla", help="the binary to measure")
    parser.add_argument("--write-mib", type=int, default=20, help="MiB written per second [20]")
    parser.add_argument("--backlog-mib", type=int, default=1024, help="the size of the topic at the start [1024]")
    parser.add_argument("--seconds", type=int, default=20, help="the length of each of the four phases [20]")
    options = parser.parse_args()
    os.environ["OTTLA_RETENTION_CHECK_MS"] = "1000"
    with demo(options.ottla, 3, is_tiered=False) as cluster, ThreadPoolExecutor(1) as pool:
        cluster.create(PARTITIONS, SEGMENT_MIB * MIB, {})
        cluster.fill(options.backlog_mib // PARTITIONS)
        write(options, cluster, "alone")

        evict_from_page_cache(cluster)
        draining = pool.submit(drain, cluster, stored_mib(cluster, "high_watermark"))
        write(options, cluster, "while a consumer drains the backlog")
        draining.result()

        cluster.call("PATCH", f"{TOPIC}/config", {"retention.bytes": str(SEGMENT_MIB * MIB)})
        for name in ["while retention deletes the backlog", "with steady retention"]:
            before = stored_mib(cluster, "log_start_offset")
            write(options, cluster, name)
            print(f"deleted: {stored_mib(cluster, 'log_start_offset') - before:,} MiB")


if __name__ == "__main__":
    main()
