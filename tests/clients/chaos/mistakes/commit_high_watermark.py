"""A periodic job that commits the end of each partition, which has moved on since it read.

Prints each record's position.
"""

import os
import sys
import time

from confluent_kafka import Consumer, KafkaException, TopicPartition

topic = sys.argv[1]
partitions = [TopicPartition(topic, number) for number in range(3)]
consumer = Consumer(
    {
        "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"],
        "group.id": topic,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    }
)
while True:
    try:
        consumer.assign(partitions)
        messages = consumer.consume(1000, timeout=1)
        consumer.unassign()
        for message in messages:
            if not message.error():
                print(message.partition(), message.offset(), flush=True)
        time.sleep(2)  # The job's work.
        if messages:
            ends = [TopicPartition(topic, p.partition, consumer.get_watermark_offsets(p, timeout=5)[1]) for p in partitions]
            consumer.commit(offsets=ends, asynchronous=False)
    except KafkaException as error:
        print(f"retrying: {error}", file=sys.stderr)
