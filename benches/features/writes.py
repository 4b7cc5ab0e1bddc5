"""Writes through each interface."""

import base64
import csv
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from demo_cluster import BATCHES

from . import orders, topics
from .cluster import DEADLINE_SECONDS, JSON, NDJSON, V2_BINARY, V2_JSON, wait_until
from .topics import records_body
from .trial import Trial, expect, unique

Batches = list[Sequence[str]]
# Prepares the requests for some batches of values, and returns the function that sends them, one at a time.
Writer = Callable[[Trial, str, Batches], Callable[[], None]]
InputWriter = Callable[[Path, Sequence[str]], None]

NATIVE = "/v1/topics/{topic}/partitions/{partition}/records?compression={codec}"
V2 = "/topics/{topic}/partitions/{partition}"
V3 = "{v3}/topics/{topic}/records"


@dataclass(frozen=True)
class Http:
    """A writer that posts each batch. The partitions take turns."""

    path: str
    media: str
    encode: Callable[[Sequence[str]], bytes]
    is_idempotent: bool = False

    def __call__(self, trial: Trial, topic: str, batches: Batches) -> Callable[[], None]:
        return self.sender(trial, topic, list(map(self.encode, batches)))

    def sender(self, trial: Trial, topic: str, bodies: list[bytes]) -> Callable[[], None]:
        v3 = trial.cluster.v3()

        def send() -> None:
            for number, body in enumerate(bodies):
                path = self.path.format(v3=v3, topic=topic, partition=number % trial.variant.partitions, codec=trial.variant.codec)
                key = {"idempotency-key": unique("request")} if self.is_idempotent else {}
                trial.http.open("POST", path, body, {"content-type": self.media} | key).read()

        return send


def as_json(values: Sequence[str]) -> bytes:
    return records_body([f'{{"value":{value}}}' for value in values])


def as_ndjson(values: Sequence[str]) -> bytes:
    return "".join(f'{{"value":{value}}}\n' for value in values).encode()


def as_base64(values: Sequence[str]) -> bytes:
    return as_json([f'"{base64.b64encode(value.encode()).decode()}"' for value in values])


def as_v3_stream(values: Sequence[str]) -> bytes:
    return as_ndjson([f'{{"type":"JSON","data":{value}}}' for value in values])


def as_v3_batch(values: Sequence[str]) -> bytes:
    entries = (f'{{"id":"{number}","value":{{"type":"JSON","data":{value}}}}}' for number, value in enumerate(values))
    return f'{{"entries":[{",".join(entries)}]}}'.encode()


http_json = Http(NATIVE, JSON, as_json)
http_idempotent = Http(NATIVE, JSON, as_json, is_idempotent=True)
http_ndjson = Http(NATIVE, NDJSON, as_ndjson)
http_raw_value = Http(NATIVE, "application/octet-stream", lambda values: values[0].encode())
v2_json = Http(V2, V2_JSON, as_json)
v2_binary = Http(V2, V2_BINARY, as_base64)
v3_stream = Http(V3, JSON, as_v3_stream)
v3_batch = Http(f"{V3}:batch", JSON, as_v3_batch)


def http_batches(trial: Trial, topic: str, batches: Batches) -> Callable[[], None]:
    """Posts record batches in Kafka's format, which the node has built in another topic."""
    sample = topics.create(trial, {"flush.policy": "os"}, partitions=1)
    path = NATIVE.format(topic=sample, partition=0, codec=trial.variant.codec)
    bodies = []
    for values in batches:
        offset = json.loads(trial.http.post(path, as_json(values)))["offsets"][0]["offset"]
        bodies.append(trial.http.get(f"/v1/topics/{sample}/partitions/0/records?offset={offset}", BATCHES).read())
    return Http(NATIVE, BATCHES, as_json).sender(trial, topic, bodies)


def producer(trial: Trial, topic: str, settings: dict[str, Any] | None = None) -> Producer:
    """Returns a connected producer that sends only when it is flushed, so that its batches equal those of the other writers."""
    client = Producer(trial.cluster.kafka | {"compression.type": trial.variant.codec, "linger.ms": 1000} | (settings or {}))
    client.list_topics(topic, DEADLINE_SECONDS)
    return client


