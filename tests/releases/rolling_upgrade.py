"""A rolling upgrade with a rollback, under load. `rolling-upgrade` runs it: rolling_upgrade.py OLD_BINARY NEW_BINARY.

The load is an idempotent producer, a transactional producer and a consumer group for each protocol, and a queue worker. After
every restart all of them must make progress, and topics and groups are changed through every node. A transaction stays open
across each restart, and a queue keeps a locked, a delayed and a dead record throughout. At the end each acknowledged or
committed record must be in the log exactly once, no aborted one may be visible, and every group and the queue must have read all.
"""

import itertools
import json
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import urllib.error
from collections import Counter
from collections.abc import Callable
from functools import partial
from http.client import HTTPException
from pathlib import Path
from typing import Any

from confluent_kafka import (
    OFFSET_INVALID,
    Consumer,
    KafkaError,
    Message,
    Producer,
    TopicPartition,
)

sys.path.append(str(Path(__file__).resolve().parents[2] / "benches"))
import launcher

DEADLINE_S = 300
NODES = (1, 2, 3)
PARTITIONS = 4
# The records that each producer and each group must handle after a restart.
PROGRESS = 20
KAFKA_GROUPS = {
    "classic": {},
    "static": {"group.instance.id": "host-1", "partition.assignment.strategy": "cooperative-sticky"},
    "consumer": {"group.protocol": "consumer"},
}
# The exit code of a comparison that has not reached every replica.
INCOMPLETE = 6


