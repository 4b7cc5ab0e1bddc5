"""A light, continuous load from librdkafka, which verifies every record at the end.

`Load` runs this file as a process, so that the clients can be in another network. They exchange lines of JSON.
"""

import itertools
import json
import os
import select
import subprocess
import sys
import threading
import time
import traceback
from pathlib import Path

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from support import DEADLINE_SECONDS, run, wait_for

RECORDS_PER_SECOND = 50
RECORD_BYTES = 200
# The producer pauses while this many records are unacknowledged.
MAX_PENDING_RECORDS = 5000
ABORT_EVERY = 4
TRANSACTION_TIMEOUT_MS = 900_000


def secured(ca, user, password):
    """Returns the client settings for TLS, with verified host names, and SCRAM."""
    return {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(ca),
        "ssl.endpoint.identification.algorithm": "https",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": password,
    }


class Load:
    """A producer and a group consumer. The topic must exist, be empty and have no other producer."""

    def __init__(self, servers, topic, *, place=(), settings=None, transactions=False):
        self.topic, self.log = topic, Path.home() / f"load-{topic}.log"
        with self.log.open("w") as log:
            command = [*place, sys.executable, __file__]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)
        self._ask({"topic": topic, "settings": {"bootstrap.servers": servers, **(settings or {})}, "transactions": transactions})

    def progress(self):
        """Returns counts of records, and `longest_gap`: the most seconds that a partition had no acknowledgement since the mark."""
        return self._ask("progress")

    def mark(self):
        """Returns the progress, and starts a new measurement of the gap."""
        return self._ask("mark")

    def wait_for_progress(self):
        """Waits until a record that is sent after this call has been acknowledged and consumed in every partition."""
        return self._ask("advance")

    def verify(self):
        """Stops the load, checks every record, and returns the progress."""
        progress = self._ask("verify")
        self.stop()
        return progress

    def stop(self):
        self.process.kill()
        self.process.communicate()

    def _ask(self, request):
        if self.process.poll() is None:
            self.process.stdin.write(json.dumps(request).encode() + b"\n")
        is_readable = select.select([self.process.stdout], [], [], 2 * DEADLINE_SECONDS)[0]
        response = is_readable and self.process.stdout.readline()
        assert response, f"the load on {self.topic} has failed:\n{run('tail', '--lines=40', self.log)}"
        return json.loads(response)


def value_of(number):
    return str(number).zfill(RECORD_BYTES).encode()


def number_of(message):
    number = int(message.key())
    assert message.value() == value_of(number), f"record {number} has the value {message.value()}"
    return number


def compare(reader, expected, seen):
    """Compares two lists of a partition's (number, offset)."""
    for wanted, found in itertools.zip_longest(expected, seen):
        # librdkafka reports no offset if it infers a batch's success from that of a later one.
        matches = wanted and found and wanted[0] == found[0] and wanted[1] in (None, found[1])
        assert matches, f"{reader} found the (record, offset) {found} instead of {wanted}"


def until_decided(operation):
    """Repeats a transactional call while its outcome is unknown."""
    while True:
        try:
            return operation()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


