"""aiokafka: produce, consume, groups, offsets, administration, errors."""

import asyncio
import sys
import time
import traceback
import uuid

import connection
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic, RecordsToDelete
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.errors import (
    InvalidPartitionsError,
    InvalidReplicationFactorError,
    InvalidTopicError,
    MessageSizeTooLargeError,
    OffsetOutOfRangeError,
    TopicAlreadyExistsError,
    UnknownTopicOrPartitionError,
    for_code,
)
from aiokafka.structs import OffsetAndMetadata

DEADLINE = 15
# AlterConfigs resets all other settings, which a tiered topic refuses without the second one.
REPLACED_SETTINGS = {"retention.ms": "700000", "remote.log.delete.on.disable": "true"}
run = uuid.uuid4().hex[:8]
admin = None


def consumer(group=None, *topics, **config):
    return AIOKafkaConsumer(
        *topics,
        **connection.python,
        group_id=group,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        session_timeout_ms=6000,
        heartbeat_interval_ms=500,
        **config,
    )


async def member(group, topic):
    """A member of a group, in a process of its own that is killed: it says once how many partitions it has."""
    async with consumer(group, topic, client_id="killed") as one:
        await until(lambda: one.assignment())
        print(len(one.assignment()), flush=True)
        await asyncio.sleep(DEADLINE)
    sys.exit("nobody killed it")


async def topic(name, partitions=1, **config):
    name = f"{name}-{run}"
    created = await admin.create_topics([NewTopic(name, partitions, 3, topic_configs=config)])
    check(created.topic_errors)
    return name


def check(errors):
    """Raises the error that an administrative answer has for a topic."""
    for _, code, *_ in errors:
        if code:
            raise for_code(code)


async def send(topic, values, **config):
    """Produces, and waits until all is acknowledged; gives what was told of each record."""
    async with AIOKafkaProducer(**connection.python, **config) as producer:
        sent = [await producer.send(topic, value.encode(), key=value.encode()) for value in values]
        return await asyncio.wait_for(asyncio.gather(*sent), DEADLINE)


async def read(consumer, count):
    """The next `count` records."""
    return [await asyncio.wait_for(consumer.getone(), DEADLINE) for _ in range(count)]


async def until(condition):
    end = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < end
        await asyncio.sleep(0.05)


async def refused(error, call):
    """What is wrong gives the error that Kafka gives."""
    try:
        result = await asyncio.wait_for(call, DEADLINE)
    except error:
        return
    raise AssertionError(f"{error.__name__} expected, not {result}")


async def codecs_and_acks():
    name = await topic("codecs")
    sent = []
    for codec in [None, "gzip", "snappy", "lz4", "zstd"]:
        for acks in ["all", 1, 0]:
            values = [f"{codec}-{acks}-{i}" for i in range(100)]
            await send(name, values, compression_type=codec, acks=acks, linger_ms=5)
            sent += values
    async with consumer(None, name) as reader:
        got = [record.value.decode() for record in await read(reader, len(sent))]
    # With acks=0 a producer does not wait, so only the order within one producer is certain.
    assert sorted(got) == sorted(sent)


async def records():
    name = await topic("records", partitions=2)
    now = int(time.time() * 1000)
    headers = [("a", b"1"), ("a", b""), ("b", bytes(range(256)))]
    async with AIOKafkaProducer(**connection.python) as producer:
        told = await producer.send_and_wait(name, b"value", b"key", 1, now - 5000, headers)
        assert (told.partition, told.offset, told.timestamp) == (1, 0, now - 5000), told
        await producer.send_and_wait(name, None, b"key", 1)
        await producer.send_and_wait(name, b"", None, 1)
    async with consumer() as reader:
        reader.assign([TopicPartition(name, 1)])
        first, tombstone, empty = await read(reader, 3)
    assert (first.key, first.value, first.headers) == (b"key", b"value", tuple(headers)), first
    assert (first.timestamp, first.timestamp_type) == (now - 5000, 0), first
    assert (tombstone.key, tombstone.value, tombstone.offset) == (b"key", None, 1), tombstone
    assert (empty.key, empty.value) == (None, b""), empty


async def idempotent():
    name = await topic("idempotent")
    values = [str(i) for i in range(2000)]
    told = await send(name, values, enable_idempotence=True, max_batch_size=1000)
    assert [each.offset for each in told] == list(range(2000))
    async with consumer(None, name) as reader:
        assert [record.value.decode() for record in await read(reader, 2000)] == values


async def group():
    name, group = await topic("group", partitions=4), f"group-{run}"
    async with consumer(group, name, client_id="one") as one:
        await until(lambda: len(one.assignment()) == 4)
        killed = await asyncio.create_subprocess_exec(
            sys.executable, __file__, connection.server, group, name, stdout=asyncio.subprocess.PIPE)
        try:
            assert await asyncio.wait_for(killed.stdout.readline(), DEADLINE) == b"2\n"
            await until(lambda: len(one.assignment()) == 2)
            [[code, _, state, kind, _, members, *_]] = (await admin.describe_consumer_groups([group]))[0].groups
            assert (code, state, kind) == (0, "Stable", "consumer")
            assert sorted(client for _, client, *_ in members) == ["killed", "one"], members
        finally:
            killed.kill()
            await killed.wait()
        # Its session must end before the others take over.
        await until(lambda: len(one.assignment()) == 4)
        async with consumer(group, name, client_id="two") as two:
            await until(lambda: len(one.assignment()) == 2 and len(two.assignment()) == 2)
            assert not one.assignment() & two.assignment()
        await until(lambda: len(one.assignment()) == 4)


