"""Reads partitions with librdkafka. tests/clients/with-readers describes the input and the output."""

import base64
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import connection
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

CONCURRENT_READS = 8
READ_TIMEOUT_S = 180


def encode(data):
    return "-" if data is None else base64.b64encode(data).decode()


def read(request):
    topic, partition, start, end, isolation, fetch_bytes, rack = request.split()
    settings = {
        "group.id": "reader",
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "enable.partition.eof": True,
        "check.crcs": True,
        "isolation.level": isolation,
        "max.partition.fetch.bytes": fetch_bytes,
        "fetch.wait.max.ms": 100,
        "fetch.error.backoff.ms": 50,
        "client.rack": "" if rack == "-" else rack,
    }
    consumer = Consumer(connection.librdkafka | settings)
    consumer.assign([TopicPartition(topic, int(partition), int(start))])
    deadline = time.monotonic() + READ_TIMEOUT_S
    lines = []
    try:
        while time.monotonic() < deadline:
            message = consumer.poll(1)
            if message is None:
                continue
            error = message.error()
            if error and error.code() != KafkaError._PARTITION_EOF:
                raise KafkaException(error)
            if message.offset() >= int(end):
                return lines
            if not error:
                lines.append(f"{message.offset()} {message.timestamp()[1]} {encode(message.key())} {encode(message.value())}")
        raise TimeoutError(f"the consumer is stuck after {len(lines)} records: {request}")
    finally:
        consumer.close()


with ThreadPoolExecutor(CONCURRENT_READS) as pool:
    for records in pool.map(read, sys.stdin.readlines()):
        print(*records, "end", sep="\n")
