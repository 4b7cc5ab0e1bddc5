"""Moves Java applications from Kafka to Ottla. Run: applications.py SUITE OTTLA JARS

Each one processes a part of its input on Kafka and the rest on Ottla. The input is trimmed and transactional, so a
copy that renumbered the records would cause a gap or a duplicate.
"""

import sys

from harness.judge import assert_copied
from harness.kafka import Kafka
from harness.ottla import Ottla
from harness.processes import WORK, Process
from harness.programs import Programs
from harness.steps import assert_equal, assert_mentions, run_steps
from harness.writer import TransactionalWriter, Writer

# Flink's sink asks for a transaction timeout of one hour.
SETTINGS = {"transaction.max.timeout.ms": 3_600_000}
PARTITIONS = 2


def create_input(kafka, topic):
    kafka.create(topic, PARTITIONS)
    Writer(kafka).write(topic, range(33), label="trimmed")
    kafka.trim(topic, 33)


def feed(cluster, topic, first, end, aborts=True):
    writer = TransactionalWriter(cluster, f"feeder-{topic}")
    for start in range(first, end, 50):
        writer.write(topic, range(start, start + 50), PARTITIONS)
        writer.end()
        if aborts:
            writer.write(topic, range(6), PARTITIONS, "aborted")
            writer.end(commit=False)
    cluster.await_markers([topic])


def values(count):
    return sorted(f"value-{number}" for number in range(count))


def await_output(application, cluster, topic, expected):
    application.until(f"{topic} has {len(expected)} records", lambda: len(cluster.records(topic)) >= len(expected))
    assert_output(cluster, topic, expected)


def assert_output(cluster, topic, expected):
    assert_equal(sorted(record.value.decode() for record in cluster.records(topic)), expected)


def consumer_groups_resume(kafka, ottla, programs):
    def read(cluster, protocol, count):
        return programs.lines("GroupReader", cluster.addresses, f"{protocol}-readers", "events", count, protocol)

    flags = ["--from", kafka.url(), "--topics", "events"]
    create_input(kafka, "events")
    feed(kafka, "events", 0, 200)
    with ottla.mirror(*flags):
        seen = {protocol: read(kafka, protocol, 137) for protocol in ("classic", "consumer")}
        ottla.run("mirror", "promote", *flags)
    feed(ottla, "events", 200, 300)
    for protocol, before in seen.items():
        assert_equal(sorted(before + read(ottla, protocol, 300 - 137)), values(300))


def members_of_newer_protocols_block_promotion(kafka, ottla, programs):
    flags = ["--from", kafka.url(), "--topics", "busy"]
    kafka.create("busy")
    writer = Writer(kafka)
    ottla.run("mirror", *flags, "--once")
    with (
        Process(programs.command("GroupReader", kafka.addresses, "busy-readers", "busy", 10**6, "consumer")) as reader,
        Process(programs.command("ShareReader", kafka.addresses, "busy-workers", "busy", 10**6)) as worker,
    ):
        for member in (reader, worker):
            member.until("it has a record", lambda it=member: writer.write("busy", [0]) or "value-0" in it.output())
        assert_mentions(ottla.run("mirror", "promote", *flags, code=5), "busy-readers", "busy-workers")


