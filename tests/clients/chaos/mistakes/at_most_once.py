"""Joins with `at_most_once`, so it skips the records of lost responses. Prints each record's position."""

import json
import os
import sys
import time
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

topic = sys.argv[1]
members = f"{os.environ['OTTLA_URL']}/v1/groups/{topic}/members"


def call(url: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urlopen(Request(url, data, {"Content-Type": "application/json"}), timeout=10) as response:
        return json.loads(response.read() or "null")


member = None
while True:
    try:
        if member is None:
            join = {"topics": [topic], "instance_id": "worker", "at_most_once": True}
            member = f"{members}/{call(members, join)['member_id']}"
        for record in call(f"{member}/records?wait_ms=1000")["records"]:
            print(record["partition"], record["offset"], flush=True)
    except (OSError, HTTPException) as error:
        print(f"retrying: {error}", file=sys.stderr)
        if isinstance(error, HTTPError) and error.code in (404, 409):
            member = None
    time.sleep(0.5)
