"""Reads the evicted partitions of a cluster with kcat, and fails unless that causes downloads. Run: tier_used.py URL BOOTSTRAP

The counter of downloads alone would prove nothing, because it includes the check of each object before its eviction.
"""

import json
import subprocess
import sys
import time
import urllib.request

URL, BOOTSTRAP = sys.argv[1:]
TIMEOUT_SECONDS = 120


def status():
    with urllib.request.urlopen(f"{URL}/v1/tiering", timeout=TIMEOUT_SECONDS) as response:
        nodes = json.load(response)["nodes"]
    totals = {name: sum(node[name] for node in nodes) for name in ["uploaded_bytes", "downloaded_bytes", "failed_requests"]}
    return totals, [partition for node in nodes for partition in node["partitions"] if partition["objects"]]


deadline = time.monotonic() + TIMEOUT_SECONDS
while True:
    before, partitions = status()
    if partitions and all(it["local_start_offset"] >= it["remote_end_offset"] for it in partitions):
        break
    if time.monotonic() > deadline:
        sys.exit(f"the clients' records were not uploaded and evicted: {partitions}")
    time.sleep(0.2)
for topic in sorted({it["topic"] for it in partitions}):
    command = ["kcat", "-b", BOOTSTRAP, "-C", "-t", topic, "-o", "beginning", "-e", "-q", "-X", "check.crcs=true"]
    command += ["-X", "auto.offset.reset=error", "-X", "fetch.wait.max.ms=10"]
    subprocess.run(command, stdout=subprocess.DEVNULL, timeout=TIMEOUT_SECONDS, check=True)
after, partitions = status()
reread = after["downloaded_bytes"] - before["downloaded_bytes"]
objects = sum(it["objects"] for it in partitions)
print(f"tiered storage: {before}; reading {objects} objects of {len(partitions)} partitions downloaded {reread} bytes more")
# The clients may have left every block in the cache.
if not reread and after["downloaded_bytes"] < sum(it["remote_bytes"] for it in partitions):
    sys.exit("the evicted records were not read from the bucket")
if damaged := [it for it in partitions if it["unreadable"]]:
    sys.exit(f"objects cannot be read: {damaged}")
