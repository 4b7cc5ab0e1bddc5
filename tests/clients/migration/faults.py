"""Mirrors three Kafka brokers into three Ottla nodes while processes die and the source loses data.
Run: faults.py SUITE OTTLA JARS"""

import random
import re
import sys

from confluent_kafka import KafkaException, TopicPartition
from fixtures import COMPACTED, await_cleaned
from harness.cluster import metadata
from harness.judge import assert_copied, await_copied, latest_values
from harness.kafka import Kafka
from harness.ottla import Ottla
from harness.processes import until
from harness.steps import assert_equal, run_steps
from harness.writer import TransactionalWriter, Writer, repeating

SETTINGS = {"default.replication.factor": 3, "unclean.leader.election.interval.ms": 1000}
REPLICAS = {"load-two": 2, "load-three": 3}
PARTITIONS = 3


def plain_load(kafka):
    writer = Writer(kafka, {"compression.type": "lz4"})

    def write(turn):
        for topic in REPLICAS:
            writer.write(topic, range(30 * turn, 30 * turn + 30), PARTITIONS)

    return repeating(write, pause=0.2)


def transactional_load(kafka, name):
    writer, chance = TransactionalWriter(kafka, name), random.Random(name)

    def write(turn):
        nonlocal writer
        try:
            for topic in REPLICAS:
                writer.write(topic, range(9 * turn, 9 * turn + 9), PARTITIONS, name)
            writer.end(commit=chance.random() < 0.7)
        except KafkaException:
            # A new producer with the same id ends the transaction that a fault has interrupted.
            writer = TransactionalWriter(kafka, name)

    return repeating(write, pause=0.2)


def await_progress(mirror, kafka, ottla):
    """Waits until each partition of the copy has passed the source's current end."""
    ends = kafka.ends(REPLICAS)

    def passed():
        copied = ottla.ends(REPLICAS)
        return all(copied.get(partition, 0) > end for partition, end in ends.items())

    mirror.until("all partitions advance", passed)


def kills_lose_no_record(kafka, ottla):
    for topic, replicas in REPLICAS.items():
        kafka.create(topic, PARTITIONS, replication_factor=replicas)
    # These groups are spread over the coordinators.
    groups = [f"readers-{number}" for number in range(6)]
    flags = ["--from", kafka.url(), "--topics", "load-.*"]
    with plain_load(kafka), transactional_load(kafka, "first"), transactional_load(kafka, "second"):
        for broker, node in enumerate(ottla.nodes, 1):
            with ottla.mirror(*flags, "--session-timeout", "2s") as mirror:
                await_progress(mirror, kafka, ottla)
                for number, group in enumerate(groups):
                    kafka.commit(group, [TopicPartition("load-two", 0, broker + number, f"round {broker}")])
                expected = {group: kafka.committed(group) for group in groups}
                kafka.kill(broker)
                try:
                    await_progress(mirror, kafka, ottla)
                    with ottla.killed(node):
                        await_progress(mirror, kafka, ottla)
                    mirror.until("the groups are copied", lambda it=expected: {g: ottla.committed(g) for g in it} == it)
                finally:
                    kafka.start(broker)
                    kafka.await_in_sync()
                await_progress(mirror, kafka, ottla)
                ottla.run("mirror", "verify", *flags)
                mirror.kill()
    kafka.await_markers(REPLICAS)
    ottla.run("mirror", "promote", *flags)
    assert_copied(kafka, ottla, REPLICAS)
    ottla.run("mirror", "verify", *flags)
    assert_equal([len(ottla.topics()[topic].partitions[0].replicas) for topic in REPLICAS], [3, 3])


def a_throttled_copy_resumes_inside_its_backlog(kafka, ottla):
    kafka.create("backlog")
    flags = ["--from", kafka.url(), "--topics", "backlog"]
    Writer(kafka, {"batch.size": 50_000}).write("backlog", range(20_000), label="x" * 1000)
    with ottla.mirror(*flags, "--throttle", "200KiB", "--session-timeout", "1s") as mirror:
        mirror.until("it shows the remaining time", lambda: " left" in mirror.output())
        mirror.kill()
    assert 0 < ottla.ends(["backlog"])["backlog", 0] < 20_000
    ottla.run("mirror", *flags, "--once")
    assert_copied(kafka, ottla, ["backlog"])