def streams_resumes_with_its_state(kafka, ottla, programs):
    def counter(cluster, state):
        return Process(programs.command("DigitCounter", cluster.addresses, WORK / state))

    def counts(total):
        return sorted(f"{digit}:{count + 1}" for digit in range(10) for count in range(total // 10))

    flags = ["--from", kafka.url(), "--topics", "counter-.*"]
    create_input(kafka, "counter-input")
    kafka.create("counter-output", PARTITIONS)
    with ottla.mirror(*flags):
        with counter(kafka, "state") as application:
            for end in (50, 100):
                feed(kafka, "counter-input", end - 50, end)
                await_output(application, kafka, "counter-output", counts(end))
            application.until("it has purged", lambda: any(kafka.starts(["counter-digits-repartition"]).values()))
        feed(kafka, "counter-input", 100, 200)
        kafka.await_empty("counter")
        ottla.run("mirror", "promote", *flags)
    assert_copied(kafka, ottla, ["counter-input", "counter-output", "counter-counts-changelog"])
    ottla.run("mirror", "verify", *flags)
    # The first run keeps its local stores with their changelog offsets. The second restores them from the copy.
    for state, end in (("state", 300), ("empty-state", 400)):
        feed(ottla, "counter-input", end - 100, end)
        with counter(ottla, state) as application:
            await_output(application, ottla, "counter-output", counts(end))
    assert_output(ottla, "counter-output", counts(400))


def flink_resumes_from_its_checkpoint(kafka, ottla, programs):
    def checkpoint():
        files = (WORK / "flink/checkpoints").glob("*/chk-*/_metadata")
        return max((int(file.parent.name.removeprefix("chk-")) for file in files), default=0)

    def copy(cluster, total):
        with Process(programs.command("FlinkCopier", WORK / "flink", cluster.addresses, jars="frameworks")) as job:
            await_output(job, cluster, "output", values(total))
            # A later checkpoint holds no transaction. Only the cluster that began one could commit it.
            last = job.until("a checkpoint exists", checkpoint)
            job.until("an idle checkpoint is complete", lambda: checkpoint() > last + 1)
            job.kill()
        assert_output(cluster, "output", values(total))

    # The job reads uncommitted records, and ignores its group's offsets.
    flags = ["--from", kafka.url(), "--topics", "input|output"]
    create_input(kafka, "input")
    kafka.create("output", PARTITIONS)
    feed(kafka, "input", 0, 100, aborts=False)
    with ottla.mirror(*flags):
        copy(kafka, 100)
        feed(kafka, "input", 100, 200, aborts=False)
        ottla.run("mirror", "promote", *flags)
    feed(ottla, "input", 200, 300, aborts=False)
    copy(ottla, 300)


def flink_resumes_from_its_savepoint(kafka, ottla, programs):
    def job(cluster, *options):
        return Process(programs.command("-Dprefix=saved-", *options, "FlinkCopier", state, cluster.addresses, jars="frameworks"))

    state, flags = WORK / "saved", ["--from", kafka.url(), "--topics", "saved-.*"]
    create_input(kafka, "saved-input")
    kafka.create("saved-output", PARTITIONS)
    feed(kafka, "saved-input", 0, 100, aborts=False)
    with ottla.mirror(*flags):
        with job(kafka, f"-Dsavepoints={state.as_uri()}") as first:
            first.until("its transactions have all records", lambda: sum(kafka.ends(["saved-output"]).values()) >= 100)
            first.child.stdin.close()
            assert_equal(first.wait(), 0)
        feed(kafka, "saved-input", 100, 200, aborts=False)
        assert_output(kafka, "saved-output", values(100))
        ottla.run("mirror", "promote", *flags)
    next(state.glob("savepoint-*")).rename(state / "checkpoints/chk-1")
    # The sink's state holds a transaction of Kafka, which Flink would try to commit again in Ottla.
    with job(ottla, "-DnewSink=true") as second:
        await_output(second, ottla, "saved-output", values(200))


def a_drained_share_group_resumes_as_a_queue(kafka, ottla, programs):
    flags = ["--from", kafka.url(), "--topics", "jobs"]
    settings = ["share.auto.offset.reset=earliest", "share.isolation.level=read_committed", "share.record.lock.duration.ms=45000"]
    create_input(kafka, "jobs")
    programs.configs(kafka, "--group", "workers", "--alter", "--add-config", ",".join(settings))
    feed(kafka, "jobs", 0, 100)
    with ottla.mirror(*flags):
        before = programs.lines("ShareReader", kafka.addresses, "workers", "jobs", 100)
        ottla.run("mirror", "promote", *flags)
    assert_mentions(ottla.run("queue", "describe", "workers"), "jobs")
    feed(ottla, "jobs", 100, 200)
    assert_equal(sorted(before + programs.lines("ShareReader", ottla.addresses, "workers", "jobs", 100)), values(200))
    assert_mentions(programs.configs(ottla, "--group", "workers", "--describe", "--all"), *settings)


def a_share_group_with_a_backlog_resumes_at_its_start_offset(kafka, ottla, programs):
    """The start offset that Kafka reports can precede the last acknowledged records, which are then delivered again."""
    flags = ["--from", kafka.url(), "--topics", "mails"]
    kafka.create("mails")
    programs.configs(kafka, "--group", "senders", "--alter", "--add-config", "share.auto.offset.reset=earliest")
    writer = Writer(kafka)
    for first in (0, 100):
        writer.write("mails", range(first, first + 100))
        programs.lines("ShareReader", kafka.addresses, "senders", "mails", 100)
    writer.write("mails", range(200, 250))
    tool = ["org.apache.kafka.tools.consumer.group.ShareGroupCommand", "--bootstrap-server", kafka.addresses]
    start = int(programs.lines(*tool, "--describe", "--group", "senders")[-1].split()[3])
    assert 0 < start <= 200, start
    ottla.run("mirror", *flags, "--once")
    if start < 200:
        assert_mentions(ottla.run("mirror", "promote", *flags, code=5), "senders", "--accept-loss offsets", str(200 - start))
    ottla.run("mirror", "promote", *flags, "--accept-loss", "offsets")
    delivered = programs.lines("ShareReader", ottla.addresses, "senders", "mails", 250 - start)
    assert_equal(delivered, [f"value-{number}" for number in range(start, 250)])


STEPS = [
    consumer_groups_resume,
    streams_resumes_with_its_state,
    flink_resumes_from_its_checkpoint,
    flink_resumes_from_its_savepoint,
    a_drained_share_group_resumes_as_a_queue,
    a_share_group_with_a_backlog_resumes_at_its_start_offset,
    members_of_newer_protocols_block_promotion,
]

if __name__ == "__main__":
    suite, binary, jars = sys.argv[1:]
    run_steps(suite, STEPS, Kafka(jars, SETTINGS), Ottla(binary), Programs(jars))
