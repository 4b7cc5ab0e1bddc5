"""The costs of a node itself: starts, idling, metrics and connections. Unless stated, `size` is the number of partitions."""

import json
import subprocess
import time

import launcher

from . import topics
from .cluster import started
from .trial import Trial, expect

IDLE_SECONDS = 0.5
SCRAPES = 5


def scrape(trial: Trial, path: str) -> None:
    topic = topics.create(trial, partitions=trial.size)
    with trial.timed(SCRAPES * trial.size, "partition"):
        pages = [trial.http.get(path, "text/plain").read() for _ in range(SCRAPES)]
    expect(f"scrapes that name {topic}", sum(topic.encode() in page for page in pages), SCRAPES)


def restart(trial: Trial) -> None:
    """The CPU time is that of the new process. The elapsed time includes the shutdown."""
    topic = topics.create(trial, partitions=trial.size)
    records = [{"partition": number, "value": "kept"} for number in range(trial.size)]
    trial.http.call("POST", f"/v1/topics/{topic}/records", {"records": records})
    with trial.timed(trial.size, "partition"):
        trial.cluster.restart()
        topics.expect_records(trial.cluster, topic, trial.size)


def idle(trial: Trial) -> None:
    topic = topics.create(trial, partitions=trial.size)
    with trial.timed(IDLE_SECONDS, "second"):
        time.sleep(IDLE_SECONDS)
    topics.expect_records(trial.cluster, topic, 0)


def start_demo(trial: Trial) -> None:
    """Starts a cluster of its own, and creates a topic. Its memory thus owes nothing to earlier trials."""
    with trial.timed(1, "start"):
        trial.cluster = trial.watch(trial.cleanup.enter_context(started(trial.clusters.binary, trial.variant.deployment)))
        topic = topics.create_lasting(trial, partitions=trial.size)
    topics.expect_records(trial.cluster, topic, 0)


def start_dev(trial: Trial) -> None:
    """`ottla dev` has none of the variants."""
    listeners = [f"--{name}=127.0.0.1:{launcher.free_port()}" for name in ["http", "kafka"]]
    command = [*launcher.DIE_WITH_PARENT, trial.clusters.binary, "dev", "--quiet", *listeners, f"--topic=orders:{trial.size}"]
    with trial.timed(1, "start"):
        process = trial.cleanup.enter_context(launcher.running(*command, stdout=subprocess.PIPE))
        assert process.stdout
        ready = json.loads(process.stdout.readline())
        trial.watched.append(lambda: [process.pid])
    expect("partitions", len(json.loads(launcher.request("GET", f"http://{ready['http']}/v1/topics/orders"))["partitions"]), trial.size)


def request(trial: Trial, reconnects: bool) -> None:
    """Sends `size` cheap requests that need a login on a secured cluster."""
    path = f"/v1/topics/{topics.backlog(trial, 1)}/partitions/0/records"
    count = 0
    with trial.timed(trial.size, "request"):
        for _ in range(trial.size):
            if reconnects:
                trial.http.close()
            count += len(trial.http.call("GET", path)["records"])
    expect("records read", count, trial.size)
