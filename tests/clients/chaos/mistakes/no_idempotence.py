"""Produces with the defaults of librdkafka, which retries but is not idempotent."""

import itertools
import os
import sys
import time

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]})
for number in itertools.count():
    producer.produce(sys.argv[1], key=f"user{number % 7}", value=f"order {number}")
    producer.poll(0)
    time.sleep(0.2)
