"""Retries each write until it succeeds, but without an Idempotency-Key."""

import itertools
import json
import os
import sys
import time
from http.client import HTTPException
from urllib.request import Request, urlopen

url = f"{os.environ['OTTLA_URL']}/v1/topics/{sys.argv[1]}/records"
for number in itertools.count():
    body = json.dumps({"records": [{"value": f"order {number}"}]}).encode()
    while True:
        try:
            urlopen(Request(url, body, {"Content-Type": "application/json"}), timeout=10).close()
            break
        except (OSError, HTTPException) as error:
            print(f"retrying order {number}: {error}", file=sys.stderr)
            time.sleep(0.2)
    time.sleep(0.2)
