"""Fills Kafka with the kinds of log that a copy can get wrong, and checks that Kafka has stored them as intended."""

import itertools
import json
import random
import struct
from concurrent.futures import ThreadPoolExecutor
from functools import cache

from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME, TopicPartition
from harness.processes import until
from harness.writer import TransactionalWriter, Writer

# In the order of their numbers in a batch's attributes.
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
CODEC_MASK = 0x07
DELETE_HORIZON = 0x40
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
BROKER_DEFAULTS = {"log.retention.hours": -1, "message.max.bytes": 3_000_000, "log.cleaner.delete.retention.ms": 172_800_000}
INHERITED_SETTINGS = {"retention.ms": "-1", "max.message.bytes": "3000000", "delete.retention.ms": "172800000"}
SCHEMAS = {
    7: {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]},
    100_042: {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]},
}
GROUPS = {
    "billing": [
        TopicPartition("codec-gzip", 0, 17, "checkpoint é", leader_epoch=7),
        TopicPartition("codec-gzip", 1, 0),
        TopicPartition("transactions", 0, 31, '{"run": 4}'),
    ],
    "audit team/eu": [TopicPartition("compacted-lz4", 0, 3), TopicPartition("trimmed-entirely", 0, 100)],
}


@cache
def seed(kafka):
    """Creates all fixtures, and returns the names of their topics."""
    before = set(kafka.topics())
    with ThreadPoolExecutor(32) as pool:
        tasks = [pool.submit(fixture, kafka, codec) for fixture in (varied, compacted, trimmed) for codec in CODECS]
        others = (unusual, transactions, compacted_transactions, expired_markers, schemas)
        for task in tasks + [pool.submit(fixture, kafka) for fixture in others]:
            task.result()
    for group, offsets in GROUPS.items():
        kafka.commit(group, offsets)
    return sorted(topic for topic in set(kafka.topics()) - before if not topic.startswith("__"))


def write_varied(writer, topic, partitions=1):
    chance = random.Random(topic)
    headers = [[], [("trace", b"\x00\xff")], [("twice", b"1"), ("twice", b"2"), ("null", None), ("é", b"")]]
    for number in range(300):
        key = chance.choice([None, b"", f"key-{number}", b"\xff" + chance.randbytes(8)])
        value = chance.choice([None, b"", f"value-{number} " * 50, b"\xff" + chance.randbytes(30)])
        timestamp = 1_600_000_000_000 + chance.randrange(1_000_000)
        writer.send(topic, key, value, number % partitions, headers=chance.choice(headers), timestamp=timestamp)
        if number % 60 == 59:
            writer.flush()


def varied(kafka, codec):
    topic = f"codec-{codec}"
    kafka.create(topic, 2)
    write_varied(Writer(kafka, {"compression.type": codec}), topic, 2)
    assert CODECS.index(codec) in {batch.attributes & CODEC_MASK for batch in kafka.batches(topic)}


def unusual(kafka):
    kafka.create("empty", 3)
    kafka.create("append-time", settings={"message.timestamp.type": "LogAppendTime"})
    # The broker's Snappy has a framing that librdkafka's lacks.
    kafka.create("recompressed", settings={"compression.type": "snappy", "retention.bytes": "123456789"})
    kafka.create("large")
    kafka.create("lowered-limit")
    kafka.create("trimmed-entirely")
    writer = Writer(kafka)
    write_varied(writer, "append-time")
    assert {record.timestamp_type for record in kafka.records("append-time")} == {TIMESTAMP_LOG_APPEND_TIME}
    write_varied(writer, "recompressed")
    writer.send("large", "key", "x" * 2_000_000)
    writer.send("lowered-limit", "key", "x" * 50_000)
    writer.write("trimmed-entirely", range(100))
    kafka.alter("lowered-limit", "max.message.bytes", "10000")
    kafka.trim("trimmed-entirely", 100)


