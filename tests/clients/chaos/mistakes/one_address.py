"""Retries correctly, but knows only one node. Prints each failure."""

import itertools
import json
import os
import sys
import time
import uuid
from http.client import HTTPException
from urllib.request import Request, urlopen

url = f"{os.environ['OTTLA_URLS'].split(',')[0]}/v1/topics/{sys.argv[1]}/records"
for number in itertools.count():
    body = json.dumps({"records": [{"value": f"order {number}"}]}).encode()
    headers = {"Content-Type": "application/json", "Idempotency-Key": str(uuid.uuid4())}
    while True:
        try:
            urlopen(Request(url, body, headers), timeout=10).close()
            break
        except (OSError, HTTPException) as error:
            print(f"retrying order {number}: {error}", flush=True)
            time.sleep(0.2)
    time.sleep(0.2)
