"""The ways to read a topic from its start.

A reader yields the number of records in each response, which is 0 after a wait without any. The operations of `reads` and `queues`
use the same readers for a backlog and for live records.
"""

import json
import re
import signal
import struct
import subprocess
from collections.abc import Callable, Iterator
from http.client import HTTPResponse
from io import BufferedIOBase
from typing import Any, cast

import launcher
from confluent_kafka import Consumer, KafkaException, Message, TopicPartition
from demo_cluster import BATCHES, MIB

from .cluster import EVENTS, JSON, NDJSON, V2_JSON
from .trial import Trial, unique

Reader = Callable[[Trial, str], Iterator[int]]

WAIT_MS = 1000
# Every JSON format has this once per record, and no order contains it. Counting it keeps the client from slowing the node's reads.
RECORD_MARK = b'"timestamp":'
DECODED_MARK = b'"decoded":'


def pages(query: str = "", mark: bytes = RECORD_MARK) -> Reader:
    """Fetches JSON pages of the whole topic."""

    def read(trial: Trial, topic: str) -> Iterator[int]:
        http, offsets = trial.connect(), "offset=earliest"
        while True:
            page = http.get(f"/v1/topics/{topic}/records?{offsets}&wait_ms={WAIT_MS}{query}").read()
            partitions, _ = json.JSONDecoder().raw_decode(page.rpartition(b'"partitions":')[2].decode())
            offsets = "offsets=" + ",".join(f"{it['partition']}:{it['next_offset']}" for it in partitions)
            yield page.count(mark)

    return read


def count_in_batches(page: bytes) -> int:
    count = position = 0
    while position < len(page):
        length, records = struct.unpack_from(">8xi45xi", page, position)
        count += records
        position += 12 + length
    return count


def partition_pages(media: str, prefix: str = "/v1", query: str = "") -> Reader:
    """Fetches one partition after the other, up to its end."""

    def read(trial: Trial, topic: str) -> Iterator[int]:
        for partition in trial.http.call("GET", f"/v1/topics/{topic}")["partitions"]:
            offset = 0
            while offset < partition["high_watermark"]:
                page = trial.http.get(f"{prefix}/topics/{topic}/partitions/{partition['partition']}/records?offset={offset}{query}", media)
                count = count_in_batches(page.read()) if media == BATCHES else page.read().count(RECORD_MARK)
                offset += count
                yield count

    return read


def count_in_stream(stream: BufferedIOBase, mark: bytes) -> Iterator[int]:
    # A mark may be split between two reads.
    rest = b""
    while chunk := stream.read1(MIB):
        text = rest + chunk
        rest = text[len(text) - len(mark) + 1 :]
        yield text.count(mark)


def topic_events(trial: Trial, topic: str) -> Iterator[int]:
    return count_in_stream(trial.connect().get(f"/v1/topics/{topic}/records", EVENTS), RECORD_MARK)


def topic_lines(trial: Trial, topic: str) -> Iterator[int]:
    return count_in_stream(trial.connect().get(f"/v1/topics/{topic}/records?follow=true", NDJSON), RECORD_MARK)


def group_events(trial: Trial, topic: str) -> Iterator[int]:
    path = f"/v1/groups/{unique('group')}/records?topics={topic}&auto_commit=true"
    return count_in_stream(trial.connect().get(path, EVENTS), RECORD_MARK)


def next_path(response: HTTPResponse) -> str:
    return str(re.findall(r"<(.*?)>", response.headers["link"])[0])


def follow_links(trial: Trial, path: str, media: str) -> Iterator[int]:
    http = trial.connect()
    while True:
        response = http.get(path, media)
        path = next_path(response)
        yield response.read().count(RECORD_MARK)


def polls(media: str = JSON, query: str = "") -> Reader:
    """Polls as the only member of a new group."""

    def read(trial: Trial, topic: str) -> Iterator[int]:
        members = f"/v1/groups/{unique('group')}/members"
        member = trial.http.call("POST", members, {"topics": [topic]})
        trial.cleanup.callback(trial.http.call, "DELETE", f"{members}/{member['member_id']}")
        return follow_links(trial, f"{member['next']}&wait_ms={WAIT_MS}{query}", media)

    return read


def v2_consumer(trial: Trial, topic: str) -> Iterator[int]:
    group = f"/consumers/{unique('group')}"
    instance = f"{group}/instances/reader"
    trial.http.call("POST", group, {"name": "reader", "format": "json", "auto.offset.reset": "earliest"})
    trial.cleanup.callback(trial.http.call, "DELETE", instance)
    trial.http.call("POST", f"{instance}/subscription", {"topics": [topic]})
    return follow_links(trial, f"{instance}/records?delivery=0&timeout={WAIT_MS}", V2_JSON)


def consumer(trial: Trial, settings: dict[str, Any] | None = None) -> Consumer:
    # By default, librdkafka pauses for a second whenever its own queue is full.
    defaults = {"group.id": unique("group"), "auto.offset.reset": "earliest", "fetch.queue.backoff.ms": 1}
    client = Consumer(trial.cluster.kafka | defaults | (settings or {}))
    trial.cleanup.callback(client.close)
    return client


def count_messages(messages: list[Message]) -> int:
    for message in messages:
        if error := message.error():
            raise KafkaException(error)
    return len(messages)


def consume(client: Consumer) -> Iterator[int]:
    while True:
        # A wait for many messages would last until all of them have arrived.
        yield count_messages(client.consume(10_000, 0) or client.consume(1, WAIT_MS / 1000))


def kafka(settings: dict[str, Any] | None = None) -> Reader:
    """Fetches all partitions without joining a group."""

    def read(trial: Trial, topic: str) -> Iterator[int]:
        client = consumer(trial, {"enable.auto.commit": False} | (settings or {}))
        client.assign([TopicPartition(topic, number, 0) for number in range(trial.variant.partitions)])
        return consume(client)

    return read


def kafka_group(trial: Trial, topic: str) -> Iterator[int]:
    client = consumer(trial)
    client.subscribe([topic])
    return consume(client)


def following_command(trial: Trial, topic: str) -> Iterator[int]:
    """Runs `ottla consume` until the trial ends."""
    command = [*launcher.DIE_WITH_PARENT, trial.cluster.binary, "consume", topic, "--quiet"]
    running = launcher.running(*command, stop=signal.SIGINT, stdout=subprocess.PIPE, env=trial.cluster.environment)
    process = trial.cleanup.enter_context(running)
    trial.watched.append(lambda: [process.pid])
    return count_in_stream(cast(BufferedIOBase, process.stdout), b"\n")


def command(*flags: str, joins_group: bool = False) -> Reader:
    """Runs `ottla consume` up to the end of the topic."""

    def read(trial: Trial, topic: str) -> Iterator[int]:
        group = ["--group", unique("group")] if joins_group else []
        yield trial.cluster.ottla("consume", topic, "--no-follow", *group, *flags).count(b'"status')

    return read