class Cluster(launcher.Cluster):
    """Three nodes on a loopback address of their own, each of which can run either binary."""

    def __init__(self, work: Path) -> None:
        super().__init__(work, host=f"127.{random.randint(1, 254)}.{random.randint(1, 254)}.1")
        (work / "secret").write_text("the secret of this test cluster")

    def start_version(self, node: int, binary: str, **settings: Any) -> None:
        # Small segments make both versions write checkpoints that the other one must read.
        self.start(node, binary, cluster_secret_file=self.work / "secret", coordinators=2, segment_bytes=65536, **settings)

    def shut_down(self, node: int) -> None:
        status = self.stop(node, signal.SIGTERM)
        assert status == 0, f"node {node} exited with {status}"

    def request(self, node: int, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Returns the JSON of a successful response, or None if the request can be retried."""
        try:
            return json.loads(launcher.request(method, f"http://{self.http[node]}{path}", body, headers, timeout=60) or b"{}")
        except urllib.error.HTTPError as error:
            assert error.code >= 500 or error.code == 429, f"{method} {path}: {error.code} {error.read()!r}"
        except (OSError, HTTPException):
            pass
        return None

    def ottla(self, binary: str, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.command(binary, *words), capture_output=True, text=True, check=False)

    def command(self, binary: str, *words: str) -> list[str]:
        return [binary, "--server", ",".join(self.http.values()), "--timeout", f"{DEADLINE_S}s", *words]


class Load:
    """Producers and consumer groups, each on a thread of its own."""

    def __init__(self, cluster: Cluster, binary: str) -> None:
        self.cluster = cluster
        self.acknowledged: dict[str, set[str]] = {"http": set(), "kafka": set()}
        self.committed: dict[str, set[str]] = {"http": set(), "kafka": set()}
        self.read: dict[str, set[str]] = {group: set() for group in ["http", *KAFKA_GROUPS]}
        self.worked: set[str] = set()
        self.errors: list[str] = []
        self.producing = self.consuming = True
        self.bootstrap = {"bootstrap.servers": ",".join(cluster.kafka.values()), "log_level": 2}
        consume = cluster.command(binary, "consume", "load", "--group", "http", "--quiet")
        self.http_member = subprocess.Popen(consume, stdout=subprocess.PIPE, text=True)
        self.producers = [self.spawn(work) for work in (self.produce_http, self.produce_kafka, self.transact_http, self.transact_kafka)]
        self.consumers = [self.spawn(self.consume_http), self.spawn(self.work)]
        self.consumers += [self.spawn(partial(self.consume_kafka, group)) for group in KAFKA_GROUPS]

    def spawn(self, work: Callable[[], None]) -> threading.Thread:
        def run() -> None:
            try:
                work()
            except Exception:  # noqa: BLE001 - the main thread reports it
                self.errors.append(traceback.format_exc())

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def until(self, what: str, condition: Callable[[], Any]) -> Any:
        """Returns the first true value of `condition`. Fails as soon as a client or a node has failed."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            assert not self.errors, "\n".join(self.errors)
            assert all(node.poll() is None for node in self.cluster.processes.values()), "a node has exited"
            if value := condition():
                return value
            assert time.monotonic() < deadline, f"not within {DEADLINE_S} s: {what}"
            time.sleep(0.1)

    def call(self, node: int, method: str, path: str, body: Any = None) -> Any:
        """Repeats a request until it succeeds, and returns its JSON."""
        return self.until(f"{method} {path}", lambda: (it := self.cluster.request(node, method, path, body)) is not None and [it])[0]

    def produce_http(self) -> None:
        for number in itertools.takewhile(lambda _: self.producing, itertools.count()):
            value, path = f"http-{number}", f"/v1/topics/load/partitions/{number % PARTITIONS}/records"
            body, headers = {"records": [{"value": value}]}, {"idempotency-key": value}
            while self.cluster.request(random.choice(NODES), "POST", path, body, headers) is None:
                time.sleep(0.05)
            self.acknowledged["http"].add(value)
            time.sleep(0.02)

    def produce_kafka(self) -> None:
        def delivered(error: KafkaError | None, message: Message) -> None:
            assert error is None, error
            self.acknowledged["kafka"].add(message.value().decode())

        producer = Producer({**self.bootstrap, "enable.idempotence": True, "compression.type": "zstd"})
        for number in itertools.takewhile(lambda _: self.producing, itertools.count()):
            producer.produce("load", f"kafka-{number}", key=str(number), on_delivery=delivered)
            producer.poll(0)
            time.sleep(0.02)
        assert producer.flush(DEADLINE_S) == 0, "records were not delivered"

    def transact_http(self) -> None:
        for number in itertools.takewhile(lambda _: self.producing, itertools.count()):
            records = [{"topic": "atomic", "partition": index, "value": f"http-{number}-{index}"} for index in range(PARTITIONS)]
            headers = {"idempotency-key": f"atomic-{number}"}
            while self.cluster.request(random.choice(NODES), "POST", "/v1/transactions", {"records": records}, headers) is None:
                time.sleep(0.05)
            self.committed["http"].update(record["value"] for record in records)
            time.sleep(0.1)

    def transact_kafka(self) -> None:
        """Commits two of three transactions, and aborts the third."""
        producer = Transactor(self, "atomic")
        for number in itertools.takewhile(lambda _: self.producing, itertools.count()):
            values = producer.begin(number)
            if producer.end(commit=number % 3 != 2):
                self.committed["kafka"].update(values)
            time.sleep(0.1)
        producer.close()

    def work(self) -> None:
        """Acknowledges the records of the queue `jobs`, none of which may be delivered again afterwards."""
        while self.consuming:
            received = self.cluster.request(random.choice(NODES), "POST", "/v1/queues/jobs/receive", {"max": 50, "wait_ms": 200})
            if not (records := (received or {}).get("records")):
                time.sleep(0.05)
                continue
            assert not (repeated := self.worked & {record["value"] for record in records}), f"delivered after the ack: {repeated}"
            receipts = {"receipts": [record["receipt"] for record in records]}
            results = ["unknown"]
            while "unknown" in results:
                results = (self.cluster.request(random.choice(NODES), "POST", "/v1/queues/jobs/ack", receipts) or {}).get("results", results)
            self.worked.update(record["value"] for record, result in zip(records, results, strict=True) if result == "ok")

    def consume_http(self) -> None:
        for line in self.http_member.stdout or []:
            self.read["http"].add(line.strip())
        assert not self.consuming, "the member of the HTTP group has exited"

    def consume_kafka(self, group: str) -> None:
        settings = {"group.id": group, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 1000}
        consumer = Consumer({**self.bootstrap, **settings, **KAFKA_GROUPS[group]})
        consumer.subscribe(["load"])
        while self.consuming:
            if (message := consumer.poll(0.2)) is None:
                continue
            if error := message.error():
                assert not error.fatal() and error.code() != KafkaError._FATAL, f"group {group}: {error}"
            else:
                self.read[group].add(message.value().decode())
        consumer.close()

    def make_progress(self) -> None:
        for kind, sets in (
            ("producer", self.acknowledged),
            ("transactional producer", self.committed),
            ("group", self.read),
            ("queue", {"jobs": self.worked}),
        ):
            for name, values, goal in [(name, values, len(values) + PROGRESS) for name, values in sets.items()]:
                self.until(f"the {kind} {name} makes progress", lambda values=values, goal=goal: len(values) >= goal)

    def finish(self, binary: str) -> int:
        """Stops the clients, checks the log and the groups, and returns the number of records."""
        self.producing = False
        self.until("the producers stop", lambda: not any(thread.is_alive() for thread in self.producers))
        written = self.acknowledged["http"] | self.acknowledged["kafka"]
        for group, read in self.read.items():
            print(f"the group {group} has {len(written - read)} of {len(written)} records left to read", flush=True)
            self.until(f"the group {group} reads every record", lambda read=read: written <= read)
        self.until("the queue delivers every record", lambda: written <= self.worked)
        self.consuming = False
        self.http_member.terminate()
        self.until("the consumers stop", lambda: not any(thread.is_alive() for thread in self.consumers))
        log = Counter(self.cluster.ottla(binary, "consume", "load", "--no-follow").stdout.split())
        assert not (lost := written - set(log)), f"lost: {lost}"
        assert not (extra := log - Counter(written)), f"duplicated or never sent: {extra}"
        committed = self.committed["http"] | self.committed["kafka"]
        self.require_visible(binary, "atomic", committed)
        return len(written) + len(committed)

    def require_visible(self, binary: str, topic: str, values: set[str]) -> None:
        """Waits for the last markers, after which a topic must show exactly these records."""
        self.until(
            f"exactly the committed records of {topic} are visible",
            lambda: sorted(self.cluster.ottla(binary, "consume", topic, "--no-follow").stdout.split()) == sorted(values),
        )


class Transactor:
    """A Kafka producer whose transactions write to each partition of a topic, and commit an offset of a group of that name."""

    def __init__(self, load: Load, topic: str) -> None:
        self.topic = topic
        self.producer = Producer({**load.bootstrap, "transactional.id": topic, "transaction.timeout.ms": 3 * DEADLINE_S * 1000})
        self.producer.init_transactions(DEADLINE_S)
        self.group = Consumer({**load.bootstrap, "group.id": topic})
        self.pending = self.offset = OFFSET_INVALID

    def begin(self, number: int) -> list[str]:
        """Begins a transaction with the offset `number`, and returns its values once they are in the log."""
        values = [f"kafka-{number}-{partition}" for partition in range(PARTITIONS)]
        self.producer.begin_transaction()
        for partition, value in enumerate(values):
            self.producer.produce(self.topic, value, partition=partition)
        offsets = [TopicPartition(self.topic, 0, number)]
        self.producer.send_offsets_to_transaction(offsets, self.group.consumer_group_metadata(), DEADLINE_S)
        assert self.producer.flush(DEADLINE_S) == 0
        self.pending = number
        return values

    def end(self, commit: bool) -> bool:
        """Commits or aborts the transaction, checks the group's offset, and returns `commit`."""
        if commit:
            self.producer.commit_transaction(DEADLINE_S)
            self.offset = self.pending
        else:
            self.producer.abort_transaction(DEADLINE_S)
        assert self.group.committed([TopicPartition(self.topic, 0)], DEADLINE_S)[0].offset == self.offset
        return commit

    def close(self) -> None:
        self.group.close()


def administer(load: Load, step: int) -> None:
    """Changes the metadata and a group through every node, and reads each change through the next one."""
    for node in NODES:
        name, other = f"step-{step}-{node}", node % len(NODES) + 1
        load.call(node, "PUT", f"/v1/topics/{name}", {"config": {"cleanup.policy": "compact"}})
        load.call(node, "PATCH", f"/v1/topics/{name}/config", {"retention.ms": "86400000"})
        offset = {"topic": name, "partition": 0, "offset": step, "metadata": "m" * 4000}
        load.call(node, "PUT", f"/v1/groups/{name}/offsets", {"offsets": [offset]})
        assert load.call(other, "GET", f"/v1/groups/{name}/offsets")["offsets"][0]["offset"] == step
        for group in load.read:
            assert load.call(other, "GET", f"/v1/groups/{group}")["group"] == group


def park_records(load: Load) -> str:
    """Gives the queue `parked` a dead, a delayed and a locked record, and returns the receipt of the lock."""
    load.call(1, "POST", "/v1/topics/parked/records", {"records": [{"value": value} for value in ("dead", "delayed", "locked")]})
    load.call(1, "PUT", "/v1/queues/parked", {"topics": ["parked"], "lock_ms": 3_600_000})

    def receive() -> str:
        records = load.until("a record is locked", lambda: load.call(1, "POST", "/v1/queues/parked/receive")["records"])
        return str(records[0]["receipt"])

    load.call(1, "POST", "/v1/queues/parked/reject", {"receipts": [receive()]})
    load.call(1, "POST", "/v1/queues/parked/release", {"receipts": [receive()], "delay_ms": 86_400_000})
    return receive()


def require_parked(load: Load, node: int, receipt: str) -> None:
    """Checks that the records of `park_records` keep their states, and that the lock can be extended."""
    view = load.until("the queue is available", lambda: (it := load.call(node, "GET", "/v1/queues/parked"))["partitions"] and it)
    assert [view["counts"][state] for state in ("ready", "locked", "delayed", "dead")] == [0, 1, 1, 1], view
    locked = {"receipts": [receipt]}
    load.until("the lock is extended", lambda: load.call(node, "POST", "/v1/queues/parked/extend", locked) == {"results": ["ok"]})


def highest_level(binary: str) -> int:
    return int(json.loads(subprocess.check_output([binary, "version", "--format", "json"]))["feature_level"])


def compare(cluster: Cluster, binary: str) -> bool:
    """Returns whether all replicas could be compared, and fails if any differ."""
    compared = cluster.ottla(binary, "cluster", "compare")
    assert compared.returncode in (0, INCOMPLETE), compared
    return compared.returncode == 0


def start_unfinalized(cluster: Cluster, old: str, new: str) -> None:
    """Starts the old version below its level, and checks that the new one stops beside it."""

    def await_health() -> None:
        assert cluster.ottla(old, "cluster", "health", "--exit-when-healthy").returncode == 0

    for node in NODES:
        cluster.start_version(node, old, feature_level=highest_level(old) - 1)
    await_health()
    assert cluster.ottla(old, "topic", "create", "early").returncode == 0
    for node in NODES:
        cluster.shut_down(node)
        cluster.start_version(node, new)
        assert cluster.processes[node].wait(DEADLINE_S) != 0, "the new version ran beside an unfinalized cluster"
        assert any("ottla cluster finalize" in log.read_text() for log in cluster.work.glob("*.log"))
        cluster.start_version(node, old)
        await_health()


def run(cluster: Cluster, old: str, new: str) -> None:
    start_unfinalized(cluster, old, new)
    assert cluster.ottla(old, "cluster", "finalize").returncode == 0
    for topic, partitions in (("load", PARTITIONS), ("atomic", PARTITIONS), ("across", PARTITIONS), ("parked", 1)):
        assert cluster.ottla(old, "topic", "create", topic, "-p", str(partitions)).returncode == 0
    assert cluster.ottla(old, "queue", "create", "jobs", "-t", "load", "--lock", "10s").returncode == 0
    load, steps = Load(cluster, old), itertools.count(1)
    across = Transactor(load, "across")
    committed_across: set[str] = set()

    def restart(node: int, binary: str) -> None:
        step = next(steps)
        values = across.begin(step)
        # An older broker's answer can be out of date, so every broker has to agree.
        path = f"/v1/brokers/{node}/safe-to-stop"
        load.until(
            f"node {node} can be stopped", lambda: all((cluster.request(asked, "GET", path) or {}).get("safe") for asked in NODES)
        )
        cluster.shut_down(node)
        cluster.start_version(node, binary)
        load.until(f"node {node} is back", lambda: (cluster.request(node, "GET", "/v1/cluster/health") or {}).get("healthy"))
        load.until(f"node {node} has the metadata", lambda: cluster.request(node, "GET", "/v1/topics"))
        if across.end(commit=step % 4 != 2):
            committed_across.update(values)
        load.make_progress()
        administer(load, step)
        require_parked(load, node, receipt)
        # Replicas compare the hashes of their checkpoints, so both versions must encode them alike.
        load.until("the replicas are compared", lambda: compare(cluster, binary))
        print(f"node {node} runs the {'old' if binary == old else 'new'} version", flush=True)

    def level() -> int:
        return load.until("the feature level", lambda: cluster.request(1, "GET", "/v1/cluster"))["feature_level"]

    try:
        load.make_progress()
        receipt = park_records(load)
        before = level()
        assert before == highest_level(old), "the old cluster is not finalized"
        # Until the new version adds a level, finalizing changes nothing and refuses no version.
        newest = highest_level(new)
        for binary in (new, old, new):
            for node in NODES:
                restart(node, binary)
                if node == NODES[0] and newest > before:
                    assert cluster.ottla(new, "cluster", "finalize").returncode != 0, "a mixed cluster was finalized"
        assert level() == before, "the feature level rose without finalize"
        assert cluster.ottla(new, "cluster", "finalize").returncode == 0
        assert level() == newest
        load.make_progress()
        for node in NODES:
            restart(node, new)
        across.close()
        load.require_visible(new, "across", committed_across)
        count = load.finish(new)
    finally:
        load.http_member.kill()
    if newest > before:
        cluster.shut_down(1)
        cluster.start_version(1, old)
        assert cluster.processes[1].wait(DEADLINE_S) != 0, "the old version started after finalize"
    print(f"upgraded, rolled back, upgraded and finalized; each of {count} records is stored once, and every group read it")


def main() -> None:
    old, new = sys.argv[1:]
    with tempfile.TemporaryDirectory() as work:
        cluster = Cluster(Path(work))
        try:
            run(cluster, old, new)
        except BaseException:
            for log in sorted(Path(work).glob("*.log")):
                print(f"== {log.name}", *log.read_text().splitlines()[-40:], sep="\n", file=sys.stderr)
            raise
        finally:
            cluster.close()


if __name__ == "__main__":
    main()
