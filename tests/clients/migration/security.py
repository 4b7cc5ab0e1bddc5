"""Mirrors a secured Kafka broker into a secured Ottla. Run: security.py SUITE OTTLA JARS"""

import re
import sys
import tempfile
import time

import logins
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AclBinding, AclBindingFilter
from harness.certificates import convert, create_stores, file
from harness.cluster import results
from harness.judge import assert_copied, await_copied
from harness.ottla import Ottla
from harness.processes import DEADLINE, WORK, properties, until
from harness.programs import Programs
from harness.steps import assert_equal, assert_mentions, run_steps
from harness.tokens import TOKEN_HEADER, TokenEndpoint
from harness.writer import Writer


def assert_no_secret(output):
    keys = [file(f"{name}.key").read_text().splitlines()[2] for name in ("mirror", "stranger")]
    for secret in (logins.SECRET_MARK, TOKEN_HEADER, *keys):
        assert secret not in output, f"the output has a secret:\n{output}"


class AuditedOttla(Ottla):
    """Searches the output of every command for secrets."""

    def attempt(self, *words):
        code, output = super().attempt(*words)
        assert_no_secret(output)
        return code, output


def source(kafka, login, topics=".*"):
    listener, settings = login
    return ["--from", kafka.url(listener), "--from-config", properties(settings), "--topics", topics]


def acl(user, operation, kind, name, pattern="literal", permission="allow", host="*"):
    return AclBinding(kind, name, pattern, f"User:{user}", host, operation, permission)


def acls(cluster):
    return set(cluster.admin.describe_acls(AclBindingFilter("any", None, "any", None, None, "any", "any")).result(DEADLINE))


def add_acls(kafka, *bindings):
    results(kafka.admin.create_acls(list(bindings)))
    until("the broker has the ACLs", lambda: set(bindings) <= acls(kafka))


def assert_each_copies(kafka, ottla, topic, candidates):
    kafka.create(topic)
    writer = Writer(kafka)
    for number, login in enumerate(candidates):
        writer.write(topic, [number])
        ottla.run("mirror", *source(kafka, login, topic), "--once")
        assert_equal(ottla.ends([topic]), {(topic, 0): number + 1})
    assert_copied(kafka, ottla, [topic])


def tls_works(kafka, ottla, _):
    assert_each_copies(kafka, ottla, "tls", logins.with_tls())


def client_certificates_work(kafka, ottla, _):
    assert_each_copies(kafka, ottla, "certificates", logins.with_certificates())


def passwords_work(kafka, ottla, _):
    assert_each_copies(kafka, ottla, "passwords", logins.with_passwords())


def client_credentials_work(kafka, ottla, _):
    assert_each_copies(kafka, ottla, "tokens", logins.with_tokens(TokenEndpoint()))


def a_mirror_outlives_its_token(kafka, ottla, _):
    kafka.create("renewed")
    writer, endpoint = Writer(kafka), TokenEndpoint(lifetime=2 * logins.SESSION_SECONDS)
    with ottla.mirror(*source(kafka, next(logins.with_tokens(endpoint)), "renewed")) as mirror:
        writer.write("renewed", range(10))
        await_copied(mirror, kafka, ottla, ["renewed"])
        expiry = time.time() + endpoint.lifetime
        mirror.until("the token has expired", lambda: time.time() > expiry + 1)
        writer.write("renewed", range(10, 20))
        await_copied(mirror, kafka, ottla, ["renewed"])
    assert_no_secret(mirror.output())


def key_stores_work_or_name_a_conversion(kafka, ottla, _):
    create_stores()
    kafka.create("stores")
    for listener, settings in logins.with_stores():
        code, output = ottla.attempt("mirror", *source(kafka, (listener, settings), "stores"), "--once")
        if code != 0:
            hint = re.search(r"run `(.+)`, then set ([\w.]+)=([\w.-]+)", output)
            assert hint, output
            directory = tempfile.mkdtemp(dir=WORK)
            convert(hint[1], directory)
            ottla.run("mirror", *source(kafka, (listener, settings | {hint[2]: f"{directory}/{hint[3]}"}), "stores"), "--once")


def wrong_secrets_are_reported(kafka, ottla, _):
    for login in logins.with_passwords(logins.WRONG):
        assert_mentions(ottla.fail("mirror", *source(kafka, login), "--dry-run"), "authentication")
    for login in logins.with_tokens(TokenEndpoint(), logins.WRONG):
        assert_mentions(ottla.fail("mirror", *source(kafka, login), "--dry-run"), "token", "invalid_client")
    flags = source(kafka, next(logins.with_passwords(logins.WRONG)))
    for command in ([], ["verify"]):
        assert_mentions(ottla.fail("--format", "json", "mirror", *command, *flags), "authentication")


