"""Writes each line of standard input to a topic over HTTP. The first word of a line is its key."""

import argparse
import sys
import uuid
from collections.abc import Iterator
from functools import partial
from urllib.parse import quote

from ottla_api import ApiError, request, retry

BATCH_SIZE = 100
# A request with an Idempotency-Key must fit in the topic's max.message.bytes, 1 MiB by default.
BATCH_BYTES = 512 * 1024


def batches() -> Iterator[list[str]]:
    lines: list[str] = []
    total = 0
    for line in sys.stdin:
        size = len(line.partition(" ")[0].encode()) + len(line.encode())
        if lines and total + size > BATCH_BYTES:
            yield lines
            lines, total = [], 0
        lines.append(line.rstrip("\r\n"))
        total += size
        if len(lines) == BATCH_SIZE:
            yield lines
            lines, total = [], 0
    if lines:
        yield lines


def produce(url: str, lines: list[str]) -> None:
    body = {"records": [{"key": line.partition(" ")[0], "value": line} for line in lines]}
    # Every attempt sends the same key and body, so the server appends each record only once.
    headers = {"Idempotency-Key": str(uuid.uuid4())}
    retry(partial(request, "POST", url, body, headers))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="for example http://localhost:8080")
    parser.add_argument("topic")
    args = parser.parse_args()

    url = f"{args.url}/v1/topics/{quote(args.topic, safe='')}/records"
    for lines in batches():
        produce(url, lines)


if __name__ == "__main__":
    try:
        main()
    except ApiError as error:
        sys.exit(f"error: {error}")
