"""kafka-python: produce, consume, groups, offsets, administration, errors."""

import atexit
import subprocess
import sys
import time
import traceback
import uuid

import connection
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ACLFilter, ACLOperation, ACLPermissionType, ConfigResource, ConfigResourceType
from kafka.admin import NewPartitions, NewTopic, ResourcePattern, ResourceType
from kafka.errors import (
    GroupIdNotFoundError,
    InvalidPartitionsError,
    InvalidReplicationFactorError,
    InvalidTopicError,
    MessageSizeTooLargeError,
    NonEmptyGroupError,
    OffsetOutOfRangeError,
    SecurityDisabledError,
    TopicAlreadyExistsError,
    UnknownTopicOrPartitionError,
)
from kafka.structs import OffsetAndMetadata

DEADLINE = 15
# AlterConfigs resets all other settings, which a tiered topic refuses without the second one.
REPLACED_SETTINGS = {"retention.ms": "700000", "remote.log.delete.on.disable": "true"}


def consumer(group=None, *topics, **config):
    return KafkaConsumer(
        *topics,
        **connection.python,
        group_id=group,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        session_timeout_ms=6000,
        heartbeat_interval_ms=500,
        **config,
    )


if len(sys.argv) > 2:
    # A member of a group, in a process of its own that is killed: it says once how many partitions it has.
    member, said = consumer(*sys.argv[2:], client_id="killed"), False
    for _ in range(10 * DEADLINE):
        member.poll(100)
        if member.assignment() and not said:
            print(len(member.assignment()), flush=True)
            said = True
    sys.exit("nobody killed it")

run = uuid.uuid4().hex[:8]
admin = KafkaAdminClient(**connection.python)


def topic(name, partitions=1, **config):
    name = f"{name}-{run}"
    admin.create_topics([NewTopic(name, partitions, 3, topic_configs=config)])
    return name


def send(topic, values, **config):
    """Produces, and waits until all is acknowledged; gives what was told of each record."""
    producer = KafkaProducer(**connection.python, **config)
    sent = [producer.send(topic, value.encode(), key=value.encode()) for value in values]
    told = [each.get(DEADLINE) for each in sent]
    producer.close()
    return told


def read(consumer, count):
    """The next `count` records."""
    records = []
    end = time.monotonic() + DEADLINE
    while len(records) < count:
        assert time.monotonic() < end, f"{len(records)} of {count} records"
        for batch in consumer.poll(1000, max_records=count - len(records)).values():
            records += batch
    return records


def until(consumers, condition):
    """Polls all consumers until the condition holds."""
    end = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < end, [sorted(each.assignment()) for each in consumers]
        for each in consumers:
            each.poll(50)


def refused(error, call, *arguments, **named):
    """What is wrong gives the error that Kafka gives."""
    try:
        result = call(*arguments, **named)
    except error:
        return
    raise AssertionError(f"{error.__name__} expected, not {result}")


def codecs_and_acks():
    name = topic("codecs")
    sent = []
    # Without acks=0: this client keeps such a request until another one goes out on the same connection.
    for codec in [None, "gzip", "snappy", "lz4", "zstd"]:
        for acks in ["all", 1]:
            values = [f"{codec}-{acks}-{i}" for i in range(100)]
            send(name, values, compression_type=codec, acks=acks, linger_ms=5)
            sent += values
    reader = consumer(None, name)
    assert [record.value.decode() for record in read(reader, len(sent))] == sent
    reader.close()


def records():
    name = topic("records", partitions=2)
    producer = KafkaProducer(**connection.python)
    now = int(time.time() * 1000)
    headers = [("a", b"1"), ("a", b""), ("b", bytes(range(256)))]
    told = producer.send(name, b"value", b"key", headers, partition=1, timestamp_ms=now - 5000).get(DEADLINE)
    assert (told.partition, told.offset, told.timestamp) == (1, 0, now - 5000), told
    producer.send(name, None, b"key", partition=1, timestamp_ms=now).get(DEADLINE)
    producer.send(name, b"", None, partition=1, timestamp_ms=now).get(DEADLINE)
    producer.close()
    reader = consumer()
    reader.assign([TopicPartition(name, 1)])
    first, tombstone, empty = read(reader, 3)
    assert (first.key, first.value, first.headers) == (b"key", b"value", headers), first
    assert (first.timestamp, first.timestamp_type) == (now - 5000, 0), first
    assert (tombstone.key, tombstone.value, tombstone.offset) == (b"key", None, 1), tombstone
    assert (empty.key, empty.value) == (None, b""), empty
    reader.close()


