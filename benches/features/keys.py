"""Reads, histories and conditional writes by key, and the cost of an index or of streams for other writes."""

import json

from . import orders, topics
from .reads import SMALL_BATCH_RECORDS
from .trial import Trial, expect

LOOKUPS = 100
EVENTS = 100
STREAMS = 500


def key_path(topic: str, number: int) -> str:
    return f"/v1/topics/{topic}/keys/{orders.key(number)}"


def newest(trial: Trial, query: str = "") -> None:
    """Reads evenly spaced keys of a backlog of small batches."""
    topic = topics.backlog(trial, batch=SMALL_BATCH_RECORDS)
    numbers = [trial.size * number // LOOKUPS for number in range(LOOKUPS)]
    # The first request builds the index.
    trial.http.call("GET", key_path(topic, 0))
    with trial.timed(LOOKUPS, "read"):
        found = [trial.http.call("GET", key_path(topic, number) + query)["key"] for number in numbers]
    expect("keys", found, [orders.key(number) for number in numbers])


def history(trial: Trial) -> None:
    """Reads histories of `EVENTS` records each, which are spread over the whole topic."""
    contents = ("histories", trial.variant, trial.size)
    if contents not in trial.cluster.shared:
        trial.cluster.shared[contents] = topics.create_lasting(trial, {"flush.policy": "os"}, partitions=1)
        topics.fill(trial, trial.cluster.shared[contents], trial.size, SMALL_BATCH_RECORDS, keys=trial.size // EVENTS)
    paths = [f"{key_path(trial.cluster.shared[contents], number)}/records" for number in range(min(10, trial.size // EVENTS))]
    trial.http.call("GET", paths[0])
    with trial.timed(len(paths), "history"):
        lengths = [len(trial.http.call("GET", path)["records"]) for path in paths]
    expect("records in each history", lengths, [EVENTS] * len(paths))


def put(trial: Trial, is_conditional: bool) -> None:
    path = key_path(topics.create(trial), 0)
    body = orders.order(0, trial.variant.record_bytes).encode()

    def write(headers: dict[str, str]) -> str:
        response = trial.http.open("PUT", path, body, headers)
        expect("records written", len(json.load(response)["offsets"]), 1)
        return response.headers["etag"]

    version = write({})
    with trial.timed(trial.size, "record"):
        for _ in range(trial.size):
            version = write({"if-match": version} if is_conditional else {})


def bulk(trial: Trial, is_indexed: bool) -> None:
    """Writes records with different keys. The last read includes all of them in the index, if there is one."""
    topic = topics.create(trial, {"key.index": "always" if is_indexed else "auto"})
    last = key_path(topic, trial.size - 1) if is_indexed else f"/v1/topics/{topic}/partitions/0/records?offset=-1"
    orders.values(trial.size, trial.variant.record_bytes)
    with trial.timed(trial.size, "record"):
        topics.fill(trial, topic, trial.size)
        trial.http.call("GET", last)
    topics.expect_records(trial.cluster, topic, trial.size)


def bulk_beside_streams(trial: Trial, streams: int) -> None:
    """Writes records while each stream follows a key that none of them has."""
    topic = topics.create(trial)
    responses = []
    for number in range(streams):
        connection = trial.connect()
        responses.append(connection.get(f"/v1/topics/{topic}/records?key=s{number}&offset=latest&follow=true", "application/x-ndjson"))
    orders.values(trial.size, trial.variant.record_bytes)
    with trial.timed(trial.size, "record"):
        topics.fill(trial, topic, trial.size)
    if streams:
        trial.http.call("POST", f"/v1/topics/{topic}/records", {"records": [{"key": f"s{it}", "value": ""} for it in range(streams)]})
    # A stream may send progress before its first record.
    first_keys = [next(it["key"] for it in map(json.loads, filter(bytes.strip, response)) if "key" in it) for response in responses]
    expect("the first key of each stream", first_keys, [f"s{number}" for number in range(streams)])
