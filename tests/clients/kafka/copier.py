"""Copies a topic in transactions with librdkafka for go/exactlyonce, and aborts some of them: copier.py ADDRESSES."""

import random
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer

connection = {"bootstrap.servers": sys.argv[1], "log_level": 2}
producer = Producer({**connection, "transactional.id": "copier", "transaction.timeout.ms": 30_000})
consumer = Consumer(
    {
        **connection,
        "group.id": "copiers",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "session.timeout.ms": 6000,
        "heartbeat.interval.ms": 1000,
    }
)


def retry(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transact(records):
    """Returns whether the transaction was committed."""
    producer.begin_transaction()
    try:
        for record in records:
            producer.produce("output", record.value(), key=record.key())
        offsets = consumer.position(consumer.assignment())
        retry(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
        producer.flush()
        if random.randrange(5) > 0:
            retry(producer.commit_transaction)
            return True
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        print(f"aborting after {error}", file=sys.stderr)
    retry(producer.abort_transaction)
    return False


def rewind():
    for partition in consumer.committed(consumer.assignment()):
        if partition.error:
            raise KafkaException(partition.error)
        if partition.offset < 0:
            partition.offset = OFFSET_BEGINNING
        consumer.seek(partition)


def poll():
    """Reads record by record: `consume` can return records of an assignment that it has revoked in the same call."""
    while len(batch) < 50 and (record := consumer.poll(0 if batch else 1)) is not None:
        if record.error():
            raise KafkaException(record.error())
        batch.append(record)


batch = []
retry(producer.init_transactions)
consumer.subscribe(["input"], on_revoke=lambda *_: batch.clear())
while True:
    poll()
    if batch and not transact(batch):
        rewind()
    batch.clear()