def idempotent():
    name = topic("idempotent")
    values = [str(i) for i in range(2000)]
    told = send(name, values, enable_idempotence=True, acks="all", retries=10, batch_size=1000)
    assert [each.offset for each in told] == list(range(2000))
    reader = consumer(None, name)
    assert [record.value.decode() for record in read(reader, 2000)] == values
    reader.close()


def group():
    name, group = topic("group", partitions=4), f"group-{run}"
    send(name, [str(i) for i in range(100)])
    one = consumer(group, name, client_id="one")
    until([one], lambda: len(one.assignment()) == 4)
    killed = subprocess.Popen(
        [sys.executable, __file__, connection.server, group, name], stdout=subprocess.PIPE, text=True)
    atexit.register(killed.kill)
    until([one], lambda: len(one.assignment()) == 2)
    assert killed.stdout.readline() == "2\n"
    described = admin.describe_groups([group])[group]
    assert [described[key] for key in ("group_state", "protocol_type", "protocol_data")] == ["Stable", "consumer", "range"], described
    assert sorted(member["client_id"] for member in described["members"]) == ["killed", "one"], described
    for member in described["members"]:
        assert member["member_metadata"]["topics"] == [name], member
        assigned = member["member_assignment"]["assigned_partitions"]
        assert [(each["topic"], len(each["partitions"])) for each in assigned] == [(name, 2)], member
    assert admin.delete_groups([group]) == {group: NonEmptyGroupError.__name__}
    killed.kill()
    killed.wait()
    # Its session must end before the others take over.
    until([one], lambda: len(one.assignment()) == 4)
    two = consumer(group, name, client_id="two")
    until([one, two], lambda: len(one.assignment()) == 2 and len(two.assignment()) == 2)
    assert not one.assignment() & two.assignment()
    two.close()
    until([one], lambda: len(one.assignment()) == 4)
    one.close()


def commits():
    name, group = topic("commits"), f"commits-{run}"
    at = TopicPartition(name, 0)
    send(name, [str(i) for i in range(20)])
    first = consumer(group, name)
    assert first.committed(at) is None
    assert [record.offset for record in read(first, 7)] == list(range(7))
    first.commit({at: OffsetAndMetadata(7, "seven", -1)})
    first.close()
    second = consumer(group, name)
    assert [record.offset for record in read(second, 3)] == [7, 8, 9]
    assert second.committed(at, metadata=True).metadata == "seven"
    second.commit()
    second.close()
    assert admin.list_group_offsets(group)[group][at].offset == 10
    listed = admin.list_group_offsets({group: [at, TopicPartition(name, 5)]})[group]
    assert {at.partition: committed.offset for at, committed in listed.items()} == {0: 10, 5: -1}, listed
    assert (group, "consumer") in [(each["group_id"], each["protocol_type"]) for each in admin.list_groups()]
    # An administrator moves a group without members.
    mover = consumer(group)
    mover.assign([at])
    mover.commit({at: OffsetAndMetadata(3, "", -1)})
    mover.close()
    assert admin.list_group_offsets(group)[group][at].offset == 3
    assert admin.describe_groups([group])[group]["group_state"] == "Empty"
    assert admin.delete_groups([group]) == {group: "OK"}
    assert admin.describe_groups([group])[group]["group_state"] == "Dead"
    assert admin.delete_groups([group]) == {group: GroupIdNotFoundError.__name__}


def offsets():
    name = topic("offsets")
    at = TopicPartition(name, 0)
    producer = KafkaProducer(**connection.python)
    now = int(time.time() * 1000)
    for i in range(10):
        producer.send(name, str(i).encode(), timestamp_ms=now - 10_000 + i * 1000)
    producer.close()
    reader = consumer()
    found = reader.offsets_for_times({at: now - 5_500})[at]
    assert (found.offset, found.timestamp) == (5, now - 5_000), found
    assert reader.offsets_for_times({at: now + 1_000_000})[at] is None
    assert (reader.beginning_offsets([at]), reader.end_offsets([at])) == ({at: 0}, {at: 10})
    reader.assign([at])
    reader.seek(at, 8)
    assert [record.offset for record in read(reader, 2)] == [8, 9]
    reader.seek(at, 2)
    assert read(reader, 1)[0].offset == 2
    reader.seek_to_beginning(at)
    assert read(reader, 1)[0].offset == 0
    assert admin.delete_records({at: 4})[at]["low_watermark"] == 4
    assert reader.beginning_offsets([at]) == {at: 4}
    # What is gone is out of range: the client begins at the earliest record.
    reader.seek(at, 3)
    assert read(reader, 1)[0].offset == 4
    reader.close()
    refused(OffsetOutOfRangeError, admin.delete_records, {at: 11})


