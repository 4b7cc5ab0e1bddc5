"""Offset commits, and members that join a group."""

from collections.abc import Callable

from confluent_kafka import TopicPartition
from demo_cluster import Json

from . import readers, topics
from .cluster import wait_until
from .trial import Trial, expect, unique

# Prepares a client of a group, and returns the function that commits an offset of a topic's partition 0.
Committer = Callable[[Trial, str, str], Callable[[int], object]]


def offsets(topic: str, offset: int) -> Json:
    return {"offsets": [{"topic": topic, "partition": 0, "offset": offset}]}


def commit_over_http(trial: Trial, group: str, topic: str) -> Callable[[int], object]:
    return lambda offset: trial.http.call("PUT", f"/v1/groups/{group}/offsets", offsets(topic, offset))


def commit_over_v2(trial: Trial, group: str, topic: str) -> Callable[[int], object]:
    instance = f"/consumers/{group}/instances/reader"
    trial.http.call("POST", f"/consumers/{group}", {"name": "reader", "auto.commit.enable": "false"})
    trial.cleanup.callback(trial.http.call, "DELETE", instance)
    trial.http.call("POST", f"{instance}/assignments", {"partitions": [{"topic": topic, "partition": 0}]})
    # This API takes the offset of the last processed record.
    return lambda offset: trial.http.call("POST", f"{instance}/offsets", offsets(topic, offset - 1))


def commit_over_kafka(trial: Trial, group: str, topic: str) -> Callable[[int], object]:
    client = readers.consumer(trial, {"group.id": group, "enable.auto.commit": False})
    return lambda offset: client.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def commit(trial: Trial, committer: Committer) -> None:
    group = unique("group")
    commit_offset = committer(trial, group, topics.backlog(trial, (trial.size + 1) * trial.variant.partitions))
    # The first commit also finds the coordinator, and creates the group.
    commit_offset(1)
    with trial.timed(trial.size, "commit"):
        for offset in range(2, trial.size + 2):
            commit_offset(offset)
    expect("committed offsets", [it["offset"] for it in trial.http.call("GET", f"/v1/groups/{group}/offsets")["offsets"]], [trial.size + 1])


def join_over_http(trial: Trial) -> None:
    topic, members = topics.create(trial, partitions=trial.size), f"/v1/groups/{unique('group')}/members"
    with trial.timed(trial.size, "member"):
        paths = [f"{members}/{trial.http.call('POST', members, {'topics': [topic]})['member_id']}" for _ in range(trial.size)]
        for path in paths:
            trial.cleanup.callback(trial.http.call, "DELETE", path)

        def is_balanced() -> bool:
            # A member gives up and takes partitions only when it polls.
            for path in paths:
                trial.http.call("GET", f"{path}/records")
            return all(len(it["assigned"]) == 1 for it in trial.http.call("GET", members.removesuffix("/members"))["members"])

        wait_until("each member has a partition", is_balanced, pause_seconds=0.06)


def join_over_kafka(trial: Trial) -> None:
    topic = topics.create(trial, partitions=trial.size)
    # Members learn of a rebalance from their heartbeats, which are three seconds apart by default.
    settings = {"group.id": unique("group"), "heartbeat.interval.ms": 200, "fetch.wait.max.ms": 100}
    with trial.timed(trial.size, "member"):
        clients = [readers.consumer(trial, settings) for _ in range(trial.size)]
        for client in clients:
            client.subscribe([topic])

        def is_balanced() -> bool:
            expect("records read", sum(readers.count_messages(client.consume(1, 0)) for client in clients), 0)
            return all(len(client.assignment()) == 1 for client in clients)

        wait_until("each member has a partition", is_balanced)
