"""Ordinary loads that must neither kill a node under a memory limit nor starve a client.

Run: [LIMIT_MIB=512] [STEPS='NAME…'] loads.py OTTLA. Each step has a new cluster.
"""

import json
import os
import random
import resource
import shutil
import socket
import struct
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from capped import DEADLINE_SECONDS, MIB, NODES, CappedCluster
from confluent_kafka import Consumer, Producer, TopicPartition

VALUE = random.Random(1).randbytes(50_000).hex().encode()


def together(*tasks):
    """Runs clients at once. Their threads get a low priority (on Linux), or they would leave the nodes no CPU time."""
    with ThreadPoolExecutor(len(tasks), initializer=partial(os.nice, 19)) as pool:
        return list(pool.map(lambda task: task(), tasks))


def produce(cluster, topic, partitions, count, value=VALUE, key=lambda _number: None, settings=None):
    """Writes `count` records to each partition, and fails unless all are acknowledged."""
    errors = []
    config = {"bootstrap.servers": cluster.servers, "enable.idempotence": True, "linger.ms": 100, "log_level": 0}
    reports = {"on_delivery": lambda error, _: errors.append(error), "delivery.report.only.error": True}
    producer = Producer({**config, **reports, "queue.buffering.max.messages": 0, **(settings or {})})
    for partition in partitions:
        for number in range(count):
            producer.produce(topic, value, key(number), partition)
    cluster.until(lambda: producer.flush(1) == 0)
    assert not errors, errors[0]


def consume(cluster, topic, partitions, count, value=VALUE, start=None):
    """Reads `count` records of each partition with librdkafka's default sizes."""
    consumer = Consumer({"bootstrap.servers": cluster.servers, "group.id": "unused", "enable.auto.commit": False, "log_level": 0})
    if start:
        consumer.list_topics(topic, DEADLINE_SECONDS)
        start.wait(DEADLINE_SECONDS)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in partitions])
    positions = dict.fromkeys(partitions, 0)
    try:
        while min(positions.values()) < count:
            cluster.check()
            for record in consumer.consume(20, 0.5):
                assert not record.error(), record.error()
                assert record.offset() == positions[record.partition()]
                assert record.value() == value
                positions[record.partition()] += 1
    finally:
        consumer.close()


def read_pages(cluster, number, topic, partitions, count, value=VALUE):
    """Reads `count` records of each partition in large JSON pages, through any broker."""
    positions = dict.fromkeys(partitions, 0)
    text = value.decode()
    while min(positions.values()) < count:
        offsets = ",".join(f"{partition}:{offset}" for partition, offset in positions.items())
        page = cluster.call(number, "GET", f"/v1/topics/{topic}/records?offsets={offsets}&max_bytes=12000000")
        for record in json.loads(page)["records"]:
            assert record["offset"] == positions[record["partition"]]
            assert record["value"] == text
            positions[record["partition"]] += 1


def post(cluster, number, topic, partition, count, value):
    for sequence in range(count):
        key = {"idempotency-key": f"{number}-{sequence}"}
        cluster.call(number, "POST", f"/v1/topics/{topic}/partitions/{partition}/records", value, **key)


def connect(address):
    host, port = address.split(":")
    return socket.create_connection((host, int(port)))


def fetch_request(partitions, partition_bytes):
    """Returns a Fetch of version 4, for offset 0 of all partitions of `t`."""
    fetch = struct.pack(">hhihiiiibih1si", 1, 4, 0, -1, -1, 0, 1, 50 * MIB, 0, 1, 1, b"t", partitions)
    fetch += b"".join(struct.pack(">iqi", partition, 0, partition_bytes) for partition in range(partitions))
    return struct.pack(">i", len(fetch)) + fetch


def readers(cluster):
    """200 Kafka consumers and 50 HTTP readers catch up while producers of both protocols write."""
    cluster.create_topic("t", 48)
    cluster.create_topic("live", 6)
    produce(cluster, "t", range(48), 20)
    # Real clients on this machine cannot send their fetches as simultaneously as those on many machines do.
    burst = [connect(cluster.kafka[1]) for _ in range(200)]
    for connection in burst:
        connection.sendall(fetch_request(48, MIB))
    for connection in burst:
        with connection, suppress(ConnectionError):
            connection.recv(1)
    cluster.check()
    # Consumers that start one by one never need much memory at the same time.
    start = threading.Barrier(200)
    together(
        *(partial(consume, cluster, "t", range(number % 2, 48, 2), 20, start=start) for number in range(200)),
        *(partial(read_pages, cluster, number, "t", range(number % 8, 48, 8), 20) for number in range(50)),
        *(partial(produce, cluster, "live", [number], 100) for number in range(3)),
        *(partial(post, cluster, number, "live", number, 100, VALUE) for number in range(3, 6)),
    )
    consume(cluster, "live", range(6), 100)


