"""Producers whose failures reach the test."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from confluent_kafka import KafkaException, Producer

from .cluster import metadata
from .processes import DEADLINE


class Writer:
    def __init__(self, cluster, settings=None):
        # The long linger leaves it to flush() to end a batch.
        defaults = {"enable.idempotence": True, "linger.ms": 1000, "message.max.bytes": 4_000_000}
        self.producer = Producer(cluster.client_settings | defaults | (settings or {}))
        metadata(self.producer)
        self.reports = []

    def send(self, topic, key, value, partition=0, **fields):
        reports = self.reports
        self.producer.produce(topic, value, key, partition, on_delivery=lambda error, _: reports.append(error), **fields)

    def flush(self):
        assert self.producer.flush(DEADLINE) == 0, "records were not acknowledged"
        errors = [error for error in self.reports if error]
        self.reports.clear()
        if errors:
            raise KafkaException(errors[0])

    def write(self, topic, numbers, partitions=1, label="value"):
        for number in numbers:
            self.send(topic, f"key-{number}", f"{label}-{number}", number % partitions)
        self.flush()


class TransactionalWriter(Writer):
    def __init__(self, cluster, transactional_id):
        super().__init__(cluster, {"transactional.id": transactional_id, "transaction.timeout.ms": 900_000})
        self.producer.init_transactions(DEADLINE)
        self.producer.begin_transaction()

    def end(self, commit=True):
        """Ends the transaction. The next record starts a new one."""
        self.flush()
        (self.producer.commit_transaction if commit else self.producer.abort_transaction)(DEADLINE)
        self.producer.begin_transaction()


@contextmanager
def repeating(action, pause=0.05):
    """Calls action(0) before the block, and action(1), action(2) and so on in the background until the block ends."""
    stopped = threading.Event()

    def repeat():
        turn = 0
        while not stopped.wait(pause):
            turn += 1
            action(turn)

    action(0)
    with ThreadPoolExecutor() as pool:
        task = pool.submit(repeat)
        try:
            yield
        finally:
            stopped.set()
            task.result()
