"""Creating, deleting and listing topics and groups."""

import json
from collections.abc import Callable
from typing import Protocol

from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from . import groups, topics
from .cluster import DEADLINE_SECONDS
from .trial import Trial, expect, unique

LISTINGS = 5


class Admin(Protocol):
    """The administration of one interface."""

    def create_topic(self, name: str, partitions: int) -> None: ...
    def delete_topic(self, name: str) -> None: ...
    def count_topics(self) -> int: ...
    def count_groups(self) -> int: ...


class Native:
    def __init__(self, trial: Trial) -> None:
        self.http = trial.http

    def create_topic(self, name: str, partitions: int) -> None:
        self.http.call("PUT", f"/v1/topics/{name}", {"partitions": partitions})

    def delete_topic(self, name: str) -> None:
        self.http.call("DELETE", f"/v1/topics/{name}")

    def count_topics(self) -> int:
        return len(self.http.call("GET", "/v1/topics")["topics"])

    def count_groups(self) -> int:
        return len(self.http.call("GET", "/v1/groups")["groups"])


class V3:
    def __init__(self, trial: Trial) -> None:
        self.http, self.path = trial.http, trial.cluster.v3()

    def create_topic(self, name: str, partitions: int) -> None:
        self.http.call("POST", f"{self.path}/topics", {"topic_name": name, "partitions_count": partitions})

    def delete_topic(self, name: str) -> None:
        self.http.call("DELETE", f"{self.path}/topics/{name}")

    def count_topics(self) -> int:
        return len(self.http.call("GET", f"{self.path}/topics")["data"])

    def count_groups(self) -> int:
        return len(self.http.call("GET", f"{self.path}/consumer-groups")["data"])


class Kafka:
    def __init__(self, trial: Trial) -> None:
        self.client = AdminClient(trial.cluster.kafka)
        # This connects.
        self.count_topics()

    def create_topic(self, name: str, partitions: int) -> None:
        self.client.create_topics([NewTopic(name, partitions)])[name].result(DEADLINE_SECONDS)

    def delete_topic(self, name: str) -> None:
        self.client.delete_topics([name])[name].result(DEADLINE_SECONDS)

    def count_topics(self) -> int:
        return len(self.client.list_topics(timeout=DEADLINE_SECONDS).topics)

    def count_groups(self) -> int:
        return len(self.client.list_consumer_groups().result(DEADLINE_SECONDS).valid)


class Command:
    def __init__(self, trial: Trial) -> None:
        self.ottla = trial.cluster.ottla

    def create_topic(self, name: str, partitions: int) -> None:
        self.ottla("topic", "create", name, "--partitions", partitions)

    def delete_topic(self, name: str) -> None:
        self.ottla("topic", "delete", name, "--yes")

    def count_topics(self) -> int:
        return len(json.loads(self.ottla("topic", "list", "--format", "json")))

    def count_groups(self) -> int:
        return len(json.loads(self.ottla("group", "list", "--format", "json")))


Interface = Callable[[Trial], Admin]


def create_topic(trial: Trial, interface: Interface) -> None:
    admin, topic = interface(trial), unique("created")
    with trial.timed(trial.size, "partition"):
        admin.create_topic(topic, trial.size)
        # Replicas start after the response, and a count needs all of them.
        partitions = trial.http.call("GET", f"/v1/topics/{topic}/counts")["partitions"]
    topics.delete(trial.cluster, topic)
    expect("partitions", len(partitions), trial.size)


def delete_topic(trial: Trial, interface: Interface) -> None:
    admin, topic = interface(trial), topics.create_lasting(trial, partitions=trial.size)
    with trial.timed(trial.size, "partition"):
        admin.delete_topic(topic)
        # The files are removed after the response.
        trial.settle()
    trial.http.call("GET", f"/v1/topics/{topic}", status=404)


def populate(trial: Trial) -> None:
    """Selects a cluster with exactly `size` topics and as many groups."""
    trial.cluster = trial.watch(trial.clusters.get(trial.variant.deployment, role=f"{trial.size} topics"))
    for _ in range(Native(trial).count_topics(), trial.size):
        groups.commit_over_http(trial, unique("group"), topics.create_lasting(trial))(0)


def repeat_listing(trial: Trial, count: Callable[[], int], unit: str) -> None:
    with trial.timed(LISTINGS * trial.size, unit):
        counts = {count() for _ in range(LISTINGS)}
    expect(f"{unit}s", counts, {trial.size})


def list_topics(trial: Trial, interface: Interface) -> None:
    populate(trial)
    repeat_listing(trial, interface(trial).count_topics, "topic")


def list_topics_over_v2(trial: Trial) -> None:
    populate(trial)
    repeat_listing(trial, lambda: len(trial.http.call("GET", "/topics")), "topic")


def list_groups(trial: Trial, interface: Interface) -> None:
    populate(trial)
    repeat_listing(trial, interface(trial).count_groups, "group")
