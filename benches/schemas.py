#!/usr/bin/env python3
"""Measures the schema registry on loopback. docs/reference/benchmarks.md has the results. Needs wrk.

Usage: schemas.py OTTLA lookups            lookups by id
       schemas.py OTTLA lookups KARAPACE   the same, against the Karapace whose program is KARAPACE
       schemas.py OTTLA load               the time in which a node loads 50,000 schemas
"""

import json
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from launcher import demo, free_port, request, running

OTTLA = sys.argv[1]
PAIRS = 7
SECONDS = 3
SCHEMAS = 50_000
FIELDS = [f"field_{number}" for number in range(10)]


def call(method: str, url: str, body: object = None) -> bytes:
    return request(method, url, body, {"accept": "application/json"})


def schema(number: int) -> dict[str, str]:
    """Returns a schema with ten fields. The formats take turns, starting with Avro."""
    name = f"Record{number}"
    if number % 3 == 0:
        fields = [{"name": field, "type": "string"} for field in FIELDS]
        return {"schema": json.dumps({"type": "record", "name": name, "fields": fields})}
    if number % 3 == 1:
        lines = "".join(f"  string {field} = {tag};\n" for tag, field in enumerate(FIELDS, 1))
        return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3";\nmessage {name} {{\n{lines}}}\n'}
    properties = {field: {"type": "string"} for field in FIELDS}
    return {"schemaType": "JSON", "schema": json.dumps({"title": name, "type": "object", "properties": properties})}


def request_rate(*arguments: str) -> float:
    output = subprocess.check_output(["wrk", "-t1", "-c16", f"-d{SECONDS}s", *arguments], text=True)
    assert "Non-2xx" not in output, output
    return float(re.findall(r"Requests/sec:\s+(\S+)", output)[0])


def compare(name: str, measured: Callable[[], float], baseline: Callable[[], float]) -> None:
    """Prints the ratio of two rates, from pairs of runs in alternating order. The first pair only warms up."""
    pairs = [(measured(), baseline()) if number % 2 else (baseline(), measured())[::-1] for number in range(PAIRS + 1)][1:]
    ratios = sorted(first / second for first, second in pairs)
    rates = " against ".join(f"{statistics.median(side):,.0f}" for side in zip(*pairs, strict=True))
    print(f"{name}: {rates} requests/s; ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")


def lookups() -> None:
    with demo(OTTLA, "--quiet", nodes=1) as cluster:
        base = f"http://{cluster.nodes[0]['http']}"
        call("POST", f"{base}/subjects/s/versions", schema(0))
        rates = [request_rate(f"{base}/schemas/ids/1") for _ in range(PAIRS)]
        print(f"lookups: {statistics.median(rates):,.0f} requests/s")


def lookups_against(karapace: str) -> None:
    port = free_port()
    with demo(OTTLA, "--quiet", nodes=1) as cluster:
        [node] = cluster.nodes
        call("POST", f"http://{node['http']}/subjects/s/versions", schema(0))
        ours, theirs = (f"http://{address}/schemas/ids/1" for address in [node["http"], f"127.0.0.1:{port}"])
        settings = {
            "KARAPACE_BOOTSTRAP_URI": node["kafka"],
            "KARAPACE_KARAPACE_REGISTRY": "true",
            "KARAPACE_HOST": "127.0.0.1",
            "KARAPACE_PORT": str(port),
            "KARAPACE_LOG_LEVEL": "ERROR",
        }
        with running(karapace, env=os.environ | settings, stdout=subprocess.DEVNULL) as process:
            # Karapace reads the topic again after it has become the primary.
            is_ready = False
            while not is_ready and process.poll() is None:
                time.sleep(1)
                with suppress(OSError):
                    is_ready = json.loads(call("GET", f"http://127.0.0.1:{port}/master_available"))["master_available"]
            compare("lookups", partial(request_rate, ours), partial(request_rate, theirs))


def load() -> None:
    """A node reads a topic that it does not own at the first request, so that request times the replay."""
    with demo(OTTLA, "--quiet", nodes=3) as cluster:
        topic = f"http://{cluster.nodes[0]['http']}/v1/topics/_schemas"
        call("PUT", topic, {"partitions": 1})
        for first in range(1, SCHEMAS, 10):
            records = []
            for version, number in enumerate(range(first, first + 10), 1):
                place = {"subject": f"s{first}", "version": version}
                key = {"keytype": "SCHEMA", **place, "magic": 1}
                records.append({"key": key, "value": {**place, "id": number, **schema(number)}})
            call("POST", f"{topic}/records", {"records": records})
        for node in cluster.nodes:
            started = time.monotonic()
            call("GET", f"http://{node['http']}/schemas/ids/{SCHEMAS}")
            print(f"load: {time.monotonic() - started:.2f} s")


match sys.argv[2:]:
    case ["lookups"]:
        lookups()
    case ["lookups", program]:
        lookups_against(program)
    case ["load"]:
        load()
    case _:
        sys.exit(__doc__)