def kafka(trial: Trial, topic: str, batches: Batches, prefix: bytes = b"") -> Callable[[], None]:
    client = producer(trial, topic)

    def send() -> None:
        for number, values in enumerate(batches):
            for value in values:
                client.produce(topic, prefix + value.encode(), partition=number % trial.variant.partitions)
            expect("unsent records", client.flush(DEADLINE_SECONDS), 0)

    return send


def write_lines(path: Path, values: Sequence[str]) -> None:
    path.write_text("".join(f"{value}\n" for value in values), "utf-8")


def write_records(path: Path, values: Sequence[str]) -> None:
    write_lines(path, [orders.compact({"value": value}) for value in values])


def write_document(path: Path, values: Sequence[str]) -> None:
    path.write_text("[\n" + ",\n".join(values) + "\n]\n", "utf-8")


def write_csv(path: Path, values: Sequence[str]) -> None:
    with path.open("w", encoding="utf-8", newline="") as file:
        csv.writer(file).writerows([orders.FIELDS, *(json.loads(value).values() for value in values)])


def command(*flags: str, write_input: InputWriter = write_lines) -> Writer:
    """Returns a writer that runs `ottla produce` on a file. The command forms its own batches."""

    def prepare(trial: Trial, topic: str, batches: Batches) -> Callable[[], None]:
        path = trial.directory / "input"
        write_input(path, [value for values in batches for value in values])

        def send() -> None:
            trial.cluster.ottla("produce", topic, path, "--compression", trial.variant.codec, *flags)

        return send

    return prepare


def write_to(trial: Trial, topic: str, writer: Writer, batch: int | None = None) -> None:
    values = orders.values(trial.size, trial.variant.record_bytes)
    send = writer(trial, topic, topics.chunks(values, batch or topics.batch_records(trial)))
    with trial.timed(trial.size, "record"):
        send()
    topics.expect_records(trial.cluster, topic, trial.size)


def bulk(trial: Trial, writer: Writer) -> None:
    write_to(trial, topics.create(trial), writer)


def single(trial: Trial, writer: Writer) -> None:
    write_to(trial, topics.create(trial), writer, batch=1)


def spread_over_http(trial: Trial, is_transactional: bool) -> None:
    """Writes one record to every partition in each request."""
    topic = topics.create(trial)
    value = orders.order(0, trial.variant.record_bytes)
    body = records_body([f'{{"topic":"{topic}","partition":{number},"value":{value}}}' for number in range(trial.variant.partitions)])
    path = "/v1/transactions" if is_transactional else f"/v1/topics/{topic}/records"
    repeat_spread(trial, topic, lambda: trial.http.post(f"{path}?compression={trial.variant.codec}", body))


def spread_over_kafka(trial: Trial, is_transactional: bool) -> None:
    topic = topics.create(trial)
    value = orders.order(0, trial.variant.record_bytes)
    client = producer(trial, topic, {"transactional.id": unique("writer"), "retry.backoff.ms": 1} if is_transactional else {})

    def write() -> None:
        for partition in range(trial.variant.partitions):
            client.produce(topic, value, partition=partition)
        expect("unsent records", client.flush(DEADLINE_SECONDS), 0)

    def transact() -> None:
        client.begin_transaction()
        write()
        client.commit_transaction(DEADLINE_SECONDS)

    if is_transactional:
        client.init_transactions(DEADLINE_SECONDS)
    repeat_spread(trial, topic, transact if is_transactional else write)


def repeat_spread(trial: Trial, topic: str, write: Callable[[], object]) -> None:
    # The first write also connects, and finds or creates a coordinator.
    write()
    with trial.timed(trial.size, "write"):
        for _ in range(trial.size):
            write()
        # The markers of the last transaction may follow its response, and belong to its cost.
        expected = (trial.size + 1) * trial.variant.partitions
        wait_until(f"{topic} has {expected} committed records", lambda: topics.count(trial.cluster, topic) == expected)
