"""librdkafka, by confluent-kafka-python: produce, consume, groups, offsets, administration."""

import time
import uuid

import connection
from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
    AlterConfigOpType,
    ConfigEntry,
)

DEADLINE = 90
run = uuid.uuid4().hex[:8]
admin = AdminClient(connection.librdkafka)


def done(futures):
    """The results of an administrative call, or its error."""
    return {name: future.result(DEADLINE) for name, future in futures.items()}


def topic(name, partitions=1, **config):
    name = f"{name}-{run}"
    done(admin.create_topics([NewTopic(name, partitions, -1, config=config)]))
    return name


def send(topic, values, **config):
    """Produces and waits for every delivery report."""
    errors = []
    producer = Producer({**connection.librdkafka, **config})
    for value in values:
        producer.produce(topic, value, key=value, on_delivery=lambda error, _: error and errors.append(error))
    assert producer.flush(DEADLINE) == 0
    assert not errors, errors


def read(consumer, count):
    """The next `count` records."""
    records = []
    end = time.monotonic() + DEADLINE
    while len(records) < count:
        assert time.monotonic() < end, f"{len(records)} of {count} records"
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            raise KafkaException(record.error())
        records.append(record)
    return records


def consumer(group, **config):
    return Consumer(
        {
            **connection.librdkafka,
            "group.id": f"{group}-{run}",
            "auto.offset.reset": "earliest",
            "session.timeout.ms": 6000,
            "heartbeat.interval.ms": 500,
            "enable.auto.commit": False,
            **config,
        }
    )


def until(consumers, condition):
    """Polls all consumers until the condition holds."""
    end = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < end
        for each in consumers:
            record = each.poll(0.05)
            assert record is None or not record.error(), record.error()


def codecs_and_acks():
    name = topic("codecs")
    sent = []
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        for acks in ["all", "1", "0"]:
            values = [f"{codec}-{acks}-{i}" for i in range(100)]
            send(name, values, **{"compression.type": codec, "acks": acks})
            sent += values
    reader = consumer("codecs")
    reader.subscribe([name])
    got = [record.value().decode() for record in read(reader, len(sent))]
    # With acks=0 a producer does not wait, so only the order within one producer is certain.
    assert sorted(got) == sorted(sent)
    reader.close()


def idempotent():
    name = topic("idempotent")
    values = [str(i) for i in range(5000)]
    send(name, values, **{"enable.idempotence": True, "linger.ms": 0})
    reader = consumer("idempotent")
    reader.assign([TopicPartition(name, 0, 0)])
    assert [record.value().decode() for record in read(reader, 5000)] == values
    reader.close()


def transactions():
    """Only committed records and offsets are visible, and a new producer fences the old one."""
    name = topic("transactions")
    settings = {**connection.librdkafka, "transactional.id": f"t-{run}"}
    reader = consumer("transactions")
    old = Producer(settings)
    old.init_transactions(DEADLINE)

    def write(producer, value, offset):
        producer.begin_transaction()
        producer.produce(name, value)
        assert producer.flush(DEADLINE) == 0
        offsets = [TopicPartition(name, 0, offset)]
        producer.send_offsets_to_transaction(offsets, reader.consumer_group_metadata(), DEADLINE)

    write(old, "first", 1)
    old.commit_transaction(DEADLINE)
    write(old, "aborted", 2)
    old.abort_transaction(DEADLINE)
    assert reader.committed([TopicPartition(name, 0)], DEADLINE)[0].offset == 1
    write(old, "fenced", 3)
    new = Producer(settings)
    new.init_transactions(DEADLINE)
    try:
        old.commit_transaction(DEADLINE)
    except KafkaException as refused:
        assert refused.args[0].fatal() and refused.args[0].code() == KafkaError._FENCED, refused
    else:
        raise AssertionError("a fenced producer committed")
    write(new, "last", 4)
    new.commit_transaction(DEADLINE)
    assert reader.committed([TopicPartition(name, 0)], DEADLINE)[0].offset == 4
    reader.assign([TopicPartition(name, 0, 0)])
    assert [record.value() for record in read(reader, 2)] == [b"first", b"last"]
    reader.close()
    reader = consumer("uncommitted", **{"isolation.level": "read_uncommitted"})
    reader.assign([TopicPartition(name, 0, 0)])
    assert [record.value() for record in read(reader, 4)] == [b"first", b"aborted", b"fenced", b"last"]
    reader.close()


