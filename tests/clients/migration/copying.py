"""Copies, verifies and promotes the topics of one Kafka broker. Run: copying.py SUITE OTTLA JARS"""

import json
import sys
from functools import cache

import fixtures
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions
from harness.cluster import results
from harness.judge import assert_copied, assert_same_records, await_copied
from harness.kafka import Kafka
from harness.ottla import Ottla
from harness.processes import WORK, until
from harness.steps import assert_equal, assert_mentions, run_steps
from harness.writer import TransactionalWriter, Writer, repeating


@cache
def copy_fixtures(kafka, ottla):
    topics = fixtures.seed(kafka)
    ottla.run("mirror", "--from", kafka.url(), "--once")
    return topics


def dry_run_changes_nothing(kafka, ottla):
    topics = fixtures.seed(kafka)

    def state():
        return [(set(it.topics()), it.ends(topics), it.groups()) for it in (kafka, ottla)]

    before = state()
    plan = ottla.run("mirror", "--from", kafka.url(), "--dry-run")
    assert_mentions("\n".join(line for line in plan.splitlines() if line.startswith("+")), *topics)
    assert_equal(state(), before)


def records_keep_their_offsets(kafka, ottla):
    topics = copy_fixtures(kafka, ottla)
    assert_equal(sorted(ottla.topics()), topics)
    assert_copied(kafka, ottla, topics)
    assert_equal(ottla.starts(topics), kafka.starts(topics))


def a_second_run_accepts_the_copies(kafka, ottla):
    topics = copy_fixtures(kafka, ottla)
    ottla.run("mirror", "--from", kafka.url(), "--once")
    ottla.run("mirror", "verify", "--from", kafka.url())
    assert_copied(kafka, ottla, topics)


def settings_include_broker_defaults(kafka, ottla):
    copy_fixtures(kafka, ottla)
    for topic, own in {
        "empty": {},
        "append-time": {"message.timestamp.type": "LogAppendTime"},
        "recompressed": {"compression.type": "snappy", "retention.bytes": "123456789"},
        "compacted-lz4": {"cleanup.policy": "compact"},
    }.items():
        expected, actual = fixtures.INHERITED_SETTINGS | own, ottla.settings(topic)
        assert_equal({name: actual[name] for name in expected}, expected)


def groups_keep_offsets_and_metadata(kafka, ottla):
    copy_fixtures(kafka, ottla)
    for group, offsets in fixtures.GROUPS.items():
        assert_equal(ottla.committed(group), {(it.topic, it.partition): (it.offset, it.metadata or "") for it in offsets})
        # A consumer would take one of Kafka's leader epochs for a sign of truncation.
        assert_equal({it.leader_epoch for it in ottla.group_offsets(group)}, {None})


def schemas_keep_their_ids(kafka, ottla):
    copy_fixtures(kafka, ottla)
    for version, (schema_id, schema) in enumerate(fixtures.SCHEMAS.items(), 1):
        assert_equal(json.loads(ottla.get(f"/schemas/ids/{schema_id}")["schema"]), schema)
        assert_equal(ottla.get(f"/subjects/orders-value/versions/{version}")["id"], schema_id)
    assert_equal(ottla.get("/config/orders-value")["compatibilityLevel"], "BACKWARD_TRANSITIVE")


def a_promoted_registry_continues_the_ids(kafka, ottla):
    copy_fixtures(kafka, ottla)
    schema = WORK / "name.avsc"
    schema.write_text('"string"')
    ottla.fail("schema", "register", "names-value", schema)
    ottla.run("mirror", "promote", "--from", kafka.url(), "--topics", "_schemas|orders")
    ottla.run("schema", "register", "names-value", schema)
    assert ottla.get("/subjects/names-value/versions/1")["id"] > max(fixtures.SCHEMAS)


