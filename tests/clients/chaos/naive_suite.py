"""Checks that the shortest programs, those in naive/, lose nothing and store nothing twice.

    naive_suite.py OTTLA RUST_EXAMPLES REPORT_DIRECTORY
"""

import json
import os
import re
import sys
import time
from contextlib import chdir, closing, suppress
from functools import cache
from pathlib import Path
from threading import Event

from confluent_kafka import Consumer
from harness.processes import DEADLINE, WORK, Process
from harness.proxy import MINIMAL, ReverseProxy
from harness.steps import assert_equal, run_steps
from harness.web import Exchange, WebCluster, serving
from host import naive_command
from samples import EXAMPLES
from suite import Run

OTTLA, RUST_EXAMPLES, REPORTS = (Path(argument).resolve() for argument in sys.argv[1:])
# By default, librdkafka looks for new partitions this often.
METADATA_REFRESH_SECONDS = 300
VALUES = [str(number) for number in range(101)]


@cache
def cluster() -> WebCluster:
    """Starts on first use, so that it takes no CPU time from the runs of `ottla chaos`."""
    return WebCluster(str(OTTLA))


def survive_chaos(names: list[str]) -> None:
    runs = [Run(names, int(seed)) for seed in os.environ.get("CHAOS_SEEDS", "1 2 3").split()]
    for run in runs:
        run.execute(str(OTTLA), WORK, REPORTS)
    assert_equal([error for run in runs for error in run.errors], [])


def http_programs_survive_chaos() -> None:
    survive_chaos(["curl-naive", "module-naive", "cli-naive"])


def http_programs_survive_chaos_behind_nginx() -> None:
    survive_chaos(["curl-nginx", "module-nginx"])


def kafka_programs_survive_chaos() -> None:
    survive_chaos(["librdkafka-naive", "aio-naive"])


def rust_programs_survive_chaos() -> None:
    survive_chaos(["rust-naive"])


def filled_topic() -> str:
    topic = cluster().new_topic()
    cluster().append(topic, VALUES[:-1])
    return topic


def abandon(nginx: ReverseProxy, path: str, topic: str) -> None:
    """Reads only the start of a poll, all of which nginx has taken from the node, and then adds a record."""
    with nginx.open("GET", path) as response:
        assert_equal((response.status, len(response.read(20))), (200, 20))
    cluster().append(topic, VALUES[-1:])


def check_abandoned_download(nginx: ReverseProxy, client: str) -> None:
    topic, abandoned = filled_topic(), Event()

    def answer(exchange: Exchange) -> tuple[int, bytes] | None:
        if exchange.action == "records" and not abandoned.is_set():
            abandoned.set()
            abandon(nginx, exchange.path, topic)
            return None
        # The last poll is still open when nginx stops.
        with suppress(ConnectionError), nginx.open(exchange.command, exchange.path, json.loads(exchange.body or "null")) as response:
            return response.status, response.read()
        return None

    with chdir(WORK), serving(answer) as url, Process(naive_command(client, "consume", url, topic)) as consumer:
        consumer.until("the last record arrives", lambda: VALUES[-1] in consumer.output().splitlines())
        assert_equal([line for line in consumer.output().splitlines() if line.isdigit()], VALUES)


def a_download_abandoned_behind_nginx_loses_nothing() -> None:
    with ReverseProxy("nginx", cluster().urls, MINIMAL["nginx"]) as nginx:
        for client in ("curl", "module"):
            check_abandoned_download(nginx, client)


def a_bare_poll_behind_nginx_is_refused_with_the_url_to_use() -> None:
    topic = filled_topic()
    with ReverseProxy("nginx", cluster().urls, MINIMAL["nginx"]) as nginx:
        member = nginx.json("POST", f"/v1/groups/{topic}/members", {"topics": [topic]})["member_id"]
        poll = f"/v1/groups/{topic}/members/{member}/records?wait_ms=30000"
        abandon(nginx, poll, topic)
        with nginx.open("GET", poll) as response:
            error = json.load(response)
        assert_equal((response.status, error.get("error_code")), (400, 40011))
        [remedy] = re.findall(r"/v1/\S+", error["message"])
        assert_equal([record["value"] for record in nginx.json("GET", remedy)["records"]], VALUES)


def default_kafka_groups_read_added_partitions_from_their_start() -> None:
    topic = cluster().new_topic()

    def member(group: str) -> closing[Consumer]:
        consumer = Consumer({"bootstrap.servers": cluster().addresses, "group.id": f"{topic}-{group}"})
        consumer.subscribe([topic])
        return closing(consumer)

    def await_reading(consumer: Consumer) -> None:
        """A new group starts at the end, so only its first record shows that it has started."""
        deadline = time.monotonic() + DEADLINE
        while (message := consumer.poll(0.5)) is None or message.error():
            assert time.monotonic() < deadline, "the group does not start"
            cluster().append(topic, ["early"])

    def await_all(consumer: Consumer, group: str) -> None:
        missing, deadline = set(VALUES), time.monotonic() + METADATA_REFRESH_SECONDS + DEADLINE
        while missing:
            assert time.monotonic() < deadline, f"the {group} group lacks {len(missing)} records"
            missing -= {message.value().decode() for message in consumer.consume(100, 1) if not message.error()}

    with member("stopped") as stopped:
        await_reading(stopped)
    with member("running") as running:
        await_reading(running)
        cluster().grow(topic, 4)
        records = [{"partition": int(value) % 4, "value": value} for value in VALUES]
        cluster().api("POST", f"/v1/topics/{topic}/records", {"records": records})
        with member("stopped") as resumed:
            await_all(resumed, "stopped")
        await_all(running, "running")


STEPS = [
    http_programs_survive_chaos,
    http_programs_survive_chaos_behind_nginx,
    kafka_programs_survive_chaos,
    rust_programs_survive_chaos,
    a_download_abandoned_behind_nginx_loses_nothing,
    a_bare_poll_behind_nginx_is_refused_with_the_url_to_use,
    default_kafka_groups_read_added_partitions_from_their_start,
]
os.environ |= {"OTTLA": str(OTTLA), "RUST_EXAMPLES": str(RUST_EXAMPLES), "PYTHONPATH": f"{Path(__file__).resolve().parents[1]}:{EXAMPLES}/python"}
REPORTS.mkdir(parents=True, exist_ok=True)
run_steps("naive", STEPS)