class Clients:
    def __init__(self, topic, settings, transactions):
        self.topic = topic
        self.settings = {"reconnect.backoff.max.ms": 1000, **settings}
        if transactions:
            mode = {"transactional.id": topic, "transaction.timeout.ms": TRANSACTION_TIMEOUT_MS}
        else:
            mode = {"enable.idempotence": True, "message.timeout.ms": 0}
        self.producer = Producer(mode | self.settings)
        self.partitions = range(wait_for(f"{topic} exists", self.count_partitions))
        self.sent = self.aborted = self.redelivered = self.longest_gap = 0
        self.reports = []
        # For each partition: the (number, offset) of the records, in the order of the events.
        self.acknowledged, self.consumed = [[] for _ in self.partitions], [[] for _ in self.partitions]
        self.acknowledged_at = [time.monotonic() for _ in self.partitions]
        self.lock, self.stop_producing, self.stop_consuming = threading.Lock(), threading.Event(), threading.Event()
        self.producing = threading.Thread(target=self.transact if transactions else self.produce)
        self.consuming = threading.Thread(target=self.consume)
        self.producing.start()
        self.consuming.start()

    def count_partitions(self):
        topic = self.producer.list_topics(timeout=DEADLINE_SECONDS).topics.get(self.topic)
        return topic and len(topic.partitions)

    def send(self):
        time.sleep(1 / RECORDS_PER_SECOND)
        if len(self.producer) < MAX_PENDING_RECORDS:
            key, partition = str(self.sent), self.sent % len(self.partitions)
            self.producer.produce(self.topic, value_of(self.sent), key, partition, on_delivery=lambda *it: self.reports.append(it))
            self.sent += 1
        self.producer.poll(0)

    def acknowledge_reports(self):
        with self.lock:
            for error, message in self.reports:
                assert error is None, f"record {message.key()} was not acknowledged: {error}"
                partition, now = message.partition(), time.monotonic()
                self.acknowledged[partition].append((number_of(message), message.offset()))
                self.longest_gap = max(self.longest_gap, now - self.acknowledged_at[partition])
                self.acknowledged_at[partition] = now
        self.reports.clear()

    def produce(self):
        while not self.stop_producing.is_set():
            self.send()
            self.acknowledge_reports()
        self.producer.flush()
        self.acknowledge_reports()

    def transact(self):
        until_decided(self.producer.init_transactions)
        for serial in itertools.count():
            first, commits = self.sent, serial % ABORT_EVERY != 0
            self.producer.begin_transaction()
            try:
                for _ in range(max(10, len(self.partitions))):
                    self.send()
            except KafkaException as error:
                # The transaction has failed, and the commit tells whether the producer can go on.
                if error.args[0].code() != KafkaError._STATE:
                    raise
                commits = True
            if commits and self.commit():
                self.acknowledge_reports()
                if self.stop_producing.is_set():
                    return
                continue
            if not commits:
                # An abort would otherwise discard the records before they reach the log.
                self.producer.flush()
            until_decided(self.producer.abort_transaction)
            self.aborted += self.sent - first
            self.reports.clear()

    def commit(self):
        try:
            until_decided(self.producer.commit_transaction)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            print(error, file=sys.stderr)
            return False
        return True

    def consumer(self, settings):
        common = {"group.id": self.topic, "auto.offset.reset": "earliest", "isolation.level": "read_committed", "check.crcs": True}
        return Consumer(common | settings | self.settings)

    def consume(self):
        """Reads as a group. A record may come again only after a rebalance, and only if its offset was not committed."""
        committed, lowest = [0 for _ in self.partitions], [0 for _ in self.partitions]

        def on_commit(error, partitions):
            for each in partitions:
                if not error and not each.error:
                    committed[each.partition] = max(committed[each.partition], each.offset)

        def on_assign(_consumer, _partitions):
            lowest[:] = committed

        consumer = self.consumer({"on_commit": on_commit})
        consumer.subscribe([self.topic], on_assign=on_assign)
        while not self.stop_consuming.is_set():
            if (message := consumer.poll(0.5)) is None:
                continue
            if message.error():
                assert not message.error().fatal(), message.error()
                print(message.error(), file=sys.stderr)
                continue
            partition, offset = message.partition(), message.offset()
            assert offset >= lowest[partition], f"partition {partition} went back from offset {lowest[partition]} to {offset}"
            lowest[partition] = offset + 1
            record, seen = (number_of(message), offset), self.consumed[partition]
            if seen and offset <= seen[-1][1]:
                assert record in reversed(seen), f"offset {offset} of partition {partition} has changed"
                self.redelivered += 1
            else:
                seen.append(record)
        consumer.close()

    def read_from_start(self):
        consumer = self.consumer({"enable.auto.commit": False, "enable.partition.eof": True})
        consumer.assign([TopicPartition(self.topic, partition, OFFSET_BEGINNING) for partition in self.partitions])
        records, unfinished = [[] for _ in self.partitions], set(self.partitions)
        while unfinished:
            message = consumer.poll(DEADLINE_SECONDS)
            assert message is not None, f"a new consumer does not reach the end of the partitions {unfinished}"
            if not message.error():
                records[message.partition()].append((number_of(message), message.offset()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                print(message.error(), file=sys.stderr)
        consumer.close()
        return records

    def progress(self, mark=False):
        with self.lock:
            now = time.monotonic()
            gap = max(self.longest_gap, now - min(self.acknowledged_at))
            if mark:
                self.longest_gap, self.acknowledged_at = 0, [now for _ in self.partitions]
        return {
            "sent": self.sent,
            "acknowledged": sum(map(len, self.acknowledged)),
            "aborted": self.aborted,
            "consumed": sum(map(len, self.consumed)),
            "redelivered": self.redelivered,
            "longest_gap": round(gap, 2),
        }

    def mark(self):
        return self.progress(mark=True)

    def advance(self):
        first = self.sent
        wait_for("every partition takes new records", lambda: all(it and it[-1][0] >= first for it in self.acknowledged))
        wait_for("the group reads the new records", lambda: all(it and it[-1][0] >= first for it in self.consumed))
        return self.progress()

    def verify(self):
        self.advance()
        self.stop_producing.set()
        self.producing.join()
        gap = self.progress()["longest_gap"]
        expected = [sorted(records) for records in self.acknowledged]
        assert sum(map(len, expected)) + self.aborted == self.sent, f"some records have no outcome: {self.progress()}"
        wait_for("the group has caught up", lambda: all(self.consumed[it][-1][0] >= expected[it][-1][0] for it in self.partitions))
        stored = self.read_from_start()
        self.stop_consuming.set()
        self.consuming.join()
        for partition in self.partitions:
            compare(f"the group, in partition {partition},", expected[partition], self.consumed[partition])
            compare(f"a new consumer, in partition {partition},", self.consumed[partition], stored[partition])
        return self.progress() | {"longest_gap": gap}


def fail(error):
    traceback.print_exception(error)
    # A normal exit would wait for the clients' threads.
    os._exit(1)


def main():
    sys.excepthook = lambda _type, error, _traceback: fail(error)
    threading.excepthook = lambda failure: fail(failure.exc_value)
    clients = Clients(**json.loads(sys.stdin.readline()))
    print(json.dumps(clients.advance()), flush=True)
    for line in sys.stdin:
        print(json.dumps(getattr(clients, json.loads(line))()), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