def a_killed_mirror_resumes(kafka, ottla):
    kafka.create("killed", 2)
    flags = ["--from", kafka.url(), "--topics", "killed", "--session-timeout", "1s"]
    writer = TransactionalWriter(kafka, "killed")

    def write(turn):
        writer.write("killed", range(20 * turn, 20 * turn + 20), 2)
        writer.end(commit=turn % 3 != 1)

    def copied():
        return sum(ottla.ends(["killed"]).values())

    with repeating(write):
        for _ in range(2):
            before = copied()
            with ottla.mirror(*flags) as mirror:
                mirror.until("the copy grows", lambda before=before: copied() > before)
                mirror.kill()
    kafka.await_markers(["killed"])
    with ottla.mirror(*flags) as mirror:
        await_copied(mirror, kafka, ottla, ["killed"])


def a_running_mirror_follows_changes(kafka, ottla):
    kafka.create("live-old")
    Writer(kafka).write("live-old", range(20))
    with ottla.mirror("--from", kafka.url(), "--topics", "live-.*", "--follow-trims", "--throttle", "10MiB") as mirror:
        await_copied(mirror, kafka, ottla, ["live-old"])
        results(kafka.admin.create_partitions([NewPartitions("live-old", 2)]))
        kafka.create("live-new")
        kafka.alter("live-old", "retention.bytes", "987654321")
        kafka.trim("live-old", 7)
        writer = Writer(kafka)
        writer.write("live-old", range(20, 40), 2)
        writer.write("live-new", range(20))
        kafka.commit("live", [TopicPartition("live-new", 0, 12)])
        mirror.until("the trim is copied", lambda: ottla.starts(["live-old"])["live-old", 0] == 7)
        mirror.until("the setting is copied", lambda: ottla.settings("live-old")["retention.bytes"] == "987654321")
        mirror.until("the group is copied", lambda: ottla.committed("live") == kafka.committed("live"))
        await_copied(mirror, kafka, ottla, ["live-old", "live-new"])


def an_open_transaction_holds_back_the_copy(kafka, ottla):
    kafka.create("payments")
    flags = ["--from", kafka.url(), "--topics", "payments"]
    plain, pending = Writer(kafka), TransactionalWriter(kafka, "checkout")
    plain.write("payments", range(10))
    pending.write("payments", range(10, 20))
    plain.write("payments", range(20, 30))
    with ottla.mirror(*flags) as mirror:
        mirror.until("the stable records are copied", lambda: any(ottla.ends(["payments"]).values()))
        assert_mentions(ottla.run("mirror", "promote", *flags, code=5), "payments", "transaction")
        assert_equal(ottla.ends(["payments"]), {("payments", 0): 10})
        assert_same_records(kafka, ottla, ["payments"])
        pending.end()
        kafka.await_markers(["payments"])
        ottla.run("mirror", "promote", *flags)
        assert_copied(kafka, ottla, ["payments"])
        assert_equal(mirror.wait(), 0)


def only_idle_topics_are_promoted(kafka, ottla):
    topics = ["shop-idle", "shop-read", "shop-written"]
    for topic in topics:
        kafka.create(topic)
    writer = Writer(kafka)
    ottla.run("mirror", "--from", kafka.url(), "--topics", "shop-.*", "--once")
    for topic in topics:
        writer.write(topic, range(10))
    promote = ["mirror", "promote", "--from", kafka.url(), "--topics"]
    with kafka.consumer("shipping") as consumer, repeating(lambda turn: writer.write("shop-written", [turn])):
        # The group has no committed offset yet, so only its assignment connects it with the topic.
        consumer.subscribe(["shop-read"])
        until("the consumer has joined", lambda: consumer.poll(1) is not None)
        assert_mentions(ottla.run(*promote, "shop-.*", code=5), "shipping", "shop-written")
        assert ottla.status("shop-idle")["state"] != "promoted"
        ottla.run(*promote, "shop-idle")
        assert_equal([topic for topic in topics if ottla.status(topic)["state"] == "promoted"], ["shop-idle"])
        consumer.commit(offsets=[TopicPartition("shop-read", 0, 4)], asynchronous=False)
    kafka.await_empty("shipping")
    ottla.run(*promote, "shop-.*")
    assert_copied(kafka, ottla, topics)
    assert_equal(ottla.committed("shipping"), {("shop-read", 0): (4, "")})
    Writer(ottla).write("shop-idle", [10])
    assert_equal(ottla.records("shop-idle")[-1][:3], (10, b"key-10", b"value-10"))