def wrong_settings_are_explained(kafka, ottla, _):
    unexplained = []
    for login, word in logins.mistaken():
        output = ottla.fail("--timeout", "5s", "mirror", *source(kafka, login), "--dry-run")
        if word.lower() not in output.lower():
            unexplained.append((word, output))
    assert_equal(unexplained, [])


def a_dry_run_names_missing_permissions(kafka, ottla, _):
    for topic, operation in (("partial-a", "describe_configs"), ("partial-b", "read")):
        kafka.create(topic)
        Writer(kafka).write(topic, range(5))
        add_acls(kafka, acl("limited", "describe", "topic", topic), acl("limited", operation, "topic", topic))
    flags = source(kafka, logins.of_user("limited"), "partial-.*")
    report = ottla.fail("mirror", *flags, "--dry-run", "--include", "acls,quotas")
    for words in (("Read", "partial-a"), ("DescribeConfigs", "partial-b"), ("Describe ", "cluster"), ("DescribeConfigs", "cluster")):
        assert any(all(word in line for word in words) for line in report.splitlines()), f"no line has {words}:\n{report}"


def a_dry_run_names_hidden_groups(kafka, ottla, _):
    """With Describe on the cluster, Kafka lists a group whose offsets it withholds."""
    kafka.create("shared")
    kafka.commit("private", [TopicPartition("shared", 0, 0)])
    on_topic = [acl("groupless", operation, "topic", "shared") for operation in ("read", "describe_configs")]
    add_acls(kafka, acl("groupless", "describe", "broker", "kafka-cluster"), *on_topic)
    flags = source(kafka, logins.of_user("groupless"), "shared")
    assert_mentions(ottla.fail("mirror", *flags, "--dry-run"), "Describe", "private", "--exclude-groups")
    ottla.run("mirror", *source(kafka, logins.of_user("mirror"), "shared"), "--once")
    assert_mentions(ottla.fail("mirror", "verify", *flags), "private")
    assert_mentions(ottla.fail("mirror", "promote", *flags), "private", "--exclude-groups")


def a_weaker_user_does_not_take_hidden_for_deleted(kafka, ottla, _):
    for topic in ("tenant-open", "tenant-closed"):
        kafka.create(topic)
        Writer(kafka).write(topic, range(5))
    for group in ("seen", "unseen"):
        kafka.commit(group, [TopicPartition("tenant-open", 0, 3)])
    on_topic = [acl("tenant", operation, "topic", "tenant-open") for operation in ("read", "describe_configs")]
    add_acls(kafka, acl("tenant", "describe", "group", "seen"), *on_topic)
    full, weak = logins.of_user("mirror"), logins.of_user("tenant")
    ottla.run("mirror", *source(kafka, full, "tenant-.*"), "--once")

    promote = ["mirror", "promote", *source(kafka, weak, "tenant-open"), "--later-offsets", "rewind"]
    assert_mentions(ottla.fail(*promote), "unseen", "may not describe")
    assert_mentions(ottla.fail(*promote, "--accept-loss", "offsets"), "ACLs of Kafka cannot be compared", "--accept-loss acls")
    ottla.run(*promote, "--accept-loss", "offsets,acls")
    assert_equal(ottla.committed("unseen"), {("tenant-open", 0): (3, "")})

    ottla.run("mirror", "promote", *source(kafka, full, "tenant-closed"))
    for command in ("verify", "promote"):
        assert_mentions(ottla.fail("mirror", command, *source(kafka, weak, "tenant-.*")), "tenant-closed", "may not describe")
    verify = ["mirror", "verify", *source(kafka, weak, "tenant-open")]
    assert_mentions(ottla.fail(*verify), "ACLs of Kafka cannot be compared")
    ottla.run(*verify, "--accept-loss", "acls")
    without_topics = source(kafka, weak)[:-2]
    assert_mentions(ottla.fail("mirror", "verify", *without_topics, "--accept-loss", "records"), "Describe on the cluster")

    results(kafka.admin.delete_topics(["tenant-closed"]))
    until("the topic is deleted", lambda: "tenant-closed" not in kafka.topics())
    ottla.run("mirror", "verify", *source(kafka, full, "tenant-.*"))


def the_documented_permissions_suffice(kafka, ottla, programs):
    kafka.create("ledger")
    writer = Writer(kafka)
    writer.write("ledger", range(10))
    kafka.commit("auditors", [TopicPartition("ledger", 0, 6)])
    programs.configs(kafka, "--group", "clerks", "--alter", "--add-config", "share.auto.offset.reset=earliest")
    programs.lines("ShareReader", kafka.addresses, "clerks", "ledger", 10)
    add_acls(
        kafka,
        *(acl("exact", operation, "topic", "ledger") for operation in ("describe", "read", "describe_configs")),
        acl("exact", "describe", "group", "*"),
        acl("exact", "describe_configs", "group", "clerks"),
        acl("exact", "describe", "broker", "kafka-cluster"),
    )
    flags = source(kafka, logins.of_user("exact"), "ledger")
    ottla.run("mirror", *flags, "--dry-run", "--include", "acls")
    ottla.run("mirror", *flags, "--once")
    writer.write("ledger", range(10, 20))
    # The flag is for the jobs that repeat. It would also turn hidden offsets into a warning.
    output = ottla.run("mirror", "promote", *flags, "--accept-loss", "offsets")
    assert "may not describe" not in output, output
    ottla.run("mirror", "verify", *flags)
    assert_copied(kafka, ottla, ["ledger"])
    assert_equal(ottla.committed("auditors"), {("ledger", 0): (6, "")})
    assert_mentions(ottla.run("queue", "describe", "clerks"), "ledger")


