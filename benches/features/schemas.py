"""Writes with schemas, and the schema registry."""

import itertools
from collections.abc import Callable, Sequence
from functools import partial

from . import orders, topics, writes
from .cluster import JSON
from .trial import Trial, expect, unique
from .writes import Writer

REGISTRY_REQUESTS = 5
SCHEMA_NOT_FOUND = 40403
V2_AVRO = "application/vnd.kafka.avro.v2+json"


def http_encoder(schema_id: int) -> Writer:
    return writes.Http(writes.NATIVE, JSON, lambda values: encoded_body(values, schema_id))


def encoded_body(values: Sequence[str], schema_id: int) -> bytes:
    return topics.records_body([f"{{{topics.value_field(value, schema_id)}}}" for value in values])


def v2_avro_encoder(schema_id: int) -> Writer:
    head = f'{{"value_schema_id":{schema_id},'.encode()
    return writes.Http(writes.V2, V2_AVRO, lambda values: head + writes.as_json(values)[1:])


def v3_encoder(schema_id: int) -> Writer:
    return writes.Http(writes.V3, JSON, lambda values: writes.as_ndjson([f'{{"schema_id":{schema_id},"data":{it}}}' for it in values]))


def command_encoder(schema_id: int) -> Writer:
    return writes.command("--value-schema-id", str(schema_id))


def encode(trial: Trial, language: str, encoder: Callable[[int], Writer]) -> None:
    topic = topics.create(trial)
    writes.write_to(trial, topic, encoder(topics.register(trial, topic, orders.schema(language))))


def validate(trial: Trial, is_validated: bool) -> None:
    """Writes values in the registry's wire format with a Kafka producer."""
    topic = topics.create(trial, {"confluent.value.schema.validation": str(is_validated).lower()})
    header = b"\0" + topics.register(trial, topic, orders.schema("JSON")).to_bytes(4, "big")
    writes.write_to(trial, topic, partial(writes.kafka, prefix=header))


def write_with_patterns(trial: Trial, topic_count: int) -> None:
    """Writes single records to topics in turn. Each has its own JSON Schema, with three patterns that no other one has."""
    requests = {}
    for number in range(topic_count):
        topic = topics.create(trial)
        patterns = {name: f"{pattern}|^none-{number}$" for name, pattern in orders.PATTERNS.items()}
        schema_id = topics.register(trial, topic, orders.json_schema(f"Order{number}", patterns))
        requests[topic] = (f"/v1/topics/{topic}/records", encoded_body([orders.order(0, trial.variant.record_bytes)], schema_id))
    # Every schema is compiled once, whatever the cache does afterwards.
    for path, body in requests.values():
        trial.http.post(path, body)
    with trial.timed(trial.size, "record"):
        for path, body in itertools.islice(itertools.cycle(requests.values()), trial.size):
            trial.http.post(path, body)
    expect("records", sum(topics.count(trial.cluster, topic) for topic in requests), topic_count + trial.size)


def new_version() -> dict[str, str]:
    """Returns a schema that differs from all earlier ones, and is compatible with them."""
    fields = [{"name": name, "type": "string", "default": ""} for name in [*orders.FIELDS, unique("extra").replace("-", "_")]]
    return orders.avro_schema(fields)


def subject_with_versions(trial: Trial) -> str:
    """Returns a subject with `size` versions. Trials share it, so they must remove the versions that they add."""
    contents = ("subject", trial.size)
    if contents not in trial.cluster.shared:
        subject = unique("subject")
        for _ in range(trial.size):
            trial.http.call("POST", f"/subjects/{subject}/versions", new_version())
        trial.cluster.shared[contents] = subject
    return trial.cluster.shared[contents]


def register(trial: Trial, query: str = "", compatibility: str = "BACKWARD") -> None:
    subject = subject_with_versions(trial)
    versions = f"/subjects/{subject}/versions"
    trial.http.call("PUT", f"/config/{subject}", {"compatibility": compatibility})
    with trial.timed(REGISTRY_REQUESTS, "request"):
        for _ in range(REGISTRY_REQUESTS):
            trial.http.call("POST", f"{versions}{query}", new_version())
    added = trial.http.call("GET", versions)[trial.size :]
    expect("new versions", len(added), REGISTRY_REQUESTS)
    for version in added:
        trial.http.call("DELETE", f"{versions}/{version}")
        trial.http.call("DELETE", f"{versions}/{version}?permanent=true")


def look_up_absent(trial: Trial) -> None:
    subject = subject_with_versions(trial)
    with trial.timed(REGISTRY_REQUESTS, "request"):
        codes = [trial.http.call("POST", f"/subjects/{subject}", new_version(), status=404)["error_code"] for _ in range(REGISTRY_REQUESTS)]
    expect("error codes", set(codes), {SCHEMA_NOT_FOUND})


def check_by_command(trial: Trial) -> None:
    """`ottla schema check` fails unless the registry would accept the schema."""
    subject, path = subject_with_versions(trial), trial.directory / "order.avsc"
    trial.http.call("PUT", f"/config/{subject}", {"compatibility": "BACKWARD"})
    path.write_text(new_version()["schema"])
    with trial.timed(1, "command"):
        trial.cluster.ottla("schema", "check", subject, path)