def group():
    name = topic("group", partitions=4)
    send(name, [str(i) for i in range(100)])
    one = consumer("group", **{"client.id": "one"})
    one.subscribe([name])
    until([one], lambda: len(one.assignment()) == 4)
    two = consumer("group", **{"client.id": "two"})
    two.subscribe([name])
    until([one, two], lambda: len(one.assignment()) == 2 and len(two.assignment()) == 2)
    described = done(admin.describe_consumer_groups([f"group-{run}"]))[f"group-{run}"]
    assert sorted(member.client_id for member in described.members) == ["one", "two"], described.members
    assert described.state.name == "STABLE"
    two.close()
    until([one], lambda: len(one.assignment()) == 4)
    one.commit(offsets=[TopicPartition(name, p, 7 + p, "note") for p in range(4)], asynchronous=False)
    one.close()
    committed = done(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(f"group-{run}")]))
    offsets = {p.partition: p.offset for p in committed[f"group-{run}"].topic_partitions}
    assert offsets == {0: 7, 1: 8, 2: 9, 3: 10}, offsets
    groups = admin.list_consumer_groups().result(DEADLINE)
    assert f"group-{run}" in [g.group_id for g in groups.valid] and not groups.errors
    done(admin.alter_consumer_group_offsets(
        [ConsumerGroupTopicPartitions(f"group-{run}", [TopicPartition(name, 0, 3)])]))
    done(admin.delete_consumer_groups([f"group-{run}"]))


def offsets():
    name = topic("offsets")
    producer = Producer(connection.librdkafka)
    now = int(time.time() * 1000)
    for i in range(10):
        producer.produce(name, str(i), timestamp=now - 10_000 + i * 1000, headers={"n": str(i)})
    producer.flush(DEADLINE)
    reader = consumer("offsets")
    found = reader.offsets_for_times([TopicPartition(name, 0, now - 5_500)], timeout=DEADLINE)
    assert found[0].offset == 5, found
    assert reader.get_watermark_offsets(TopicPartition(name, 0), timeout=DEADLINE) == (0, 10)
    reader.assign([TopicPartition(name, 0, 8)])
    record = read(reader, 1)[0]
    assert (record.offset(), record.headers()) == (8, [("n", b"8")])
    reader.seek(TopicPartition(name, 0, 2))
    assert read(reader, 1)[0].offset() == 2
    reader.close()
    listed = admin.list_offsets({TopicPartition(name, 0): OffsetSpec.latest()})
    assert [f.result(DEADLINE).offset for f in listed.values()] == [10]
    done(admin.delete_records([TopicPartition(name, 0, 4)]))
    listed = admin.list_offsets({TopicPartition(name, 0): OffsetSpec.earliest()})
    assert [f.result(DEADLINE).offset for f in listed.values()] == [4]


def administration():
    name = topic("admin", **{"retention.ms": "600000"})
    resource = ConfigResource(ConfigResource.Type.TOPIC, name)
    config = done(admin.describe_configs([resource]))[resource]
    assert config["retention.ms"].value == "600000" and not config["retention.ms"].is_default
    resource.add_incremental_config(
        ConfigEntry("retention.ms", "700000", incremental_operation=AlterConfigOpType.SET))
    done(admin.incremental_alter_configs([resource]))
    config = done(admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, name)]))
    assert list(config.values())[0]["retention.ms"].value == "700000"
    done(admin.create_partitions([NewPartitions(name, 3)]))
    # Asked by its name, the client would ask again after the deletion, and so create it anew.
    assert len(admin.list_topics(timeout=DEADLINE).topics[name].partitions) == 3
    cluster = admin.describe_cluster().result(DEADLINE)
    assert cluster.controller and cluster.nodes
    try:
        topic("admin")
        raise AssertionError("a topic was created twice")
    except KafkaException as error:
        assert error.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS
    done(admin.delete_topics([name]))
    assert name not in admin.list_topics(timeout=DEADLINE).topics


for part in [codecs_and_acks, idempotent, transactions, group, offsets, administration]:
    start = time.monotonic()
    part()
    print(f"confluent-kafka: {part.__name__} ({time.monotonic() - start:.1f} s)", flush=True)
