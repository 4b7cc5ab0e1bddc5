"""The shortest programs with librdkafka. Usage: librdkafka.py produce|consume|work SERVERS NAME

The two settings replace defaults of the client, which no broker can change.
"""

import sys

from confluent_kafka import Consumer, Producer, ShareConsumer

role, servers, name = sys.argv[1:]
settings = {"bootstrap.servers": servers}
if role == "produce":
    producer = Producer(settings | {"enable.idempotence": True})
    for line in sys.stdin:
        producer.produce(name, line.strip())
    producer.flush()
elif role == "consume":
    consumer = Consumer(settings | {"group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe([name])
    while True:
        if (message := consumer.poll(1)) is not None and not message.error():
            print(message.value().decode())
else:
    worker = ShareConsumer(settings | {"group.id": f"{name}-work"})
    worker.subscribe([name])
    while True:
        for job in worker.poll(1):
            if not job.error():
                print(job.value().decode())
