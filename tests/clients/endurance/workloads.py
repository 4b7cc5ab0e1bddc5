"""The workloads of the endurance test. `step` is called repeatedly in a thread of its own. `progress` grows with each step that
succeeds, and `verify` compares a cluster with what the clients were told."""

import json
import random
import time
from collections import Counter
from contextlib import suppress

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, ShareConsumer
from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from harness.judge import latest_values
from harness.processes import DEADLINE, until
from harness.steps import assert_equal
from harness.writer import TransactionalWriter, Writer
from httpx2 import TransportError

PARTITIONS = 3
SMALL_SEGMENTS = {"segment.bytes": "65536", "segment.ms": "20000"}
TIERED = SMALL_SEGMENTS | {"remote.storage.enable": "true", "local.retention.ms": "5000"}


class Ledger:
    """Transactions on a tiered topic. Each is visible as a whole and in order, or not at all."""

    RECORDS = 9

    def __init__(self, ottla):
        ottla.create("ledger", PARTITIONS, TIERED)
        self.ottla, self.writer, self.chance = ottla, TransactionalWriter(ottla, "ledger"), random.Random(1)
        self.committed, self.unknown, self.progress = set(), set(), 0

    def step(self, turn):
        commits = self.chance.random() < 0.7
        try:
            for part in range(self.RECORDS):
                self.writer.send("ledger", str(turn), str(part).ljust(100), part % PARTITIONS)
            self.writer.end(commits)
            self.committed.update([turn] if commits else [])
            self.progress += 1
        except KafkaException:
            self.unknown.update([turn] if commits else [])
            self.writer = TransactionalWriter(self.ottla, "ledger")

    def verify(self, cluster):
        logs = cluster.read(["ledger"])
        visible = {int(record.key) for log in logs.values() for record in log}
        assert_equal(visible - self.unknown, self.committed)
        for (_, partition), log in logs.items():
            expected = [(turn, part) for turn in sorted(visible) for part in range(partition, self.RECORDS, PARTITIONS)]
            assert_equal([(int(record.key), int(record.value)) for record in log], expected)
        return f"{len(self.committed)} committed transactions, and {len(self.unknown)} with an unknown outcome"


