"""Prints the values of a topic as a member of a consumer group, over HTTP."""

import argparse
import signal
import sys
import uuid
from functools import partial
from threading import Event
from urllib.parse import quote

from ottla_api import ApiError, request, retry

UNKNOWN_MEMBER = 40403
MEMBER_EXISTS = 40902
RECORDS_MISSED = 41601


def join(members: str, member_id: str, topic: str) -> None:
    try:
        retry(partial(request, "POST", members, {"member_id": member_id, "topics": [topic]}))
    except ApiError as error:
        if error.code != MEMBER_EXISTS:  # If it exists, an earlier attempt succeeded and its response was lost.
            raise


def consume(members: str, topic: str, remaining: int, stop: Event) -> None:
    member_id = str(uuid.uuid4())
    member = f"{members}/{member_id}"
    join(members, member_id, topic)
    try:
        # Each poll confirms the last delivery that arrived, so the server repeats one that was lost.
        delivery = 0
        while remaining > 0 and not stop.is_set():
            try:
                poll = f"{member}/records?wait_ms=1000&max_records={min(remaining, 100)}&delivery={delivery}"
                page = retry(partial(request, "GET", poll))
                delivery = page["delivery"]
                for record in page["records"]:
                    print(record.get("value") or "", flush=True)
                    remaining -= 1
                if page["records"]:  # Leaving the group would not commit them.
                    retry(partial(request, "POST", f"{member}/offsets?delivery={delivery}", {}))
            except ApiError as error:
                if error.code == RECORDS_MISSED:  # The next poll continues after them.
                    print(f"warning: {error}", file=sys.stderr)
                elif error.code == UNKNOWN_MEMBER:  # The session expired. Continue at the committed offsets.
                    join(members, member_id, topic)
                    delivery = 0
                else:
                    raise
    finally:
        try:
            request("DELETE", member)
        except ApiError as error:  # The group removes the member when its session expires.
            print(f"could not leave the group: {error}", file=sys.stderr)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="for example http://localhost:8080")
    parser.add_argument("topic")
    parser.add_argument("group")
    parser.add_argument("count", nargs="?", type=int, default=sys.maxsize, help="stop after this many records")
    args = parser.parse_args()

    stop = Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())
    consume(f"{args.url}/v1/groups/{quote(args.group, safe='')}/members", args.topic, args.count, stop)


if __name__ == "__main__":
    try:
        main()
    except ApiError as error:
        sys.exit(f"error: {error}")
