"""librdkafka with its default settings, as a client program of `jepsen clients`.

It runs a default producer, an idempotent producer, and two consumers for each group protocol.
"""

import functools
import json
import sys
import threading

from confluent_kafka import Consumer, KafkaError, Producer

SEND_INTERVAL = 0.05

servers, topic, partitions = sys.argv[1], sys.argv[2], int(sys.argv[3])
stop_producing = threading.Event()
stop_consuming = threading.Event()
output = threading.Lock()


def emit(event, **fields):
    with output:
        print(json.dumps({"event": event, **fields}), flush=True)


def report(name, error):
    """Reports an error. The client recovers from local errors, such as a lost connection."""
    # librdkafka passes on a broker's error code only if it does not retry it.
    if error.fatal() or error.code() == KafkaError._FATAL or error.code() >= KafkaError.UNKNOWN:
        emit("fatal", source=name, error=str(error))
    else:
        emit("recoverable", source=name, error=error.name())


def settings(name):
    return {"bootstrap.servers": servers, "client.id": name, "error_cb": functools.partial(report, name)}


def produce(name, idempotent):
    def delivered(sequence, error, message):
        if error:
            emit("send_failed", producer=name, sequence=sequence, error=str(error))
        else:
            emit("acknowledged", producer=name, sequence=sequence, partition=message.partition(), offset=message.offset())

    producer = Producer({**settings(name), "enable.idempotence": idempotent})
    sequence = 0
    while not stop_producing.wait(SEND_INTERVAL):
        emit("sent", producer=name, sequence=sequence)
        on_delivery = functools.partial(delivered, sequence)
        producer.produce(topic, f"{name}:{sequence}", partition=sequence % partitions, on_delivery=on_delivery)
        producer.poll(0)
        sequence += 1
    emit("stopped", producer=name)
    producer.flush()


def consume(name, group, protocol):
    consumer = Consumer({**settings(name), "group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while not stop_consuming.is_set():
        message = consumer.poll(0.5)
        if message is None:
            continue
        if message.error():
            report(name, message.error())
        else:
            emit("read", consumer=name, partition=message.partition(), offset=message.offset(), value=message.value().decode())
    consumer.close()


def start(task, name, *arguments):
    def run():
        try:
            task(name, *arguments)
        except Exception as error:
            emit("fatal", source=name, error=repr(error))
            raise

    thread = threading.Thread(target=run, name=name)
    thread.start()
    return thread


def main():
    threads = []
    for name, idempotent in [("librdkafka-default", False), ("librdkafka-idempotent", True)]:
        emit("producer", producer=name, idempotent=idempotent)
        threads.append(start(produce, name, idempotent))
    for protocol in ["classic", "consumer"]:
        group = f"librdkafka-{protocol}"
        for name in [f"{group}-1", f"{group}-2"]:
            emit("consumer", consumer=name, group=group)
            threads.append(start(consume, name, group, protocol))
    emit("ready")

    sys.stdin.readline()
    stop_producing.set()
    sys.stdin.read()
    stop_consuming.set()
    for thread in threads:
        thread.join()


main()
