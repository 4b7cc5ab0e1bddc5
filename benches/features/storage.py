"""Work on whole logs: compaction, tiering, comparisons, moves and copies."""

import json

from . import reads, topics
from .cluster import wait_until
from .readers import Reader
from .trial import Trial, expect, unique


def filled(trial: Trial, config: dict[str, str] | None = None, **fields: int) -> str:
    topic = topics.create(trial, config, **fields)
    topics.fill(trial, topic, trial.size)
    return topic


def compact(trial: Trial) -> None:
    """Compacts a topic that has each key twice."""
    # Both records of a key are in the same partition if the number of keys is a multiple of the partitions.
    keys = max(1, trial.size // 2 // trial.variant.partitions) * trial.variant.partitions
    topic = topics.create(trial)
    topics.fill(trial, topic, 2 * keys, keys=keys)
    with trial.cluster.checking_promptly(), trial.timed(2 * keys, "record"):
        trial.http.call("PATCH", f"/v1/topics/{topic}/config?accept_loss=true", {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"})
        wait_until(f"{topic} has {keys} records", lambda: topics.count(trial.cluster, topic) == keys, pause_seconds=0.05)


def upload(trial: Trial) -> None:
    topic = filled(trial, {"remote.storage.enable": "false"})
    with trial.cluster.checking_promptly(), trial.timed(trial.size, "record"):
        topics.evict_at_next_check(trial, topic)
    topics.expect_records(trial.cluster, topic, trial.size)


def read_evicted(trial: Trial, reader: Reader) -> None:
    """Uses a new topic, because a shared one would be in the node's block cache."""
    topic = filled(trial)
    topics.evict(trial, topic)
    reads.read_all(trial, topic, reader)


def compare_replicas(trial: Trial) -> None:
    topic = topics.backlog(trial)
    with trial.timed(trial.size, "record"):
        report = json.loads(trial.cluster.ottla("cluster", "compare", "--topic", topic, "--format", "json"))
    expect("records compared", sum(log["records"] for log in report["logs"]), trial.size)


def move(trial: Trial) -> None:
    """Moves the only replica of each partition to the next node."""
    topic = filled(trial, replication_factor=1)

    def replicas() -> list[list[int]]:
        return [it["replicas"] for it in trial.http.call("GET", f"/v1/topics/{topic}")["partitions"]]

    targets = [[node % trial.variant.nodes + 1] for [node] in replicas()]
    moves = [{"topic": topic, "partition": number, "replicas": target} for number, target in enumerate(targets)]
    with trial.timed(trial.size, "record"):
        trial.http.call("POST", "/v1/moves", {"partitions": moves})
        wait_until("the replicas have moved", lambda: not trial.http.call("GET", "/v1/moves")["moves"], pause_seconds=0.05)
    expect("replicas", replicas(), targets)
    topics.expect_records(trial.cluster, topic, trial.size)


def back_up(trial: Trial, topic: str) -> None:
    trial.cluster.ottla("backup", "create", trial.directory / "backup", "--topics", topic)


def verify(trial: Trial) -> None:
    report = json.loads(trial.cluster.ottla("backup", "verify", trial.directory / "backup", "--format", "json"))
    expect("records in the backup", report["records"], trial.size)


def create_backup(trial: Trial) -> None:
    topic = topics.backlog(trial)
    with trial.timed(trial.size, "record"):
        back_up(trial, topic)
    verify(trial)


def verify_backup(trial: Trial) -> None:
    back_up(trial, topics.backlog(trial))
    with trial.timed(trial.size, "record"):
        verify(trial)


def restore(trial: Trial) -> None:
    topic, copy = topics.backlog(trial), unique("restored")
    back_up(trial, topic)
    with trial.timed(trial.size, "record"):
        trial.cluster.ottla("backup", "restore", trial.directory / "backup", "--topic", topic, "--as", copy)
    trial.cleanup.callback(topics.delete, trial.cluster, copy)
    topics.expect_records(trial.cluster, copy, trial.size)


def mirror(trial: Trial) -> None:
    topic = filled(trial)
    target = trial.watch(trial.clusters.get(trial.variant.deployment, role="target"))
    # Only a context can give the source its own CA and password.
    source = trial.cluster.environment
    flags = [f"--{name.lower()}={source[f'OTTLA_{name}']}" for name in ["SERVER", "CA", "CREDENTIALS"] if f"OTTLA_{name}" in source]
    target.ottla("context", "add", "source", "--replace", *flags)
    with trial.timed(trial.size, "record"):
        target.ottla("mirror", "--from", "source", "--topics", topic, "--once")
    trial.cleanup.callback(topics.delete, target, topic)
    topics.expect_records(target, topic, trial.size)
