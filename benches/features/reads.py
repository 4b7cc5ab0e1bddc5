"""Reads of a backlog, of small pages, of live records and of single positions, and searches."""

import itertools
import json
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

from confluent_kafka import TopicPartition
from demo_cluster import MIB

from . import orders, readers, topics, writes
from .cluster import DEADLINE_SECONDS, NDJSON
from .readers import Reader
from .trial import Trial, expect

PAGE_RECORDS = 10
# The time that a reader gets to start waiting again, before the next record is written.
PARK_SECONDS = 0.002
# These make batches of 16 KiB, the default of Kafka's Java client.
SMALL_BATCH_RECORDS = 40
MATCHES_MAX = 100_000
# No codec shrinks orders by more than this factor.
COMPRESSION_MAX = 8


def take(counts: Iterator[int], wanted: int) -> int:
    """Reads until `wanted` records have arrived, the reader ends or the deadline passes, and returns their number."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    total = 0
    for count in counts:
        total += count
        if total >= wanted or time.monotonic() > deadline:
            break
    return total


def read_all(trial: Trial, topic: str, reader: Reader) -> None:
    # A stream delivers as soon as it is open, so connecting and joining have to count for all readers.
    with trial.timed(trial.size, "record"):
        count = take(reader(trial, topic), trial.size)
    expect("records read", count, trial.size)


def backlog(trial: Trial, reader: Reader, language: str | None = None) -> None:
    read_all(trial, topics.backlog(trial, language=language), reader)


def backlog_with_min_bytes(trial: Trial, min_bytes: int) -> None:
    """Stops more than a MiB before the end of the topic, where a fetch with a minimum is right to wait."""
    spare = 2 * MIB // trial.variant.record_bytes * (1 if trial.variant.codec == "none" else COMPRESSION_MAX)
    topic = topics.backlog(trial, trial.size + spare)
    with trial.timed(trial.size, "record"):
        count = take(readers.kafka({"fetch.min.bytes": min_bytes})(trial, topic), trial.size)
    # The last fetch may reach into the spare records.
    expect("records read", min(count, trial.size), trial.size)


def small_pages(trial: Trial, reader: Reader) -> None:
    """Reads `size` pages from a backlog of full batches. The reader must ask for `PAGE_RECORDS` at a time."""
    records = max((trial.size + 1) * PAGE_RECORDS, trial.variant.partitions * topics.BATCH_RECORDS)
    counts = reader(trial, topics.backlog(trial, records))
    # The first page also waits for the group's assignment.
    take(counts, 1)
    with trial.timed(trial.size, "page"):
        count = sum(itertools.islice(counts, trial.size))
    expect("records read", count, trial.size * PAGE_RECORDS)


def live(trial: Trial, reader: Reader) -> None:
    """Writes one record at a time over HTTP, and has a waiting reader receive each before the next."""
    contents = ("live", trial.variant)
    if contents not in trial.cluster.shared:
        trial.cluster.shared[contents] = topics.create_lasting(trial)
    topic = trial.cluster.shared[contents]
    body = writes.as_json([orders.order(0, trial.variant.record_bytes)])

    def write(number: int) -> None:
        trial.http.post(writes.NATIVE.format(topic=topic, partition=number % trial.variant.partitions, codec=trial.variant.codec), body)

    # This is closed last, because only closing the reader ends a thread that still waits for it.
    pool = trial.cleanup.enter_context(ThreadPoolExecutor(1))
    # Once the reader has the records so far, it is certain to be connected and at the end.
    write(0)
    earlier = topics.count(trial.cluster, topic)
    counts = reader(trial, topic)
    expect("earlier records read", pool.submit(take, counts, earlier).result(DEADLINE_SECONDS), earlier)
    with trial.timed(trial.size, "record"):
        for number in range(trial.size):
            received = pool.submit(take, counts, 1)
            time.sleep(PARK_SECONDS)
            write(number)
            expect("records read after a write", received.result(DEADLINE_SECONDS), 1)


# Prepares a client, and returns the function that reads partition 0 at an offset, or at a timestamp if it gets one. That function
# returns the offset of the first record.
Seeker = Callable[[Trial, str], Callable[[int, int | None], int]]


def position(offset: int, timestamp: int | None) -> str:
    return str(offset) if timestamp is None else f"@{timestamp}"


def seek_over_http(trial: Trial, topic: str) -> Callable[[int, int | None], int]:
    path = f"/v1/topics/{topic}/partitions/0/records?max_records=1&max_bytes=1"
    return lambda *place: int(trial.http.call("GET", f"{path}&offset={position(*place)}")["records"][0]["offset"])


def seek_by_command(trial: Trial, topic: str) -> Callable[[int, int | None], int]:
    return lambda *place: int(trial.cluster.ottla("consume", topic, "-p", 0, "-n", 1, "-f", "%o", "-o", position(*place)))


def seek_over_kafka(trial: Trial, topic: str) -> Callable[[int, int | None], int]:
    """Only finds the offset. A consumer fetches ahead, which would hide the cost of the lookup."""
    client = readers.consumer(trial)
    client.list_topics(topic, DEADLINE_SECONDS)

    def seek(offset: int, timestamp: int | None) -> int:
        # Without a timestamp, the same request asks for the end of the partition.
        [found] = client.offsets_for_times([TopicPartition(topic, 0, timestamp or -1)], DEADLINE_SECONDS)
        return found.offset if timestamp else min(offset, found.offset)

    return seek


def positions(trial: Trial, seeker: Seeker, lookups: int, by_time: bool) -> None:
    """Reads at evenly spaced positions of a backlog of small batches."""
    seek = seeker(trial, topics.backlog(trial, batch=SMALL_BATCH_RECORDS))
    partitions = trial.variant.partitions
    offsets = [trial.size // partitions * number // lookups for number in range(lookups)]
    with trial.timed(lookups, "read"):
        found = [seek(offset, topics.FIRST_TIMESTAMP + offset * partitions if by_time else None) for offset in offsets]
    expect("offsets", found, offsets)


def search(trial: Trial, /, status: str | None, language: str | None = None, **conditions: str) -> None:
    """Searches over HTTP. The conditions must select the orders with `status`, or else one order."""
    path = f"/v1/topics/{topics.backlog(trial, language=language)}/search?{urlencode(conditions | {'max_found': str(MATCHES_MAX)})}"
    with trial.timed(trial.size, "record"):
        lines = trial.http.get(path, NDJSON).read()
    expect("records scanned", json.loads(lines.splitlines()[-1])["scanned_records"], trial.size)
    expect("matches", lines.count(readers.RECORD_MARK), orders.count_with(status, trial.size) if status else 1)


def search_by_command(trial: Trial, status: str, *flags: str, language: str | None = None) -> None:
    topic = topics.backlog(trial, language=language)
    with trial.timed(trial.size, "record"):
        lines = trial.cluster.ottla("search", topic, *flags)
    expect("matches", lines.count(f'"status":"{status}"'.encode()), orders.count_with(status, trial.size))
