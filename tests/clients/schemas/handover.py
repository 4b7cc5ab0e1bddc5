"""Hands the topic `_schemas` from Karapace to the built-in registry and back, and compares what both serve.

    handover.py OTTLA KARAPACE      KARAPACE is the program of an installed Karapace
"""

import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import httpx2

sys.path.append(str(Path(__file__).resolve().parents[3] / "benches"))
from launcher import demo, free_port, running

OTTLA, KARAPACE = sys.argv[1:]
DEADLINE = 300


@contextlib.contextmanager
def karapace(kafka, topic):
    """Runs Karapace on a topic, and yields its client once it accepts changes."""
    port = free_port()
    settings = {
        "KARAPACE_BOOTSTRAP_URI": kafka,
        "KARAPACE_KARAPACE_REGISTRY": "true",
        "KARAPACE_HOST": "127.0.0.1",
        "KARAPACE_PORT": str(port),
        "KARAPACE_TOPIC_NAME": topic,
        "KARAPACE_GROUP_ID": f"karapace-{port}",
        "KARAPACE_LOG_LEVEL": "ERROR",
    }
    with running(KARAPACE, env=os.environ | settings) as process:
        client = httpx2.Client(base_url=f"http://127.0.0.1:{port}", timeout=DEADLINE)
        end = time.monotonic() + DEADLINE
        while True:
            assert process.poll() is None and time.monotonic() < end, "Karapace did not start"
            with contextlib.suppress(httpx2.TransportError):
                if client.get("/master_available").json().get("master_available"):
                    break
            time.sleep(0.5)
        yield client


def call(registry, method, path, body=None):
    response = registry.request(method, path, json=body)
    assert response.is_success, f"{method} {response.url}: {response.text}"
    return response.json()


def schemas(name):
    """Returns registrations of all formats, each after those that it references."""
    money = {"type": "record", "name": "Money", "namespace": name, "fields": [{"name": "cents", "type": "long"}]}
    order = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": f"{name}.Money"}]}
    header = f'syntax = "proto3"; package {name};'
    line = 'import "tea.proto"; message Line { Tea tea = 1; map<string, int32> tags = 2; oneof size { int32 cups = 3; } }'
    return {
        f"{name}-money": {"schema": json.dumps(money)},
        f"{name}-order": {
            "schema": json.dumps(order),
            "references": [{"name": f"{name}.Money", "subject": f"{name}-money", "version": 1}],
        },
        f"{name}-tea": {"schemaType": "PROTOBUF", "schema": f"{header} message Tea {{ string name = 1; }}"},
        f"{name}-line": {
            "schemaType": "PROTOBUF",
            "schema": f"{header} {line}",
            "references": [{"name": "tea.proto", "subject": f"{name}-tea", "version": 1}],
        },
        f"{name}-json": {"schemaType": "JSON", "schema": json.dumps({"type": "object", "title": name})},
    }


def register_all(registry, name):
    return [call(registry, "POST", f"/subjects/{subject}/versions", body)["id"] for subject, body in schemas(name).items()]


def fill(registry, name):
    """Writes every kind of record. Returns the ids of `schemas`, and the highest id, which is deleted permanently."""
    ids = register_all(registry, name)
    call(registry, "PUT", f"/config/{name}-json", {"compatibility": "FULL"})
    for subject, deletions in [("version", ["/versions/1"]), ("soft", [""]), ("gone", ["", "?permanent=true"])]:
        schema = json.dumps({"type": "fixed", "name": f"{name}_{subject}", "size": 1})
        last = call(registry, "POST", f"/subjects/{name}-{subject}/versions", {"schema": schema})["id"]
        for deletion in deletions:
            call(registry, "DELETE", f"/subjects/{name}-{subject}{deletion}")
    return ids, last


def contents(registry):
    """Returns everything but the texts, which each registry prints in its own way."""
    live = call(registry, "GET", "/subjects")
    found = {}
    for subject in call(registry, "GET", "/subjects?deleted=true"):
        version = call(registry, "GET", f"/subjects/{subject}/versions/1?deleted=true")
        level = call(registry, "GET", f"/config/{subject}?defaultToGlobal=true")["compatibilityLevel"]
        found[subject] = (subject in live, level, version["id"], version.get("schemaType"), version.get("references"))
    return found


def main(node):
    url = f"http://{node['http']}"
    ottla = httpx2.Client(base_url=url, timeout=DEADLINE)

    def set_built_in(value):
        call(ottla, "PATCH", "/v1/topics/_schemas/config", {"schema.registry.builtin": value})

    with karapace(node["kafka"], "_schemas") as other:
        first, first_last = fill(other, "first")
        assert contents(ottla) == contents(other)
        print("karapace: read")

    set_built_in("true")
    assert register_all(ottla, "first") == first
    second, second_last = fill(ottla, "second")
    assert min(second) > first_last
    print("karapace: takeover")

    set_built_in("false")
    with karapace(node["kafka"], "_schemas") as other:
        assert register_all(other, "second") == second
        assert min(fill(other, "third")[0]) > second_last
        assert contents(ottla) == contents(other)
        print("karapace: return")

    set_built_in("true")
    with karapace(node["kafka"], "oracle") as other:
        verdicts = Path(__file__).with_name("verdicts.py")
        subprocess.run([sys.executable, verdicts, url, str(other.base_url), "1", "200"], check=True)


with demo(OTTLA, nodes=1) as cluster:
    main(cluster.nodes[0])
