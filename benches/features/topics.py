"""Creates and fills the topics that operations work on."""

import time
from collections.abc import Sequence

from demo_cluster import EVICT_AT_ONCE, MIB

from . import orders
from .cluster import NDJSON, Cluster, wait_until
from .trial import Trial, expect, unique

BATCH_RECORDS = 1000
# Larger records come in smaller batches, to stay below the default `max.message.bytes`.
BATCH_BYTES_MAX = MIB // 2
# The timestamp of a backlog's first record. Each further one is a millisecond later.
FIRST_TIMESTAMP = int(time.time() - 86_400) * 1000


def chunks[Item](items: Sequence[Item], size: int) -> list[Sequence[Item]]:
    return [items[first : first + size] for first in range(0, len(items), size)]


def batch_records(trial: Trial) -> int:
    return min(BATCH_RECORDS, BATCH_BYTES_MAX // trial.variant.record_bytes)


def settings(trial: Trial) -> dict[str, str]:
    """Returns the topic settings of the variant. With them, the codec also applies to the interfaces that cannot select one."""
    codec = {} if trial.variant.codec == "none" else {"compression.type": trial.variant.codec}
    return codec | ({"remote.storage.enable": "true", "segment.bytes": str(4 * MIB)} if trial.variant.tier else {})


def create_lasting(trial: Trial, config: dict[str, str] | None = None, **fields: int) -> str:
    """Creates a topic that stays for later trials, and waits until it is readable. `fields` are those of the request."""
    topic = unique("orders")
    body = {"partitions": trial.variant.partitions, "config": settings(trial) | (config or {})} | fields
    trial.http.call("PUT", f"/v1/topics/{topic}", body)
    count(trial.cluster, topic)
    return topic


def create(trial: Trial, config: dict[str, str] | None = None, **fields: int) -> str:
    """Creates a topic for this trial."""
    topic = create_lasting(trial, config, **fields)
    trial.cleanup.callback(delete, trial.cluster, topic)
    return topic


def delete(cluster: Cluster, topic: str) -> None:
    cluster.http.call("DELETE", f"/v1/topics/{topic}?accept_loss=true")


def count(cluster: Cluster, topic: str) -> int:
    return sum(it["records"] for it in cluster.http.call("GET", f"/v1/topics/{topic}/counts")["partitions"])


def expect_records(cluster: Cluster, topic: str, expected: int) -> None:
    expect(f"records in {topic}", count(cluster, topic), expected)


def register(trial: Trial, topic: str, schema: dict[str, str]) -> int:
    return int(trial.http.call("POST", f"/subjects/{topic}-value/versions", schema)["id"])


def records_body(records: Sequence[str]) -> bytes:
    return f'{{"records":[{",".join(records)}]}}'.encode()


def value_field(value: str, schema_id: int | None) -> str:
    return f'"value":{value}' if schema_id is None else f'"value_schema":{{"id":{schema_id},"decoded":{value}}}'


def fill(trial: Trial, topic: str, size: int, batch: int | None = None, schema_id: int | None = None, keys: int | None = None) -> None:
    """Writes orders with `keys` different keys, or all different. The partitions take turns, and disputed orders have a header."""
    records = []
    for number, value in enumerate(orders.values(size, trial.variant.record_bytes)):
        headers = ',"headers":{"review":"manual"}' if orders.status(number) == "disputed" else ""
        key = orders.key(number % (keys or size))
        records.append(f'{{"key":"{key}","timestamp":{FIRST_TIMESTAMP + number},{value_field(value, schema_id)}{headers}}}')
    partitions = trial.variant.partitions
    for partition in range(partitions):
        path = f"/v1/topics/{topic}/partitions/{partition}/records?compression={trial.variant.codec}"
        for chunk in chunks(records[partition::partitions], batch or batch_records(trial)):
            trial.http.post(path, records_body(chunk))


def backlog(trial: Trial, size: int | None = None, batch: int | None = None, language: str | None = None) -> str:
    """Returns a topic of orders, in a schema language if one is given. Trials share it, so they must not change it."""
    size = size or trial.size
    contents = ("backlog", trial.variant, size, batch, language)
    if contents not in trial.cluster.shared:
        # Thousands of small batches would take seconds to sync.
        topic = create_lasting(trial, {"flush.policy": "os"} if batch else {})
        fill(trial, topic, size, batch, register(trial, topic, orders.schema(language)) if language else None)
        if trial.variant.tier:
            evict(trial, topic)
            # This fills the block cache, which only the first side would otherwise pay for.
            trial.http.get(f"/v1/topics/{topic}/search?key=absent", NDJSON).read()
        trial.cluster.shared[contents] = topic
    return trial.cluster.shared[contents]


def evict(trial: Trial, topic: str) -> None:
    with trial.cluster.checking_promptly():
        evict_at_next_check(trial, topic)


def evict_at_next_check(trial: Trial, topic: str) -> None:
    """Has all records of a topic moved to the tier, and waits for that."""
    path = f"/v1/topics/{topic}"
    ends = {it["partition"]: it["high_watermark"] for it in trial.http.call("GET", path)["partitions"] if it["high_watermark"]}
    # Only sealed segments are uploaded, and an idle one is sealed once it is this old.
    trial.http.call("PATCH", f"{path}/config?accept_loss=true", EVICT_AT_ONCE | {"segment.ms": "1"})

    def is_evicted() -> bool:
        nodes = trial.http.call("GET", f"/v1/tiering?topic={topic}")["nodes"]
        starts = {it["partition"]: it["local_start_offset"] for node in nodes for it in node["partitions"]}
        return all(starts.get(partition, 0) >= end for partition, end in ends.items())

    wait_until(f"{topic} is evicted", is_evicted, pause_seconds=0.05)
