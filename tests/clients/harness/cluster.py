"""Reads and administers a cluster through librdkafka, in the same way for Kafka and for Ottla."""

from contextlib import closing, suppress
from typing import NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    OffsetSpec,
)

from .processes import DEADLINE, until


class Record(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list | None
    timestamp_type: int
    timestamp: int


def results(futures):
    return [future.result(DEADLINE) for future in futures.values()]


def metadata(client):
    """librdkafka keeps a request at the broker that it chose, even if that one has died, so this asks again."""

    def ask():
        with suppress(KafkaException):
            return client.list_topics(timeout=5)

    return until("a broker answers", ask)


class Cluster:
    def __init__(self, addresses, login=None):
        self.addresses = ",".join(addresses)
        self.client_settings = {
            "bootstrap.servers": self.addresses,
            "log_level": 2,
            "reconnect.backoff.max.ms": 500,
            **(login or {}),
        }
        self.admin = AdminClient(self.client_settings)

    def topics(self):
        return metadata(self.admin).topics

    def partitions(self, topics):
        known = self.topics()
        return [(topic, number) for topic in topics if topic in known for number in sorted(known[topic].partitions)]

    def create(self, topic, partitions=1, settings=None, **placement):
        def created():
            request = NewTopic(topic, partitions, config=settings or {}, **placement)
            error = self.admin.create_topics([request])[topic].exception(DEADLINE)
            # With ZooKeeper, a deleted topic keeps its name for a moment after it has left the metadata.
            assert error is None or error.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS, error
            return error is None

        until(f"the name {topic} is free", created)
        until(f"{topic} has leaders", lambda: len(self.ends([topic])) == partitions)

    def delete(self, topic):
        results(self.admin.delete_topics([topic]))
        until(f"{topic} is deleted", lambda: topic not in self.topics())

    def settings(self, topic):
        [entries] = results(self.admin.describe_configs([ConfigResource("topic", topic)]))
        return {name: entry.value for name, entry in entries.items()}

    def alter(self, topic, name, value):
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        results(self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]))

    def trim(self, topic, offset):
        results(self.admin.delete_records([TopicPartition(topic, 0, offset)]))

    def starts(self, topics):
        return self._offsets(topics, OffsetSpec.earliest(), IsolationLevel.READ_UNCOMMITTED)

    def ends(self, topics, isolation=IsolationLevel.READ_UNCOMMITTED):
        return self._offsets(topics, OffsetSpec.latest(), isolation)

    def _offsets(self, topics, spec, isolation):
        """Returns an offset for each partition of those topics that exist."""
        offsets = {}

        def listed():
            request = {TopicPartition(*partition): spec for partition in self.partitions(topics)}
            futures = self.admin.list_offsets(request, isolation_level=isolation, request_timeout=10) if request else {}
            try:
                offsets.update({(it.topic, it.partition): future.result().offset for it, future in futures.items()})
            except KafkaException:
                return False
            return True

        until(f"the leaders of {topics} answer", listed)
        return offsets

    def await_markers(self, topics):
        """Kafka acknowledges the end of a transaction before it writes the markers."""
        until("no transaction is open", lambda: self.ends(topics, IsolationLevel.READ_COMMITTED) == self.ends(topics))

    def consumer(self, group):
        settings = {
            "group.id": group,
            "isolation.level": "read_committed",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "earliest",
            "check.crcs": True,
            "fetch.wait.max.ms": 50,
        }
        return closing(Consumer(self.client_settings | settings))

    def read(self, topics):
        """Returns the committed records of each partition."""
        logs = {partition: [] for partition in self.partitions(topics)}
        unfinished = set(logs)
        with self.consumer("judge") as consumer:
            consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in logs])
            while unfinished:
                it = consumer.poll(DEADLINE)
                assert it is not None, f"the reader does not reach the end of {unfinished}"
                partition = (it.topic(), it.partition())
                if it.error():
                    assert it.error().code() == KafkaError._PARTITION_EOF, f"{partition}: {it.error()}"
                    unfinished.discard(partition)
                else:
                    logs[partition].append(Record(it.offset(), it.key(), it.value(), it.headers(), *it.timestamp()))
        return logs

    def records(self, topic):
        return [record for log in self.read([topic]).values() for record in log]

    def commit(self, group, offsets):
        with self.consumer(group) as consumer:
            # Unlike a commit, this call waits until the coordinator has loaded.
            consumer.committed(offsets, DEADLINE)
            assert not any(it.error for it in consumer.commit(offsets=offsets, asynchronous=False))

    def group_offsets(self, group):
        # librdkafka's admin client can hang or abort when a coordinator has moved, so a consumer asks.
        partitions = [TopicPartition(*partition) for partition in self.partitions(self.topics())]
        with self.consumer(group) as consumer:
            return [it for it in consumer.committed(partitions, DEADLINE) if it.offset >= 0]

    def committed(self, group):
        return {(it.topic, it.partition): (it.offset, it.metadata or "") for it in self.group_offsets(group)}

    def groups(self):
        return {group.group_id for group in self.admin.list_consumer_groups().result(DEADLINE).valid}

    def await_empty(self, group):
        until(f"{group} is empty", lambda: not results(self.admin.describe_consumer_groups([group]))[0].members)