def stalled_readers(cluster):
    """Clients that never read their responses do not stop the others."""
    cluster.create_topic("t", 3, config={"max.message.bytes": str(8 * MIB)})
    value = VALUE * 60
    produce(cluster, "t", range(3), 8, value, settings={"message.max.bytes": 8 * MIB})
    get = b"GET /v1/topics/t/records?max_bytes=50000000 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    with ExitStack() as sockets:
        for node in NODES * 40:
            sockets.enter_context(connect(cluster.kafka[node])).sendall(fetch_request(3, 50 * MIB))
            sockets.enter_context(connect(cluster.http[node])).sendall(get)
        together(partial(consume, cluster, "t", range(3), 8, value), partial(read_pages, cluster, 0, "t", range(3), 8, value))


def producers(cluster):
    cluster.create_topic("t", 12)
    cluster.create_topic("http", 12)
    together(
        *(partial(produce, cluster, "t", range(number % 4, 12, 4), 18) for number in range(200)),
        *(partial(post, cluster, number, "http", number % 12, 3, VALUE * 9) for number in range(120)),
    )
    consume(cluster, "t", range(12), 50 * 18)
    consume(cluster, "http", range(12), 30, VALUE * 9)


def tiny_records(cluster):
    """The results of these requests, and their records as JSON, are many times as large as the requests."""
    cluster.create_topic("t", 3)
    body = {"records": [{"value": 1}] * (cluster.limit // 3000)}
    together(*(partial(cluster.call, number, "POST", f"/topics/t/partitions/{number % 3}", body) for number in range(30)))
    follow = f"/v1/topics/t/records?follow=true&offset=earliest&max_records={len(body['records'])}"
    streams = together(*(partial(cluster.call, number, "GET", follow, accept="application/x-ndjson") for number in range(30)))
    assert all(stream.count(b'"offset"') == len(body["records"]) for stream in streams)


def large_records(cluster):
    """Records of nearly the largest size that the limit admits."""
    value = VALUE * (cluster.limit // 24 // len(VALUE))
    cluster.create_topic("t", 6, config={"max.message.bytes": str(32 * MIB)})
    together(
        *(partial(produce, cluster, "t", [number % 6], 1, value, settings={"message.max.bytes": 32 * MIB}) for number in range(12)),
        *(partial(post, cluster, number, "t", number % 6, 1, value) for number in range(12)),
    )
    together(
        *(partial(consume, cluster, "t", [number % 6], 4, value) for number in range(24)),
        *(partial(read_pages, cluster, number // 2, "t", [number % 6], 4, value) for number in range(12)),
    )


def compressed(cluster):
    """Batches that grow several hundred times."""
    value = b"x" * (cluster.limit // 2000)
    cluster.create_topic("t", 6)
    sizes = {"message.max.bytes": 32 * MIB, "batch.size": cluster.limit // 32, "linger.ms": 1000}
    codecs = ["zstd", "gzip", "lz4"] * 10
    together(
        *(
            partial(produce, cluster, "t", [number % 6], 60, value, settings={"compression.type": codec, **sizes})
            for number, codec in enumerate(codecs)
        )
    )
    together(*(partial(read_pages, cluster, number // 2, "t", [number % 6], 120, value) for number in range(30)))


def connections(cluster):
    """As many connections as one address may have, each after a request."""
    cluster.create_topic("t", 3)
    versions = struct.pack(">ihhih", 10, 18, 0, 0, -1)
    get = b"GET /v1/topics/t/records?wait_ms=30000 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    with ExitStack() as sockets:
        for _ in range(cluster.limit // MIB * 3 - 20):
            sockets.enter_context(connect(cluster.kafka[1])).sendall(versions)
            sockets.enter_context(connect(cluster.http[1])).sendall(get)
        produce(cluster, "t", range(3), 100)
        consume(cluster, "t", range(3), 100)


def queue_workers(cluster):
    cluster.create_topic("t", 24)
    cluster.cli("queue", "create", "q", "--topic", "t")
    value = b"x" * 100_000
    produce(cluster, "t", range(24), 400, value, settings={"compression.type": "zstd"})
    done = set()

    def work(number):
        receipts = []
        while len(done) < 24 * 400:
            request = {"max": 100, "max_bytes": 8 * MIB, "wait_ms": 500, "ack": receipts}
            records = json.loads(cluster.call(number, "POST", "/v1/queues/q/receive", request))["records"]
            done.update((record["partition"], record["offset"]) for record in records)
            receipts = [record["receipt"] for record in records]

    together(*(partial(work, number) for number in range(150)))


def returning_node(cluster):
    """A node catches up on many partitions at once."""
    cluster.create_topic("t", 800)
    cluster.stop(3)
    together(*(partial(produce, cluster, "t", range(number, 800, 2), 18) for number in range(2)))
    cluster.start_node(3)
    cluster.await_health()


def moves(cluster):
    cluster.create_topic("t", 48, replicas=1)
    produce(cluster, "t", range(48), 150)
    plan = cluster.work / "plan.json"
    plan.write_text(json.dumps({"partitions": [{"topic": "t", "partition": number, "replicas": NODES} for number in range(48)]}))
    cluster.cli("partition", "move", "--plan", plan, "--wait")
    consume(cluster, "t", range(48), 150)


def compaction(cluster):
    config = {"cleanup.policy": "compact", "segment.bytes": str(8 * MIB), "segment.ms": "2000", "min.cleanable.dirty.ratio": "0.01"}
    for topic in "abcd":
        cluster.create_topic(topic, 1, config=config)
        produce(cluster, topic, [0], 2_000_000, b"v", key=lambda number: str(number % 1_000_000))
    for topic in "abcd":
        first = partial(cluster.call, 0, "GET", f"/v1/topics/{topic}/partitions/0/records?max_records=1")
        cluster.until(lambda first=first: json.loads(first())["records"][0]["offset"] > 500_000)


def keys(cluster):
    """Indexes of six million keys are built while clients read and follow keys."""
    count, partitions = 250_000, range(24)
    cluster.create_topic("t", len(partitions))
    for partition in partitions:
        produce(cluster, "t", [partition], count, b"v", key=lambda number, partition=partition: f"{partition}-{number}")

    def read(number):
        for key in (f"{number % len(partitions)}-{offset}" for offset in range(number, count, 5000)):
            assert json.loads(cluster.call(number, "GET", f"/v1/topics/t/keys/{key}"))["key"] == key

    with ExitStack() as sockets:
        streams = [sockets.enter_context(connect(cluster.http[number % 3 + 1])) for number in range(cluster.limit // MIB * 4)]
        together(*(partial(read, number) for number in range(60)))
        for number, stream in enumerate(streams):
            get = f"GET /v1/topics/t/records?key=0-{number} HTTP/1.1\r\nHost: 127.0.0.1\r\nAccept: text/event-stream\r\n\r\n"
            stream.settimeout(DEADLINE_SECONDS)
            stream.sendall(get.encode())
            assert stream.recv(12) == b"HTTP/1.1 200"
        for number, stream in enumerate(streams):
            with stream.makefile("rb") as lines:
                assert f'"key":"0-{number}"'.encode() in next(line for line in lines if line.startswith(b"data:"))
    assert cluster.metric('ottla_memory_bytes{part="record_keys"}') <= len(NODES) * cluster.limit / 64


def restore(cluster):
    cluster.create_topic("t", 48)
    produce(cluster, "t", range(48), 150)
    cluster.cli("backup", "create", cluster.work / "backup")
    cluster.cli("topic", "delete", "t", "--yes")
    cluster.cli("backup", "restore", cluster.work / "backup")
    consume(cluster, "t", range(48), 150)


def tiering(cluster):
    cluster.create_topic("t", 9, config={"remote.storage.enable": "true", "local.retention.ms": "1000"})
    produce(cluster, "t", range(9), 700)
    # Only the metadata keeps its first segment.
    cluster.until(lambda: len(list(cluster.work.glob(f"node-*/segments/*/{0:020}.log"))) == len(NODES))
    together(*(partial(consume, cluster, "t", [number % 9], 700) for number in range(90)))
    assert cluster.metric("ottla_tier_downloaded_bytes") > 400 * MIB


STEPS = [readers, stalled_readers, producers, tiny_records, large_records, compressed, connections, queue_workers]
STEPS += [returning_node, moves, compaction, keys, restore, tiering]


def run(step):
    work = Path(tempfile.mkdtemp(prefix="ottla-memory-"))
    print(f"data and logs: {work}", flush=True)
    cluster = CappedCluster(work, sys.argv[1], int(os.environ.get("LIMIT_MIB", "512")) * MIB)
    try:
        for node in NODES:
            cluster.start_node(node)
        cluster.await_health()
        started = time.monotonic()
        step(cluster)
        seconds = time.monotonic() - started
        source = "cgroup" if cluster.groups[1] else "setting"
        assert cluster.metric(f'ottla_node_memory_limit_bytes{{source="{source}"}}') == 3 * cluster.limit
        cluster.until(lambda: cluster.metric('ottla_memory_bytes{part="reads"}') == 0)
        waits = cluster.metric("ottla_read_memory_waits_total")
    finally:
        cluster.close()
    shutil.rmtree(work)
    print(f"memory: {step.__name__}")
    peak = f"{cluster.peak // MIB} of {cluster.limit // MIB} MiB ({source})"
    print(f"measured: {step.__name__}: {peak}, {waits:.0f} reads waited, {cluster.refusals} HTTP retries, {seconds:.0f} s", flush=True)


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    by_name = {step.__name__: step for step in STEPS}
    for name in os.environ.get("STEPS", "").split() or by_name:
        run(by_name[name])
