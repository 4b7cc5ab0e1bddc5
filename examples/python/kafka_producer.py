"""Writes each line of standard input to a topic with confluent-kafka. The first word of a line is its key."""

import argparse
import sys

from confluent_kafka import KafkaError, KafkaException, Message, Producer


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bootstrap", help="for example localhost:9092")
    parser.add_argument("topic")
    args = parser.parse_args()

    producer = Producer(
        {
            "bootstrap.servers": args.bootstrap,
            "enable.idempotence": True,  # The client's retries append no duplicates.
            "partitioner": "murmur2_random",  # Maps keys to partitions as the Java client and the HTTP API do.
            "delivery.timeout.ms": 60_000,
        }
    )
    errors: list[KafkaError] = []

    def on_delivery(error: KafkaError | None, _message: Message) -> None:
        if error is not None:
            errors.append(error)

    for line in sys.stdin:
        value = line.rstrip("\r\n")
        while True:
            try:
                producer.produce(args.topic, key=value.partition(" ")[0], value=value, on_delivery=on_delivery)
                break
            except BufferError:  # The client's queue is full. Wait for acknowledgements.
                producer.poll(1)
        producer.poll(0)
        if errors:
            break
    producer.flush()
    if errors:
        sys.exit(f"error: {len(errors)} records failed: {errors[0]}")


if __name__ == "__main__":
    try:
        main()
    except KafkaException as error:
        sys.exit(f"error: {error}")