def acls_and_quotas_are_copied(kafka, ottla, programs):
    kafka.create("guarded")
    add_acls(
        kafka,
        *(acl("exact", operation, "topic", "guarded") for operation in ("describe", "read", "describe_configs")),
        *(acl("exact", operation, "broker", "kafka-cluster") for operation in ("describe", "describe_configs")),
        acl("exact", "describe", "group", "*"),
        acl("alice", "read", "topic", "orders-", pattern="prefixed"),
        acl("alice", "read", "topic", "orders-private", permission="deny"),
        acl("alice", "write", "transactional_id", "checkout"),
        acl("bob", "all", "group", "billing", host="127.0.0.1"),
        acl("*", "describe", "topic", "public"),
    )
    for entity, limit in (
        (["--user", "alice", "--client", "loader"], "producer_byte_rate=1234567"),
        (["--user-defaults"], "consumer_byte_rate=76543210"),
        (["--ip-defaults"], "connection_creation_rate=4321"),
    ):
        programs.configs(kafka, *entity, "--alter", "--add-config", limit)
    flags = source(kafka, logins.of_user("exact"), "guarded")
    before = acls(ottla)
    ottla.run("mirror", *flags, "--once")
    ottla.run("mirror", *flags, "--dry-run", "--include", "acls,quotas")
    assert_equal((acls(ottla), ottla.json("quota", "list")), (before, []))
    ottla.run("mirror", *flags, "--once", "--include", "acls,quotas")
    assert_equal(acls(ottla), before | acls(kafka))
    quotas = [{name: value for name, value in quota.items() if value is not None} for quota in ottla.json("quota", "list")]
    expected = [
        {"ip": "*", "connection_creation_rate": 4321},
        {"user": "*", "fetch_bytes_per_second": 76543210},
        {"user": "alice", "client_id": "loader", "produce_bytes_per_second": 1234567},
    ]
    assert_equal(quotas, expected)


def revoking_write_in_kafka_keeps_it_in_ottla(kafka, ottla, _):
    """Follows the runbook's cutover, which locks the producers out of Kafka."""
    for topic in ("fenced", "remaining"):
        kafka.create(topic)
    write, login = acl("carol", "write", "topic", "fenced"), logins.of_user("mirror")
    add_acls(kafka, write)
    with ottla.mirror(*source(kafka, login, "fenced|remaining.*"), "--include", "acls") as mirror:
        mirror.until("the ACL is copied", lambda: write in acls(ottla))
        mirror.until("the topic is mirrored", lambda: ottla.status("fenced")["state"] == "mirroring")
        ottla.run("mirror", "promote", *source(kafka, login, "fenced"))
        results(kafka.admin.delete_acls([AclBindingFilter("any", None, "any", "User:carol", None, "any", "any")]))
        # Each new topic shows that the mirror has looked at the source again.
        for topic in ("remaining-1", "remaining-2"):
            kafka.create(topic)
            mirror.until(f"{topic} is copied", lambda topic=topic: topic in ottla.topics())
    assert write in acls(ottla), mirror.output()

    # The mirror of the next application knows of the promotion only from the target.
    denial, flags = acl("carol", "write", "topic", "fenced", permission="deny"), source(kafka, login, "remaining.*")
    add_acls(kafka, denial)
    assert_mentions(ottla.run("mirror", *flags, "--once", "--include", "acls", "--prune"), "covers a promoted topic")
    assert_equal(acls(ottla) & {write, denial}, {write})
    ottla.run("mirror", "promote", *flags)


STEPS = [
    tls_works,
    client_certificates_work,
    passwords_work,
    client_credentials_work,
    a_mirror_outlives_its_token,
    key_stores_work_or_name_a_conversion,
    wrong_secrets_are_reported,
    wrong_settings_are_explained,
    a_dry_run_names_missing_permissions,
    a_dry_run_names_hidden_groups,
    a_weaker_user_does_not_take_hidden_for_deleted,
    the_documented_permissions_suffice,
    acls_and_quotas_are_copied,
    revoking_write_in_kafka_keeps_it_in_ottla,
]

if __name__ == "__main__":
    suite, binary, jars = sys.argv[1:]
    run_steps(suite, STEPS, logins.start_kafka(jars), AuditedOttla(binary, secure=True), Programs(jars))
