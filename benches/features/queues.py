"""Work queues: workers, dead letters and scheduled jobs."""

import time
from collections.abc import Iterator

from confluent_kafka import ShareConsumer

from . import orders, readers, reads, topics, writes
from .cluster import DEADLINE_SECONDS, JSON, wait_until
from .readers import Reader
from .trial import Trial, expect, unique

RECEIVE_MAX = 1000


def create(trial: Trial, topic: str, **settings: object) -> str:
    """Creates a queue for this trial, and returns its name."""
    queue = unique("queue")
    trial.http.call("PUT", f"/v1/queues/{queue}", {"topics": [topic], **settings})
    trial.cleanup.callback(trial.http.call, "DELETE", f"/v1/queues/{queue}?accept_loss=true")
    return queue


def wait_for_count(trial: Trial, queue: str, name: str, count: int) -> None:
    wait_until(f"{name} of {queue} is {count}", lambda: trial.http.call("GET", f"/v1/queues/{queue}")["counts"][name] == count)


def http_worker(records_max: int, verdict: str = "ack") -> Reader:
    """Returns a reader of a queue. It finishes each delivery before it yields."""

    def read(trial: Trial, queue: str) -> Iterator[int]:
        http = trial.connect()
        while True:
            records = http.call("POST", f"/v1/queues/{queue}/receive", {"max": records_max, "wait_ms": readers.WAIT_MS})["records"]
            if records:
                results = http.call("POST", f"/v1/queues/{queue}/{verdict}", {"receipts": [it["receipt"] for it in records]})["results"]
                expect(f"results of {verdict}", set(results), {"ok"})
            yield len(records)

    return read


def kafka_worker(trial: Trial, queue: str) -> Iterator[int]:
    client = ShareConsumer(trial.cluster.kafka | {"group.id": queue, "max.poll.records": RECEIVE_MAX})
    trial.cleanup.callback(client.close)
    client.subscribe(trial.http.call("GET", f"/v1/queues/{queue}")["topics"])
    while True:
        count = readers.count_messages(list(client.poll(readers.WAIT_MS / 1000)))
        expect("errors of the commit", [error for error in client.commit_sync(DEADLINE_SECONDS).values() if error], [])
        yield count


def command_worker(trial: Trial, queue: str) -> Iterator[int]:
    while True:
        yield trial.cluster.ottla("queue", "receive", queue, "--max", RECEIVE_MAX, "--wait", f"{readers.WAIT_MS}ms", "--ack").count(b"\n")


def on_new_queue(worker: Reader) -> Reader:
    """Turns the reader of a queue into the reader of a topic."""
    return lambda trial, topic: worker(trial, create(trial, topic))


def filled_topic(trial: Trial) -> str:
    """A queue stores its progress in its topic, so it cannot use a shared backlog."""
    topic = topics.create(trial)
    topics.fill(trial, topic, trial.size)
    if trial.variant.tier:
        topics.evict(trial, topic)
    return topic


def work(trial: Trial, worker: Reader, order_by_key: bool = False) -> None:
    queue = create(trial, filled_topic(trial), order_by_key=order_by_key)
    reads.read_all(trial, queue, worker)
    wait_for_count(trial, queue, "acknowledged_total", trial.size)


def reject(trial: Trial) -> None:
    """Rejects every job, and waits for its copy in the dead-letter topic."""
    dead_letters = topics.create(trial)
    queue = create(trial, filled_topic(trial), dead_letter_topic=dead_letters)
    with trial.timed(trial.size, "record"):
        expect("records rejected", reads.take(http_worker(RECEIVE_MAX, "reject")(trial, queue), trial.size), trial.size)
        wait_for_count(trial, queue, "dying", 0)
    topics.expect_records(trial.cluster, dead_letters, trial.size)


def schedule(trial: Trial) -> None:
    """Writes jobs that are due in an hour, and waits until the queue has counted them."""
    topic = topics.create(trial)
    queue = create(trial, topic)
    due = int(time.time() + 3600) * 1000
    values = orders.values(trial.size, trial.variant.record_bytes)
    records = [f'{{"deliver_at":{due + number},"value":{value}}}' for number, value in enumerate(values)]
    send = writes.Http(writes.NATIVE, JSON, topics.records_body)(trial, topic, topics.chunks(records, topics.batch_records(trial)))
    with trial.timed(trial.size, "record"):
        send()
        wait_for_count(trial, queue, "delayed", trial.size)
