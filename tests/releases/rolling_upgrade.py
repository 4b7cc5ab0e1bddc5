"""A rolling upgrade with a rollback, under load. `rolling-upgrade` runs it: rolling_upgrade.py OLD_BINARY NEW_BINARY.

The load is an idempotent producer over HTTP and one over the Kafka protocol, and a consumer group of each kind. After every
restart all of them must make progress, and topics and groups are changed through every node. At the end each acknowledged
record must be in the log exactly once, and every group must have read it. Transactions and queues must be refused until
the upgrade is finalized, and work from then on.
"""

import itertools
import json
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable
from functools import partial
from http.client import HTTPException
from pathlib import Path
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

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


class Cluster:
    """Three nodes on a loopback address of their own, each of which can run either binary."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        host = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}.1"
        held = [socket.create_server((host, 0)) for _ in range(3 * len(NODES))]
        addresses = (f"{host}:{listener.getsockname()[1]}" for listener in held)
        self.http, self.kafka, self.peer = ({node: next(addresses) for node in NODES} for _ in range(3))
        for listener in held:
            listener.close()
        (work / "secret").write_text("the secret of this test cluster")

    def start(self, node: int, binary: str) -> None:
        flags = {
            "node-id": node,
            "data": self.work / f"node-{node}",
            "http": self.http[node],
            "kafka": self.kafka[node],
            "peer": self.peer[node],
            "initial": ",".join(f"{other}={address}" for other, address in self.peer.items()),
            "cluster-secret-file": self.work / "secret",
            "coordinators": 2,
            # Small segments make both versions write checkpoints that the other one must read.
            "segment-bytes": 65536,
        }
        with (self.work / f"node-{node}.log").open("ab") as log:
            words = [binary, "server", *(f"--{name}={value}" for name, value in flags.items())]
            self.processes[node] = subprocess.Popen(words, stdout=log, stderr=log)

    def stop(self, node: int) -> None:
        self.processes[node].terminate()
        status = self.processes[node].wait(DEADLINE_S)
        del self.processes[node]
        assert status == 0, f"node {node} exited with {status}"

    def request(self, node: int, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Returns the JSON of a successful response, or None if the request can be retried."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"content-type": "application/json", **(headers or {})}
        request = urllib.request.Request(f"http://{self.http[node]}{path}", data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                return json.loads(response.read() or b"{}")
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
        self.read: dict[str, set[str]] = {group: set() for group in ["http", *KAFKA_GROUPS]}
        self.sent: set[str] = set()
        self.is_finalized = False
        self.errors: list[str] = []
        self.producing = self.consuming = True
        self.bootstrap = {"bootstrap.servers": ",".join(cluster.kafka.values()), "log_level": 2}
        consume = cluster.command(binary, "consume", "load", "--group", "http", "--quiet")
        self.http_member = subprocess.Popen(consume, stdout=subprocess.PIPE, text=True)
        self.producers = [self.spawn(self.produce_http), self.spawn(self.produce_kafka)]
        self.consumers = [self.spawn(self.consume_http)]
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

    def produce_http(self) -> None:
        for number in itertools.takewhile(lambda _: self.producing, itertools.count()):
            value, path = f"http-{number}", f"/v1/topics/load/partitions/{number % PARTITIONS}/records"
            body, headers = {"records": [{"value": value}]}, {"idempotency-key": value}
            while self.cluster.request(random.choice(NODES), "POST", path, body, headers) is None:
                time.sleep(0.05)
            self.acknowledged["http"].add(value)
            time.sleep(0.02)

    def produce_kafka(self) -> None:
        """The old version can end an idempotent producer when a leader changes, so a new one takes over until finalize."""
        numbers = itertools.takewhile(lambda _: self.producing, itertools.count())

        def delivered(error: KafkaError | None, message: Message) -> None:
            assert error is None or not self.is_finalized, error
            if error is None:
                self.acknowledged["kafka"].add(message.value().decode())

        while True:
            producer = Producer({**self.bootstrap, "enable.idempotence": True, "compression.type": "zstd"})
            try:
                for number in numbers:
                    self.sent.add(f"kafka-{number}")
                    producer.produce("load", f"kafka-{number}", key=str(number), on_delivery=delivered)
                    producer.poll(0)
                    time.sleep(0.02)
                assert producer.flush(DEADLINE_S) == 0, "records were not delivered"
                return
            except (KafkaException, SystemError):
                if self.is_finalized:
                    raise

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
        for kind, sets in (("producer", self.acknowledged), ("group", self.read)):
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
        self.consuming = False
        self.http_member.terminate()
        self.until("the consumers stop", lambda: not any(thread.is_alive() for thread in self.consumers))
        log = Counter(self.cluster.ottla(binary, "consume", "load", "--no-follow").stdout.split())
        assert not (lost := written - set(log)), f"lost: {lost}"
        assert not (extra := log - Counter(written | self.sent)), f"duplicated or never sent: {extra}"
        return len(written)


def administer(load: Load, step: int) -> None:
    """Changes the metadata and a group through every node, and reads each change through the next one."""
    for node in NODES:
        name, other = f"step-{step}-{node}", node % len(NODES) + 1

        def call(through: int, method: str, path: str, body: Any = None) -> Any:
            return load.until(
                f"{method} {path}", lambda: (it := load.cluster.request(through, method, path, body)) is not None and [it]
            )[0]

        call(node, "PUT", f"/v1/topics/{name}", {"config": {"cleanup.policy": "compact"}})
        call(node, "PATCH", f"/v1/topics/{name}/config", {"retention.ms": "86400000"})
        offset = {"topic": name, "partition": 0, "offset": step, "metadata": "m" * 4000}
        call(node, "PUT", f"/v1/groups/{name}/offsets", {"offsets": [offset]})
        assert call(other, "GET", f"/v1/groups/{name}/offsets")["offsets"][0]["offset"] == step
        for group in load.read:
            assert call(other, "GET", f"/v1/groups/{group}")["group"] == group


def require_no_transactions(load: Load, node: int) -> None:
    """Checks that a node of the new version refuses transactions over both protocols."""
    body = json.dumps({"records": [{"topic": "load", "value": "refused"}]}).encode()
    url = f"http://{load.cluster.http[node]}/v1/transactions"
    try:
        urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"}), timeout=60).close()
    except urllib.error.HTTPError as error:
        message = error.read().decode()
        assert 400 <= error.code < 500 and "finalize" in message, f"{error.code} {message}"
    else:
        raise AssertionError("an HTTP transaction was accepted before finalize")
    try:
        Producer({**load.bootstrap, "log_level": 0, "transactional.id": "early"}).init_transactions(DEADLINE_S)
    except KafkaException as error:
        assert not error.args[0].retriable(), error
    else:
        raise AssertionError("a transactional producer was initialized before finalize")


def require_no_queues(load: Load, node: int) -> None:
    """Checks that a node of the new version refuses to create a queue."""
    url = f"http://{load.cluster.http[node]}/v1/queues/early"
    request = urllib.request.Request(url, b'{"topics": ["load"]}', {"content-type": "application/json"}, method="PUT")
    try:
        urllib.request.urlopen(request, timeout=60).close()
    except urllib.error.HTTPError as error:
        message = error.read().decode()
        assert 400 <= error.code < 500 and "finalize" in message, f"{error.code} {message}"
    else:
        raise AssertionError("a queue was created before finalize")


def lock_old_record(load: Load) -> str:
    """Creates a queue on the topic that the old version wrote, and returns the receipt of one record."""
    request = load.cluster.request
    load.until("the queue exists", lambda: request(1, "PUT", "/v1/queues/jobs", {"topics": ["load"], "lock_ms": 3_600_000}))
    records = load.until("a record is locked", lambda: (request(1, "POST", "/v1/queues/jobs/receive") or {}).get("records"))
    return str(records[0]["receipt"])


def transact_across(load: Load, binary: str, restart: Callable[[int], None]) -> None:
    """Restarts each node during a Kafka transaction. The second transaction is aborted, and the others are committed."""
    assert load.cluster.ottla(binary, "topic", "create", "atomic", "-p", str(PARTITIONS)).returncode == 0
    producer = Producer({**load.bootstrap, "transactional.id": "upgraded", "transaction.timeout.ms": 3 * DEADLINE_S * 1000})
    producer.init_transactions(DEADLINE_S)
    # The old version created this group.
    group = Consumer({**load.bootstrap, "group.id": "step-1-1"})
    committed = []
    for node in NODES:
        values = [f"kafka-{node}-{partition}" for partition in range(PARTITIONS)]
        producer.begin_transaction()
        for partition, value in enumerate(values):
            producer.produce("atomic", value, partition=partition)
        producer.send_offsets_to_transaction([TopicPartition("atomic", 0, node)], group.consumer_group_metadata(), DEADLINE_S)
        assert producer.flush(DEADLINE_S) == 0
        restart(node)
        if node == NODES[1]:
            producer.abort_transaction(DEADLINE_S)
        else:
            producer.commit_transaction(DEADLINE_S)
            committed += values
            offset = node
        assert group.committed([TopicPartition("atomic", 0)], DEADLINE_S)[0].offset == offset

        records = [{"topic": "atomic", "partition": index, "value": f"http-{node}-{index}"} for index in range(PARTITIONS)]
        headers = {"idempotency-key": f"atomic-{node}"}
        load.until("an HTTP transaction", partial(load.cluster.request, node, "POST", "/v1/transactions", {"records": records}, headers))
        committed += [record["value"] for record in records]
    group.close()
    load.until(
        "exactly the committed records are visible",
        lambda: sorted(load.cluster.ottla(binary, "consume", "atomic", "--no-follow").stdout.split()) == sorted(committed),
    )


def run(cluster: Cluster, old: str, new: str) -> None:
    for node in NODES:
        cluster.start(node, old)
    assert cluster.ottla(old, "cluster", "health", "--exit-when-healthy").returncode == 0
    assert cluster.ottla(old, "topic", "create", "load", "-p", str(PARTITIONS)).returncode == 0
    load, steps = Load(cluster, old), itertools.count(1)

    def restart(node: int, binary: str) -> None:
        # An older broker's answer can be out of date, so every broker has to agree.
        path = f"/v1/brokers/{node}/safe-to-stop"
        load.until(
            f"node {node} can be stopped", lambda: all((cluster.request(asked, "GET", path) or {}).get("safe") for asked in NODES)
        )
        cluster.stop(node)
        cluster.start(node, binary)
        load.until(f"node {node} is back", lambda: (cluster.request(node, "GET", "/v1/cluster/health") or {}).get("healthy"))
        load.until(f"node {node} has the metadata", lambda: cluster.request(node, "GET", "/v1/topics"))
        load.make_progress()
        administer(load, next(steps))
        print(f"node {node} runs the {'old' if binary == old else 'new'} version", flush=True)

    def level() -> int:
        return load.until("the feature level", lambda: cluster.request(1, "GET", "/v1/cluster"))["feature_level"]

    try:
        load.make_progress()
        before = level()
        for binary in (new, old, new):
            for node in NODES:
                restart(node, binary)
                if binary == new:
                    require_no_transactions(load, node)
                    require_no_queues(load, node)
                if node == NODES[0]:
                    assert cluster.ottla(new, "cluster", "finalize").returncode != 0, "a mixed cluster was finalized"
        assert level() == before, "the feature level rose without finalize"
        assert cluster.ottla(new, "cluster", "finalize").returncode == 0
        assert level() > before
        load.make_progress()
        load.is_finalized = True
        locked = {"receipts": [lock_old_record(load)]}
        transact_across(load, new, lambda node: restart(node, new))
        load.until("the lock is extended", lambda: cluster.request(2, "POST", "/v1/queues/jobs/extend", locked) == {"results": ["ok"]})
        count = load.finish(new)
    finally:
        load.http_member.kill()
    cluster.stop(1)
    cluster.start(1, old)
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
            for process in cluster.processes.values():
                process.kill()
                process.wait()


if __name__ == "__main__":
    main()