class Auditor:
    """A consumer group that follows the ledger. It must have seen exactly what a later reader finds."""

    def __init__(self, ottla):
        settings = {"group.id": "auditor", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
        self.consumer, self.seen, self.progress = Consumer(ottla.client_settings | settings), set(), 0
        self.consumer.subscribe(["ledger"])

    def step(self, _turn):
        records = (it for it in self.consumer.consume(1000, 0.1) if not it.error())
        self.seen.update((it.partition(), it.offset(), int(it.key())) for it in records)
        self.progress = len(self.seen)

    def verify(self, cluster):
        logs = cluster.read(["ledger"])
        expected = {(partition, it.offset, int(it.key)) for (_, partition), log in logs.items() for it in log}
        until("the group has caught up", lambda: self.step(0) or expected <= self.seen)
        assert_equal(self.seen - expected, set())
        return f"{len(expected)} records read by a group"


class Table:
    """Updates and deletions on a compacted topic. A reader ends with the latest value of each key."""

    KEYS, RECORDS = 200, 20

    def __init__(self, ottla):
        ottla.create("table", PARTITIONS, SMALL_SEGMENTS | {"cleanup.policy": "compact"})
        self.writer, self.chance, self.latest, self.progress = Writer(ottla), random.Random(2), {}, 0

    def step(self, turn):
        for key in self.chance.sample(range(self.KEYS), self.RECORDS):
            value = str(turn).ljust(100).encode() if self.chance.random() < 0.9 else None
            self.writer.send("table", str(key), value, key % PARTITIONS)
            self.latest[str(key).encode()] = value
        self.writer.flush()
        self.progress += 1

    def verify(self, cluster):
        records, written = cluster.records("table"), self.progress * self.RECORDS
        assert_equal(latest_values(records), {key: value for key, value in self.latest.items() if value})
        assert len(records) < written, "nothing was compacted"
        return f"{written} updates compacted to {len(records)}"


class Jobs:
    """A queue with scheduled jobs and a share consumer. No job is lost, early, or delivered after its acknowledgement."""

    RECORDS = 6

    def __init__(self, ottla):
        ottla.create("jobs", PARTITIONS, SMALL_SEGMENTS | {"retention.ms": "900000"})
        ottla.run("queue", "create", "workers", "--topic", "jobs", "--lock", "10s", "--deliveries-max", "25")
        self.ottla, self.writer, self.chance = ottla, Writer(ottla), random.Random(3)
        self.worker = ShareConsumer(ottla.client_settings | {"group.id": "workers", "share.acknowledgement.mode": "explicit"})
        self.worker.subscribe(["jobs"])
        self.due, self.deliveries, self.acknowledged, self.progress = [], Counter(), set(), 0

    def step(self, _turn):
        for _ in range(self.RECORDS):
            number = len(self.due)
            self.due.append(int((time.time() + self.chance.uniform(0, 20)) * 1000) if number % 2 else 0)
            self.writer.send("jobs", None, str(number), number % PARTITIONS, headers={"ottla-deliver-at": str(self.due[-1])})
        self.writer.flush()
        self.work()

    def work(self):
        accepted = []
        for job in self.worker.poll(0.1):
            assert not job.error(), job.error()
            number = int(job.value())
            assert time.time() * 1000 >= self.due[number], f"job {number} is early"
            assert number not in self.acknowledged, f"job {number} is delivered after its acknowledgement"
            self.deliveries[number] += 1
            is_retried = self.deliveries[number] == 1 and number % 5 == 0
            self.worker.acknowledge(job, AcknowledgeType.RELEASE if is_retried else AcknowledgeType.ACCEPT)
            accepted += [] if is_retried else [number]
        if not any(self.worker.commit_sync(DEADLINE).values()):
            self.acknowledged.update(accepted)
            self.progress = len(self.acknowledged)

    def verify(self, cluster):
        def is_drained():
            self.work()
            return cluster.json("queue", "describe", "workers")["counts"]["acknowledged_total"] >= len(self.due)

        until("all jobs are acknowledged", is_drained)
        counts = cluster.json("queue", "describe", "workers")["counts"]
        assert_equal({name: count for name, count in counts.items() if count}, {"acknowledged_total": len(self.due)})
        assert_equal([number for number in range(len(self.due)) if self.deliveries[number] < 1 + (number % 5 == 0)], [])
        return f"{len(self.due)} jobs in {self.deliveries.total()} deliveries"


class Events:
    """Avro records whose schema keeps gaining fields. Each can be decoded with the registry of the cluster that has it."""

    CONTEXT = SerializationContext("events", MessageField.VALUE)
    RECORDS_PER_VERSION = 200

    def __init__(self, ottla):
        ottla.create("events", 1, TIERED | {"confluent.value.schema.validation": "true"})
        self.registry, self.writer, self.serializers, self.progress = self.client(ottla), Writer(ottla), {}, 0

    @staticmethod
    def client(cluster):
        login = cluster.client_settings
        return SchemaRegistryClient({
            "url": ",".join(f"https://{node['http']}" for node in cluster.nodes),
            "basic.auth.user.info": f"{login['sasl.username']}:{login['sasl.password']}",
            "ssl.ca.location": login["ssl.ca.location"],
        })

    def event(self, number):
        return {f"field{field}": number for field in range(1 + number // self.RECORDS_PER_VERSION)}

    def step(self, _turn):
        event = self.event(self.progress)
        if len(event) not in self.serializers:
            fields = [{"name": name, "type": "long", "default": 0} for name in event]
            schema = json.dumps({"type": "record", "name": "Event", "fields": fields})
            self.serializers[len(event)] = AvroSerializer(self.registry, schema)
        # The next step repeats a registration that a fault has interrupted.
        with suppress(SchemaRegistryError, TransportError):
            self.writer.send("events", None, self.serializers[len(event)](event, self.CONTEXT))
            self.writer.flush()
            self.progress += 1

    def verify(self, cluster):
        registry = self.client(cluster)
        decode = AvroDeserializer(registry)
        events = [decode(record.value, self.CONTEXT) for record in cluster.records("events")]
        assert_equal(events, [self.event(number) for number in range(self.progress)])
        versions = len(registry.get_versions("events-value"))
        assert len(events[-1]) <= versions <= len(self.serializers), f"{versions} versions of {len(self.serializers)} schemas"
        return f"{len(events)} records with {versions} schemas"