async def commits():
    name, group = await topic("commits"), f"commits-{run}"
    at = TopicPartition(name, 0)
    await send(name, [str(i) for i in range(20)])
    async with consumer(group, name) as first:
        assert await first.committed(at) is None
        assert [record.offset for record in await read(first, 7)] == list(range(7))
        await first.commit({at: (7, "seven")})
    async with consumer(group, name) as second:
        assert [record.offset for record in await read(second, 3)] == [7, 8, 9]
        await second.commit()
    assert await admin.list_consumer_group_offsets(group) == {at: OffsetAndMetadata(10, "")}
    other = TopicPartition(name, 5)
    listed = await admin.list_consumer_group_offsets(group, partitions=[at, other])
    assert (listed[at].offset, listed[other].offset) == (10, -1), listed
    assert (group, "consumer") in [each[:2] for each in await admin.list_consumer_groups()]
    # An administrator moves a group without members.
    async with consumer(group) as mover:
        mover.assign([at])
        await mover.commit({at: (3, "moved")})
    assert await admin.list_consumer_group_offsets(group) == {at: OffsetAndMetadata(3, "moved")}


async def offsets():
    name = await topic("offsets")
    at = TopicPartition(name, 0)
    now = int(time.time() * 1000)
    async with AIOKafkaProducer(**connection.python) as producer:
        for i in range(10):
            await producer.send(name, str(i).encode(), timestamp_ms=now - 10_000 + i * 1000)
    async with consumer() as reader:
        found = (await reader.offsets_for_times({at: now - 5_500}))[at]
        assert (found.offset, found.timestamp) == (5, now - 5_000), found
        assert await reader.offsets_for_times({at: now + 1_000_000}) == {at: None}
        assert (await reader.beginning_offsets([at]), await reader.end_offsets([at])) == ({at: 0}, {at: 10})
        reader.assign([at])
        reader.seek(at, 8)
        assert [record.offset for record in await read(reader, 2)] == [8, 9]
        reader.seek(at, 2)
        assert (await read(reader, 1))[0].offset == 2
        await reader.seek_to_end(at)
        assert await reader.position(at) == 10
        assert await admin.delete_records({at: RecordsToDelete(4)}) == {at: 4}
        assert await reader.beginning_offsets([at]) == {at: 4}
        # What is gone is out of range: the client begins at the earliest record.
        reader.seek(at, 1)
        assert (await read(reader, 1))[0].offset == 4
    await refused(OffsetOutOfRangeError, admin.delete_records({at: RecordsToDelete(11)}))


async def administration():
    name = await topic("admin", **{"retention.ms": "600000"})

    async def configs(*names):
        asked = ConfigResource(ConfigResourceType.TOPIC, name, dict.fromkeys(names))
        [[code, _, _, _, rows]] = (await admin.describe_configs([asked], include_synonyms=True))[0].resources
        assert code == 0
        return {row[0]: row[1] for row in rows}

    assert await configs("retention.ms") == {"retention.ms": "600000"}
    assert (await configs())["cleanup.policy"] == "delete"
    change = ConfigResource(ConfigResourceType.TOPIC, name, REPLACED_SETTINGS)
    assert (await admin.alter_configs([change]))[0].resources[0][0] == 0
    assert await configs("retention.ms") == {"retention.ms": "700000"}
    await admin.create_partitions({name: NewPartitions(3)})
    described = (await admin.describe_topics([name]))[0]
    assert (described["error_code"], len(described["partitions"])) == (0, 3), described
    # A new partition has a leader before its last follower is in sync.
    end = time.monotonic() + DEADLINE
    while not all(len(partition["replicas"]) == len(partition["isr"]) == 3 for partition in described["partitions"]):
        assert time.monotonic() < end, described
        await asyncio.sleep(0.1)
        described = (await admin.describe_topics([name]))[0]
    assert name in await admin.list_topics()
    cluster = await admin.describe_cluster()
    assert len(cluster["brokers"]) == 3 and cluster["controller_id"] in [it["node_id"] for it in cluster["brokers"]]
    check((await admin.delete_topics([name])).topic_error_codes)
    assert name not in await admin.list_topics()


async def errors():
    name = await topic("errors", **{"max.message.bytes": "10000"})
    await refused(TopicAlreadyExistsError, topic("errors"))
    await refused(InvalidTopicError, topic("no topic!"))
    await refused(InvalidPartitionsError, topic("none", partitions=0))
    many = await admin.create_topics([NewTopic(f"many-{run}", 1, 7)])
    assert many.topic_errors[0][1] == InvalidReplicationFactorError.errno, many
    await refused(InvalidPartitionsError, admin.create_partitions({name: NewPartitions(1)}))
    deleted = await admin.delete_topics([f"unknown-{run}"])
    assert deleted.topic_error_codes == [(f"unknown-{run}", UnknownTopicOrPartitionError.errno)], deleted
    async with AIOKafkaProducer(**connection.python) as producer:
        await refused(MessageSizeTooLargeError, producer.send_and_wait(name, bytes(20_000)))
        assert (await producer.send_and_wait(name, bytes(5_000))).offset == 0


async def main():
    global admin
    admin = AIOKafkaAdminClient(**connection.python)
    await admin.start()
    failed = False
    for part in [codecs_and_acks, records, idempotent, group, commits, offsets, administration, errors]:
        start = time.monotonic()
        try:
            await part()
            print(f"aiokafka: {part.__name__} ({time.monotonic() - start:.1f} s)", flush=True)
        except Exception:
            traceback.print_exc()
            print(f"aiokafka: {part.__name__} FAILED ({time.monotonic() - start:.1f} s)", flush=True)
            failed = True
    await admin.close()
    sys.exit(failed)


asyncio.run(member(*sys.argv[2:]) if len(sys.argv) > 2 else main())