def trimmed(kafka, codec):
    topic = f"trimmed-{codec}"
    kafka.create(topic)
    write_varied(Writer(kafka, {"compression.type": codec}), topic)
    batch = max(kafka.batches(topic)[1:], key=lambda it: it.last_offset - it.first_offset)
    assert batch.first_offset + 5 < batch.last_offset
    kafka.trim(topic, batch.first_offset + 5)


def await_cleaned(kafka, topic, keep_tombstones=True):
    """Rolls the segment until the cleaner has nothing left to remove that a reader can see."""
    writer, numbers = Writer(kafka), itertools.count(kafka.ends([topic])[topic, 0])

    def cleaned():
        writer.send(topic, f"roll-{next(numbers)}", "roll")
        writer.flush()
        records = kafka.records(topic)
        has_tombstones = any(record.value is None for record in records)
        return len({record.key for record in records}) == len(records) and has_tombstones == keep_tombstones

    until(f"Kafka has compacted {topic}", cleaned)


def compacted(kafka, codec):
    topic = f"compacted-{codec}"
    kafka.create(topic, settings=COMPACTED)
    writer, chance = Writer(kafka, {"compression.type": codec}), random.Random(topic)
    for turn in range(5):
        for key in chance.sample(range(80), 40):
            writer.send(topic, f"key-{key}", None if chance.random() < 0.2 else f"turn-{turn} " * 20)
        writer.flush()
    await_cleaned(kafka, topic)
    # The bit dates from Kafka 3.1 (KIP-534).
    if not kafka.has_zookeeper:
        until("a batch has a delete horizon", lambda: any(it.attributes & DELETE_HORIZON for it in kafka.batches(topic)))


def interleave(kafka, topic, partitions=1):
    """Writes overlapping transactions with plain records between them. The log ends with an abort."""
    chance, plain = random.Random(topic), Writer(kafka)
    writers = [TransactionalWriter(kafka, f"{topic}-{number}") for number in range(2)]
    for outcomes in [(True, False), (False, True), (True, True), (False, False)]:
        for writer, commit in [*zip(writers, outcomes, strict=True), (plain, True)] * 2:
            writer.send(topic, f"key-{chance.randrange(40)}", None)
            writer.write(topic, chance.sample(range(40), 6), partitions, "kept" if commit else "aborted")
        for writer, commit in zip(writers, outcomes, strict=True):
            writer.end(commit)
    kafka.await_markers([topic])


def transactions(kafka):
    kafka.create("transactions", 2)
    interleave(kafka, "transactions", 2)
    assert {record.value[:4] for record in kafka.records("transactions") if record.value} == {b"kept"}
    kafka.create("trimmed-transactions")
    interleave(kafka, "trimmed-transactions")
    # This offset is inside the first aborted batch, and inside a transaction that commits.
    kafka.trim("trimmed-transactions", 10)


def compacted_transactions(kafka):
    kafka.create("compacted-transactions", settings=COMPACTED)
    interleave(kafka, "compacted-transactions")
    await_cleaned(kafka, "compacted-transactions")


def expired_markers(kafka):
    kafka.create("compacted-expired", settings=COMPACTED | {"delete.retention.ms": "0"})
    interleave(kafka, "compacted-expired")
    await_cleaned(kafka, "compacted-expired", keep_tombstones=False)


def schemas(kafka):
    kafka.create("_schemas", settings={"cleanup.policy": "compact"})
    kafka.create("orders")
    writer = Writer(kafka)
    writer.send("_schemas", json.dumps({"keytype": "NOOP", "magic": 0}), None)
    for version, (schema_id, schema) in enumerate(SCHEMAS.items(), 1):
        name = {"subject": "orders-value", "version": version}
        value = {**name, "id": schema_id, "schema": json.dumps(schema), "deleted": False}
        writer.send("_schemas", json.dumps({"keytype": "SCHEMA", **name, "magic": 1}), json.dumps(value))
        writer.send("orders", None, struct.pack(">bib", 0, schema_id, 2 * version))
    key = {"keytype": "CONFIG", "subject": "orders-value", "magic": 0}
    writer.send("_schemas", json.dumps(key), json.dumps({"compatibilityLevel": "BACKWARD_TRANSITIVE"}))
    writer.flush()
