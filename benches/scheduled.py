#!/usr/bin/env python3
"""Measures scheduled jobs in one partition of one node, on Linux. docs/reference/benchmarks.md has the results.

order      The node's CPU time for jobs that fall due in random order, against jobs that fall due in log order.
lateness   The time from when a job falls due until its worker has it.

Jobs are written in zstd batches, so the node decompresses a whole batch to deliver one of its jobs.
"""

import argparse
import json
import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from demo_cluster import TOPIC, Cluster, demo

QUEUE = "/v1/queues/jobs"
JOBS_PER_REQUEST = 1000
# The first job falls due once all could have been written at this rate.
WRITTEN_PER_SECOND_MIN = 20_000


def due_times(jobs: int, seconds: int, nodes: int) -> list[int]:
    """Returns evenly spaced times in milliseconds since the epoch."""
    first = time.time() + 5 + nodes * jobs / WRITTEN_PER_SECOND_MIN
    return [int((first + seconds * number / jobs) * 1000) for number in range(jobs)]


def shuffled(times: list[int]) -> list[int]:
    return random.Random(1).sample(times, len(times))


def schedule(cluster: Cluster, times: list[int], order_by_key: bool) -> None:
    cluster.call("PUT", TOPIC, {"partitions": 1, "config": {"compression.type": "zstd"}})
    cluster.call("PUT", QUEUE, {"topics": [TOPIC.rpartition("/")[2]], "order_by_key": order_by_key})
    for first in range(0, len(times), JOBS_PER_REQUEST):
        numbered = enumerate(times[first : first + JOBS_PER_REQUEST], first)
        records = [{"key": f"job-{number}", "value": f"{due:0100}", "deliver_at": due} for number, due in numbered]
        cluster.call("POST", f"{TOPIC}/records", {"records": records})
    if time.time() * 1000 > min(times):
        raise RuntimeError("the first job fell due before the last one was written")


def work(cluster: Cluster, jobs: int) -> list[float]:
    """Receives and acknowledges all jobs, and returns the lateness of each in milliseconds."""
    lateness: dict[int, float] = {}
    receipts: list[str] = []
    while len(lateness) < jobs:
        records = cluster.call("POST", f"{QUEUE}/receive", {"max": JOBS_PER_REQUEST, "wait_ms": 1000, "ack": receipts})["records"]
        now = time.time() * 1000
        for record in records:
            assert record["offset"] not in lateness, f"a job is delivered twice: {json.dumps(record)}"
            lateness[record["offset"]] = now - int(record["value"])
        receipts = [record["receipt"] for record in records]
    assert min(lateness.values()) >= 0, "a job is delivered early"
    return list(lateness.values())


def measure_order(ottla: str, jobs: int, seconds: int) -> None:
    names = ["log order", "random order", "log order with order_by_key", "random order with order_by_key"]
    with ExitStack() as stack, ThreadPoolExecutor(len(names)) as pool:
        clusters = {name: stack.enter_context(demo(ottla, 1, is_tiered=False)) for name in names}
        times = due_times(jobs, seconds, len(clusters))
        for name, cluster in clusters.items():
            schedule(cluster, shuffled(times) if "random" in name else times, "order_by_key" in name)
        before = {name: cluster.cpu_seconds() for name, cluster in clusters.items()}
        list(pool.map(work, clusters.values(), [jobs] * len(names)))
        for name, cluster in clusters.items():
            print(f"{name}: {cluster.cpu_seconds() - before[name]:.2f} s of CPU time")


def measure_lateness(ottla: str, jobs: int, seconds: int) -> None:
    with demo(ottla, 1, is_tiered=False) as cluster:
        schedule(cluster, shuffled(due_times(jobs, seconds, nodes=1)), order_by_key=False)
        lateness = work(cluster, jobs)
    percentiles = statistics.quantiles(lateness, n=100)
    print(f"lateness: p50 {percentiles[49]:.0f} ms, p99 {percentiles[98]:.0f} ms, maximum {max(lateness):.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", help="the binary to measure")
    parser.add_argument("figure", choices=["order", "lateness"])
    parser.add_argument("--jobs", type=int, default=100_000, help="the jobs of each node [100000]")
    parser.add_argument("--seconds", type=int, default=60, help="the period over which they fall due [60]")
    options = parser.parse_args()
    measure = measure_order if options.figure == "order" else measure_lateness
    measure(options.ottla, options.jobs, options.seconds)


if __name__ == "__main__":
    main()