def a_missed_tombstone_deletes_its_key(kafka, ottla):
    kafka.create("accounts", settings=COMPACTED | {"delete.retention.ms": "1000"})
    flags = ["--from", kafka.url(), "--topics", "accounts"]
    writer = Writer(kafka)
    writer.write("accounts", range(20))
    with ottla.mirror(*flags, "--session-timeout", "1s") as mirror:
        await_copied(mirror, kafka, ottla, ["accounts"])
        mirror.kill()
    # The last key is also the record at which a mirror resumes.
    for number in (0, 7, 19):
        writer.send("accounts", f"key-{number}", None)
    writer.write("accounts", [3, 20], label="new")
    await_cleaned(kafka, "accounts", keep_tombstones=False)
    expected = latest_values(kafka.records("accounts"))
    assert b"key-7" not in expected
    with ottla.mirror(*flags) as mirror:
        mirror.until("the copy has caught up", lambda: ottla.ends(["accounts"]) == kafka.ends(["accounts"]))
        assert_equal(latest_values(ottla.records("accounts")), expected)
    ottla.run("mirror", "verify", *flags)


def assert_damage_stops_topics(kafka, ottla, topics, damage, reason):
    """Damages two topics: the first under a running mirror, and the second while no mirror copies it."""
    watched, unwatched = topics
    healthy = f"beside-{watched}"
    kafka.create(healthy, replica_assignment=[[3]])
    flags = ["--from", kafka.url(), "--topics"]
    ottla.run("mirror", *flags, unwatched, "--once")
    with ottla.mirror(*flags, f"{watched}|{healthy}") as mirror:
        await_copied(mirror, kafka, ottla, topics)
        before = ottla.read(topics), ottla.ends(topics)
        damage()
        # The source grows past the copy, so its end offset does not reveal the damage.
        writer = Writer(kafka)
        for topic in [*topics, healthy]:
            writer.write(topic, range(100), label="new")
        mirror.until("the status has the reason", lambda: re.search(reason, ottla.status(watched).get("error") or ""))
        assert_equal(ottla.status(watched)["state"], "failing")
        await_copied(mirror, kafka, ottla, [healthy])
        assert re.search(f"{watched}.*({reason})", mirror.output())
    for topic in topics:
        for mode in ("--dry-run", "--once"):
            output = ottla.fail("mirror", *flags, topic, mode)
            assert re.search(f"{topic}.*({reason})", output), output
        ottla.fail("mirror", "promote", *flags, topic)
        ottla.run("mirror", "verify", *flags, topic, code=1)
    assert_equal((ottla.read(topics), ottla.ends(topics)), before)
    with ottla.mirror(*flags, f"{watched}|{healthy}") as mirror:
        mirror.until("it warns", lambda: re.search(reason, mirror.output()))
        ottla.run("topic", "delete", watched, "--yes")
        await_copied(mirror, kafka, ottla, [watched])


def a_recreated_topic_stops(kafka, ottla):
    topics = ["replaced-watched", "replaced-unwatched"]
    for topic in topics:
        kafka.create(topic)
        Writer(kafka).write(topic, range(20))

    def recreate():
        for topic in topics:
            kafka.delete(topic)
            kafka.create(topic)

    assert_damage_stops_topics(kafka, ottla, topics, recreate, "created")


def a_truncated_topic_stops(kafka, ottla):
    topics = ["unclean-watched", "unclean-unwatched"]
    for topic in topics:
        kafka.create(topic, settings={"unclean.leader.election.enable": "true"}, replica_assignment=[[1, 2]])
    writer = Writer(kafka)
    for topic in topics:
        writer.write(topic, range(20))
    kafka.kill(2)
    until("broker 2 is fenced", lambda: 2 not in metadata(kafka.admin).brokers)
    for topic in topics:
        writer.write(topic, range(20, 40))

    def elect_stale_replica():
        kafka.kill(1)
        kafka.start(2)
        until("broker 2 leads", lambda: all(kafka.topics()[topic].partitions[0].leader == 2 for topic in topics))
        until("the logs are truncated", lambda: list(kafka.ends(topics).values()) == [20, 20])
        kafka.start(1)
        kafka.await_in_sync()

    assert_damage_stops_topics(kafka, ottla, topics, elect_stale_replica, "truncated|lost records")


STEPS = [
    a_throttled_copy_resumes_inside_its_backlog,
    a_missed_tombstone_deletes_its_key,
    a_recreated_topic_stops,
    kills_lose_no_record,
    a_truncated_topic_stops,
]

if __name__ == "__main__":
    suite, binary, jars = sys.argv[1:]
    run_steps(suite, STEPS, Kafka(jars, SETTINGS, brokers=3), Ottla(binary, nodes=3))