def administration():
    name = topic("admin", **{"retention.ms": "600000"})

    def configs(*names):
        asked = ConfigResource(ConfigResourceType.TOPIC, name, dict.fromkeys(names))
        rows = admin.describe_configs([asked], include_synonyms=True, config_filter="all")["topic"][name]
        return {key: row["value"] for key, row in rows.items()}

    assert configs("retention.ms") == {"retention.ms": "600000"}
    assert configs()["cleanup.policy"] == "delete"
    altered = admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, name, REPLACED_SETTINGS)], incremental=False)
    assert altered == {"topic": {name: "OK"}}, altered
    assert configs("retention.ms") == {"retention.ms": "700000"}
    admin.create_partitions({name: NewPartitions(3)})
    described = admin.describe_topics([name])[0]
    assert (described["error_code"], len(described["partitions"])) == (0, 3), described
    # A new partition has a leader before its last follower is in sync.
    end = time.monotonic() + DEADLINE
    while not all(len(partition["replica_nodes"]) == len(partition["isr_nodes"]) == 3 for partition in described["partitions"]):
        assert time.monotonic() < end, described
        time.sleep(0.1)
        described = admin.describe_topics([name])[0]
    assert name in admin.list_topics()
    cluster = admin.describe_cluster()
    assert len(cluster["brokers"]) == 3 and cluster["controller_id"] in [it["broker_id"] for it in cluster["brokers"]]
    broker = ConfigResource(ConfigResourceType.BROKER, str(cluster["brokers"][1]["broker_id"]))
    assert admin.describe_configs([broker], config_filter="all")["broker"][broker.name]
    admin.elect_leaders(0, {name: [0, 1, 2]})
    admin.delete_topics([name])
    assert name not in admin.list_topics()


def errors():
    name = topic("errors", **{"max.message.bytes": "10000"})
    refused(TopicAlreadyExistsError, admin.create_topics, [NewTopic(name, 1, 3)])
    refused(InvalidTopicError, admin.create_topics, [NewTopic("no topic!", 1, 3)])
    refused(InvalidPartitionsError, admin.create_topics, [NewTopic(f"none-{run}", 0, 3)])
    refused(InvalidReplicationFactorError, admin.create_topics, [NewTopic(f"many-{run}", 1, 7)])
    refused(InvalidPartitionsError, admin.create_partitions, {name: NewPartitions(1)})
    refused(UnknownTopicOrPartitionError, admin.delete_topics, [f"unknown-{run}"])
    assert admin.describe_topics([f"unknown-{run}"])[0]["error_code"] == UnknownTopicOrPartitionError.errno
    rules = ACLFilter("User:a", "*", ACLOperation.ANY, ACLPermissionType.ANY, ResourcePattern(ResourceType.TOPIC, name))
    if connection.authority:
        assert admin.describe_acls(rules)[0] == []
    else:
        refused(SecurityDisabledError, admin.describe_acls, rules)
    producer = KafkaProducer(**connection.python)
    refused(MessageSizeTooLargeError, producer.send(name, bytes(20_000)).get, DEADLINE)
    # The client gives up an idempotent producer after an error.
    producer.close()
    producer = KafkaProducer(**connection.python)
    assert producer.send(name, bytes(5_000)).get(DEADLINE).offset == 0
    producer.close()


failed = False
for part in [codecs_and_acks, records, idempotent, group, commits, offsets, administration, errors]:
    start = time.monotonic()
    try:
        part()
        print(f"kafka-python: {part.__name__} ({time.monotonic() - start:.1f} s)", flush=True)
    except Exception:
        traceback.print_exc()
        print(f"kafka-python: {part.__name__} FAILED ({time.monotonic() - start:.1f} s)", flush=True)
        failed = True
sys.exit(failed)