def verify_finds_each_kind_of_difference(kafka, ottla):
    original = {"key": "k", "value": "v", "headers": [("h", b"1")], "timestamp": 1_600_000_000_000}
    changes = {"key": None, "value": "w", "headers": [("h", b"2")], "timestamp": 1_600_000_000_001}
    for field in changes:
        kafka.create(f"differs-{field}")
    flags = ["--from", kafka.url(), "--topics"]
    ottla.run("mirror", *flags, "differs-.*", "--once")
    source, target = Writer(kafka), Writer(ottla)
    for field in changes:
        source.send(f"differs-{field}", **original)
    source.flush()
    assert_mentions(ottla.run("mirror", "verify", *flags, "differs-key", code=1), "differs-key")
    for field, changed in changes.items():
        target.send(f"differs-{field}", **original | {field: changed})
    target.flush()
    for field in changes:
        assert_mentions(ottla.run("mirror", "verify", *flags, f"differs-{field}", code=1), f"differs-{field}")


def a_recreated_topic_is_refused(kafka, ottla):
    once = ["mirror", "--from", kafka.url(), "--topics", "replaced", "--once"]
    kafka.create("replaced")
    Writer(kafka).write("replaced", range(10))
    ottla.run(*once)
    before = kafka.records("replaced")
    kafka.delete("replaced")
    kafka.create("replaced")
    Writer(kafka).write("replaced", range(20), label="new")
    assert_mentions(ottla.fail(*once), "replaced", "created")
    assert_equal(ottla.records("replaced"), before)


def a_promotion_can_be_taken_back(kafka, ottla):
    kafka.create("returned")
    flags, writer = ["--from", kafka.url(), "--topics", "returned"], Writer(kafka)
    writer.write("returned", range(10))
    kafka.commit("replay", [TopicPartition("returned", 0, 8)])
    ottla.run("mirror", *flags, "--once")
    ottla.run("mirror", "promote", *flags)
    writer.write("returned", range(10, 20))
    kafka.commit("replay", [TopicPartition("returned", 0, 3)])
    ottla.run("mirror", "verify", *flags, code=1)
    ottla.run("mirror", *flags, "--once", "--adopt", "returned")
    assert_mentions(ottla.run("mirror", "promote", *flags, code=5), "replay", "--later-offsets")
    ottla.run("mirror", "promote", *flags, "--later-offsets", "rewind")
    assert_copied(kafka, ottla, ["returned"])
    assert_equal(ottla.committed("replay"), kafka.committed("replay"))


def old_message_formats_are_refused(kafka, ottla):
    kafka.create("legacy", settings={"message.format.version": "0.10.2"})
    Writer(kafka, {"enable.idempotence": False}).write("legacy", range(10))
    for mode in ("--dry-run", "--once"):
        assert_mentions(ottla.fail("mirror", "--from", kafka.url(), "--topics", "legacy", mode), "legacy", "format")


STEPS = [
    dry_run_changes_nothing,
    records_keep_their_offsets,
    a_second_run_accepts_the_copies,
    settings_include_broker_defaults,
    groups_keep_offsets_and_metadata,
    schemas_keep_their_ids,
    a_killed_mirror_resumes,
    a_running_mirror_follows_changes,
    an_open_transaction_holds_back_the_copy,
    only_idle_topics_are_promoted,
    verify_finds_each_kind_of_difference,
    a_recreated_topic_is_refused,
    a_promotion_can_be_taken_back,
    a_promoted_registry_continues_the_ids,
]

if __name__ == "__main__":
    suite, binary, jars = sys.argv[1:]
    broker = Kafka(jars, fixtures.BROKER_DEFAULTS)
    # Kafka 4 cannot write the old formats.
    run_steps(suite, [*STEPS, old_message_formats_are_refused] if broker.has_zookeeper else STEPS, broker, Ottla(binary))
