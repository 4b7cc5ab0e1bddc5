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

from ottla import Client, OttlaError, Reject, VersionMismatch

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


def mismatch(write, *arguments, **options):
    """Returns the current version that a refused write reports."""
    try:
        write(*arguments, **options)
    except VersionMismatch as error:
        return error.version
    raise AssertionError("the condition held")


def use_keys():
    key, out = "../a b%", f"{name}-out"
    first = client.put(name, key, "one", if_match=None)
    assert mismatch(client.put, name, key, "refused", if_match=None) == first
    second = client.append(name, key, [{"value": "two"}, {"value": {"n": 3}}], if_match=first)
    assert mismatch(client.delete, name, key, if_match=first) == second
    record = client.get(name, key)
    assert (record["key"], record["value"], record["version"]) == (key, '{"n":3}', second)

    copy = {"topic": out, "key": key, "value": "copy", "if_match": None}
    mismatch(client.transact, [copy, {"topic": name, "key": key, "value": "refused", "if_match": first}])
    client.transact([copy, {"topic": name, "key": key, "value": "語\u2028", "if_match": second}])
    mismatch(client.transact, [copy])
    deleted = client.delete(name, key, if_match="*")
    assert client.get(name, key) is None
    for last, values in ((None, ["one", "two", '{"n":3}', "語\u2028", None]), (2, ["語\u2028", None])):
        history = client.history(name, key, last=last)
        assert ([it["value"] for it in history["records"]], history["version"], history["complete"]) == (values, deleted, True)
    assert client.history(name, "missing") == {"records": [], "version": None, "complete": True}

    for other in (b"\xff\xfe", ""):
        client.put(name, other, b"\xfe")
        assert client.get(name, other)["value"] == b"\xfe"
    client.append(name, "long", [{"value": str(n)} for n in range(1001)])
    assert [it["value"] for it in client.history(name, "long")["records"]] == list(map(str, range(1001)))

    assert client.append_to_partition(settings["empty"], 0, [{"value": "a"}, {"value": "b"}], if_match=-1) == 1
    assert mismatch(client.append_to_partition, settings["empty"], 0, [{"value": "refused"}], if_match=0) == "1"


def count(_record):
    current = client.get(f"{name}-out", "count") or {"value": "0", "version": None}
    return [{"topic": f"{name}-out", "key": "count", "value": str(int(current["value"]) + 1), "if_match": current["version"]}]


try:
    match settings["role"]:
        case "produce":
            with producer:
                for sent, line in enumerate(sys.stdin, 1):
                    producer.send(json.loads(line))
                    report(buffered=sent - producer.acknowledged)
        case "transact":
            client.transact(map(json.loads, sys.stdin))
        case "consume":
            client.consume(f"{name}-consume", [name], handle, **group)
        case "transform":
            client.transform(f"{name}-transform", [name], handle, **group)
        case "count":
            client.transform(f"{name}-transform", [name], count, **group)
        case "keys":
            use_keys()
        case "follow":
            for record in client.follow(name, settings["followed"], prefix=settings["prefix"], stop=stop):
                if record["value"] == "last":
                    break
                report(seen=record["value"])
        case "work":
            client.work(name, handle, stop=stop, lock_ms=settings["lock_ms"])
except OttlaError as error:
    stored = [entry["offset"] is not None for entry in error.results]
    report(error=[error.code, error.outcome], stored=stored, counts=[producer.acknowledged, producer.attempted])
    raise
