"""Sends each record once, and prints those that failed."""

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
    try:
        urlopen(Request(url, body, {"Content-Type": "application/json"}), timeout=10).close()
    except (OSError, HTTPException):
        print(f"order {number}", flush=True)
    time.sleep(0.2)
