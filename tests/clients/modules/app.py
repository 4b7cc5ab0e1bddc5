"""Applications on top of examples/python/ottla.py. app.mjs has the same ones for Node.

    app.py SETTINGS_AS_JSON

Records to write are JSON lines on standard input. Events are JSON lines on standard output.
"""

import json
import os
import signal
import ssl
import sys
import time
from pathlib import Path
from threading import Event

from ottla import Client, OttlaError, Reject

settings = json.loads(sys.argv[1])
name, stop, tls = settings["name"], Event(), None
signal.signal(signal.SIGTERM, lambda *_: stop.set())
if "ca" in settings:
    tls = ssl.create_default_context(cafile=settings["ca"])
    if "cert" in settings:
        tls.load_cert_chain(settings["cert"], settings["key"])
client = Client(
    settings["nodes"], token=settings.get("token"), login=settings.get("login"), tls=tls, retry_seconds=settings["retry_seconds"]
)
group = {"stop": stop} | {option: settings[option] for option in ("instance_id", "session_timeout_ms") if option in settings}
producer = client.producer(name)


def report(**event):
    os.write(1, f"{json.dumps(event)}\n".encode())


def handle(record):
    value = record["value"]
    report(seen=value if isinstance(value, str) else None)
    while value == "wait" and not Path(settings["gate"]).exists():
        time.sleep(0.05)
    if value == "reject":
        raise Reject("語" * 200)
    if value == "fail" and record.get("delivery_count", 1) == 1:
        raise RuntimeError("the handler failed")
    return [{"topic": f"{name}-out", "key": record["key"], "value": value}]


try:
    match settings["role"]:
        case "produce":
            with producer:
                for count, line in enumerate(sys.stdin, 1):
                    producer.send(json.loads(line))
                    report(buffered=count - producer.acknowledged)
        case "transact":
            client.transact(map(json.loads, sys.stdin))
        case "consume":
            client.consume(f"{name}-consume", [name], handle, **group)
        case "transform":
            client.transform(f"{name}-transform", [name], handle, **group)
        case "work":
            client.work(name, handle, stop=stop, lock_ms=settings["lock_ms"])
except OttlaError as error:
    stored = [entry["offset"] is not None for entry in error.results]
    report(error=[error.code, error.outcome], stored=stored, counts=[producer.acknowledged, producer.attempted])
    raise
