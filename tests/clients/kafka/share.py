"""Tests the share consumer of librdkafka. Run: share.py BOOTSTRAP"""

import time
import uuid
from collections.abc import Iterator

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
)
from connection import librdkafka

DEADLINE = 120
RECORDS = 300
PARTITIONS = 3


def consumer(name: str, mode: str) -> ShareConsumer:
    """Subscribes a member of the group `name` to the topic `name`."""
    member = ShareConsumer(librdkafka | {"group.id": name, "share.acknowledgement.mode": mode, "max.poll.records": 40})
    member.subscribe([name])
    return member


def polls(member: ShareConsumer) -> Iterator[list[Message]]:
    """Yields the records of each poll until the deadline."""
    deadline = time.monotonic() + DEADLINE
    while time.monotonic() < deadline:
        messages = list(member.poll(0.5))
        assert not any(message.error() for message in messages), messages
        yield messages
    raise TimeoutError("records are missing")


def commit(member: ShareConsumer) -> None:
    results = member.commit_sync(DEADLINE)
    assert not any(results.values()), results


def filled_topic(codec: str) -> str:
    """Creates a topic of numbers, and a group of the same name that starts at its beginning."""
    name = f"share-{uuid.uuid4()}"
    admin = AdminClient(librdkafka)
    admin.create_topics([NewTopic(name, PARTITIONS)])[name].result(DEADLINE)
    entry = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    group = ConfigResource(ConfigResource.Type.GROUP, name, incremental_configs=[entry])
    admin.incremental_alter_configs([group])[group].result(DEADLINE)
    producer = Producer(librdkafka | {"compression.type": codec, "enable.idempotence": True})
    for number in range(RECORDS):
        producer.produce(name, str(number).encode(), partition=number % PARTITIONS, headers={"codec": codec})
    assert producer.flush(DEADLINE) == 0
    return name


def implicit() -> None:
    """Two members get each record once, although their polls end within compressed batches."""
    name = filled_topic("zstd")
    numbers: list[int] = []
    with consumer(name, "implicit") as first, consumer(name, "implicit") as second:
        for some, others in zip(polls(first), polls(second), strict=True):
            assert all(message.headers() == [("codec", b"zstd")] for message in some + others)
            numbers += [int(message.value()) for message in some + others]
            if len(numbers) >= RECORDS:
                break
    assert sorted(numbers) == list(range(RECORDS)), numbers


def explicit() -> None:
    """Released records return with a higher count. Accepted and rejected ones do not."""
    kinds = [AcknowledgeType.RELEASE, AcknowledgeType.REJECT, AcknowledgeType.ACCEPT, AcknowledgeType.ACCEPT]
    expected = [(number, 1) for number in range(RECORDS)] + [(number, 2) for number in range(0, RECORDS, len(kinds))]
    deliveries: list[tuple[int, int]] = []
    with consumer(filled_topic("none"), "explicit") as member:
        for messages in polls(member):
            for message in messages:
                number, count = int(message.value()), message.delivery_count()
                deliveries.append((number, count))
                member.acknowledge(message, kinds[number % len(kinds)] if count == 1 else AcknowledgeType.ACCEPT)
            commit(member)
            if len(deliveries) >= len(expected):
                break
    assert sorted(deliveries) == sorted(expected), deliveries


def close() -> None:
    """The unacknowledged records of a member that closes go to the next one."""
    name = filled_topic("lz4")
    with consumer(name, "explicit") as member:
        abandoned = [message.value() for message in next(filter(None, polls(member)))]
    counts: dict[bytes, int] = {}
    with consumer(name, "implicit") as member:
        for messages in polls(member):
            counts |= {message.value(): message.delivery_count() for message in messages}
            if len(counts) == RECORDS:
                break
    assert all(counts[value] == 2 for value in abandoned), counts


for part in [implicit, explicit, close]:
    start = time.monotonic()
    part()
    print(f"share-librdkafka: {part.__name__} ({time.monotonic() - start:.1f} s)", flush=True)
