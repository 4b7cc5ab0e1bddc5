"""Prints the values of a topic as a member of a consumer group, with confluent-kafka."""

import argparse
import signal
import sys
from contextlib import closing
from threading import Event

from confluent_kafka import Consumer, KafkaException


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bootstrap", help="for example localhost:9092")
    parser.add_argument("topic")
    parser.add_argument("group")
    parser.add_argument("count", nargs="?", type=int, default=sys.maxsize, help="stop after this many records")
    args = parser.parse_args()

    stop = Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())

    consumer = Consumer(
        {
            "bootstrap.servers": args.bootstrap,
            "group.id": args.group,
            "auto.offset.reset": "earliest",
            "enable.auto.offset.store": False,  # The client commits only the offsets that the loop stores.
        }
    )
    with closing(consumer):  # Closing commits the stored offsets and leaves the group.
        consumer.subscribe([args.topic])
        remaining = args.count
        while remaining > 0 and not stop.is_set():
            message = consumer.poll(1)
            if message is None:
                continue
            if error := message.error():  # The client retries temporary failures itself.
                raise KafkaException(error)
            sys.stdout.buffer.write((message.value() or b"") + b"\n")
            sys.stdout.buffer.flush()
            consumer.store_offsets(message)  # Storing after processing gives at-least-once delivery.
            remaining -= 1


if __name__ == "__main__":
    try:
        main()
    except KafkaException as error:
        sys.exit(f"error: {error}")
