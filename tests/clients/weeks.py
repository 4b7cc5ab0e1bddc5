"""Lets weeks pass on three nodes with default settings, by moving their wall clock with libfaketime.

    weeks.py OTTLA

The monotonic clock stays real, so the nodes check retention more often than by default.
"""

import json
import signal
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection, HTTPException, HTTPResponse
from pathlib import Path
from typing import Any
from uuid import uuid4

from harness.processes import DEADLINE, WORK, output_of, until
from harness.steps import assert_equal, assert_mentions, run_steps
from launcher import Cluster

BINARY = sys.argv[1]
DAY_SECONDS = 86_400
WEEK_MS = 7 * DAY_SECONDS * 1000
LIBRARY = output_of(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"]).strip()


class Nodes(Cluster):
    """A cluster whose nodes read the offset of their clock from one file."""

    def __init__(self, clock: Path | None, **flags: object) -> None:
        super().__init__(Path(tempfile.mkdtemp(dir=WORK)))
        self.flags, self.clock = {"retention_check_ms": 500, **flags}, clock or self.work / "clock"
        self.set_clock(0)

    def set_clock(self, day: int) -> None:
        # A node must not read a half-written file.
        draft = self.clock.with_suffix(".new")
        draft.write_text(f"+{day}d\n")
        draft.replace(self.clock)

    def spawn(self, name: int | str, *command: str) -> None:
        variables = [f"LD_PRELOAD={LIBRARY}", f"FAKETIME_TIMESTAMP_FILE={self.clock}", "FAKETIME_CACHE_DURATION=1", "DONT_FAKE_MONOTONIC=1"]
        super().spawn(name, "env", *variables, *command)

    def start_all(self) -> None:
        for node in self.http:
            self.start(node, BINARY, **self.flags)

        def is_ready() -> bool:
            with suppress(OSError, HTTPException):
                return all(self.send("GET", "/readyz", node=node)[0].status == 200 for node in self.http)
            return False

        until("the nodes are ready", is_ready)

    def send(self, method: str, path: str, body: object = None, node: int = 1, key: str = "") -> tuple[HTTPResponse, bytes]:
        connection = HTTPConnection(self.http[node], timeout=DEADLINE)
        try:
            headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response, response.read()
        finally:
            connection.close()

    def call(self, method: str, path: str, body: object = None, key: str = "") -> Any:
        """Returns the response, or the first error that is not retriable."""

        def attempt() -> list[Any]:
            result = json.loads(self.send(method, path, body, key=key)[1] or "{}")
            return [] if result.get("retriable") else [result]

        return until(f"{method} {path} is answered", attempt)[0]

    def api(self, method: str, path: str, body: object = None, key: str = "") -> Any:
        result = self.call(method, path, body, key)
        assert "error_code" not in result, (method, path, result)
        return result

    def create(self, topic: str, values: Iterable[str] = (), retention_ms: int | None = None) -> None:
        config = {} if retention_ms is None else {"retention.ms": str(retention_ms)}
        self.api("PUT", f"/v1/topics/{topic}", {"partitions": 1, "config": config})
        if values:
            self.append(topic, values)

    def append(self, topic: str, values: Iterable[str], **fields: object) -> None:
        self.api("POST", f"/v1/topics/{topic}/records", {"records": [{"value": value, **fields} for value in values]}, str(uuid4()))

    def values(self, topic: str) -> list[str]:
        page = self.api("GET", f"/v1/topics/{topic}/partitions/0/records?offset=earliest&read=linearizable")
        return [record["value"] for record in page["records"]]

    def await_deletion(self, topic: str) -> None:
        def is_empty() -> bool:
            # A read that meets the trim can fail as out of range.
            ends = self.api("GET", f"/v1/topics/{topic}/partitions/0/history")["ends"]
            return bool(ends["log_start_offset"] == ends["high_watermark"])

        until(f"the records of {topic} are deleted", is_empty)

    def await_warning(self, topic: str, holder: str) -> None:
        def is_named() -> bool:
            return any(f"topic {topic} keeps" in it and holder in it for it in self.api("GET", "/v1/cluster/health")["warnings"])

        until(f"health says that {holder} holds {topic}", is_named)

    def go_to(self, day: int) -> None:
        """Moves the clock, and returns once every node has completed a retention check on that day."""
        earliest = time.time() + day * DAY_SECONDS - 1
        self.set_clock(day)

        def has_moved(node: int) -> bool:
            return parsedate_to_datetime(self.send("GET", "/livez", node=node)[0].headers["Date"]).timestamp() >= earliest

        until(f"it is day {day}", lambda: all(map(has_moved, self.http)))
        witnesses = [f"witness-{node}" for node in self.http]
        # The first check may have begun earlier, and only the third proves that the second has ended. The controller looks for a due
        # beat at every second check, and holds expire only by its beats.
        for _ in range(6):
            for topic in witnesses:
                self.append(topic, ["expired"])
            for topic in witnesses:
                self.await_deletion(topic)

    def shut_down_until(self, day: int) -> None:
        for node in self.http:
            self.stop(node, signal.SIGTERM)
        self.set_clock(day)
        self.start_all()
        self.go_to(day)

    def holder(self, topic: str) -> tuple[str | None, int | None]:
        """Returns the owner of the hold that delays the retention of a topic, and its remaining days."""
        [row] = until(f"{topic} has a leader", lambda: self.api("GET", f"/v1/topics/{topic}/retention")["partitions"])
        return row["holder"], row["expires_in_days"]

    def create_witnesses(self) -> None:
        """Gives each node a topic whose records last only until its next retention check."""
        for node in self.http:
            topic = {"topic_name": f"witness-{node}", "configs": [{"name": "retention.ms", "value": "1"}]}
            placement = {"replicas_assignments": [{"partition_id": 0, "broker_ids": [node]}]}
            self.api("POST", f"/v3/clusters/{self.api('GET', '/v1/cluster')['cluster_id']}/topics", topic | placement)


class Member:
    def __init__(self, nodes: Nodes, group: str, *topics: str, **options: object) -> None:
        members = f"/v1/groups/{group}/members"
        joined = nodes.api("POST", members, {"topics": topics, "instance_id": "one", **options})
        self.nodes, self.path, self.delivery = nodes, f"{members}/{joined['member_id']}", 0

    def poll(self, count: int) -> Any:
        page = self.nodes.call("GET", f"{self.path}/records?wait_ms=1000&max_records={count}&delivery={self.delivery}")
        self.delivery = page.get("delivery", self.delivery)
        return page

    def read(self, count: int) -> list[str]:
        """Returns the next values, and commits them."""
        values: list[str] = []

        def has_all() -> bool:
            page = self.poll(count - len(values))
            assert "error_code" not in page, page
            values.extend(record["value"] for record in page["records"])
            return len(values) == count

        until(f"{count} records arrive", has_all)
        self.nodes.api("POST", f"{self.path}/offsets?delivery={self.delivery}", {})
        return values

    def assert_told_once(self, offsets: str, next_value: str) -> None:
        def answer() -> Any:
            page = self.poll(1)
            return page if page.get("records") != [] else None

        error = until("the member is told", answer)
        assert_equal(error.get("error_code"), 41601)
        assert_mentions(error["message"], offsets)
        assert_equal(self.read(1), [next_value])

    def leave(self) -> None:
        self.nodes.api("DELETE", self.path)


def visit(nodes: Nodes, group: str, topic: str, count: int) -> list[str]:
    """Joins, reads, commits and leaves, as a periodic job does."""
    member = Member(nodes, group, topic)
    values = member.read(count)
    member.leave()
    return values


def resident(nodes: Nodes, group: str, topic: str) -> Member:
    """Returns a member whose session outlasts the step without heartbeats."""
    return Member(nodes, group, topic, session_timeout_ms=1_800_000)


@contextmanager
def cluster(clock: Path | None = None, **flags: object) -> Iterator[Nodes]:
    nodes = Nodes(clock, **flags)
    try:
        nodes.start_all()
        nodes.create_witnesses()
        yield nodes
    except Exception:
        for log in sorted(nodes.work.glob("*.log")):
            print(f"--- {log.name}\n{log.read_text()[-2000:]}", flush=True)
        raise
    finally:
        nodes.close()


def receive(nodes: Nodes, queue: str) -> Any:
    return until(f"{queue} delivers a job", lambda: nodes.api("POST", f"/v1/queues/{queue}/receive", {"wait_ms": 1000})["records"])[0]


def waiting_scheduled_and_dead_jobs_outlast_a_month() -> None:
    # Each kind has its own topic, so that one job cannot keep the segment of another.
    kinds = {"waiting": "ready", "scheduled": "delayed", "dead": "dead"}
    with cluster() as nodes:
        for kind in kinds:
            nodes.create(kind)
            nodes.api("PUT", f"/v1/queues/{kind}-jobs", {"topics": [kind]})
            fields = {"deliver_at": int(time.time() + 40 * DAY_SECONDS) * 1000} if kind == "scheduled" else {}
            nodes.append(kind, [kind], **fields)
        nodes.api("POST", "/v1/queues/dead-jobs/reject", {"receipts": [receive(nodes, "dead-jobs")["receipt"]]})
        for day in (8, 30):
            nodes.go_to(day)
            for kind, state in kinds.items():
                # The other two jobs are parked.
                assert_equal(nodes.values(kind), [kind] if kind == "waiting" else [])
                counts = nodes.api("GET", f"/v1/queues/{kind}-jobs")["counts"]
                assert_equal((kind, counts[state], counts["expired_total"]), (kind, 1, 0))
            nodes.await_warning("waiting", "queue waiting-jobs")
        nodes.shut_down_until(41)
        nodes.api("POST", "/v1/queues/dead-jobs/redrive")
        for kind in kinds:
            job = receive(nodes, f"{kind}-jobs")
            assert_equal(job["value"], kind)
            nodes.api("POST", f"/v1/queues/{kind}-jobs/ack", {"receipts": [job["receipt"]]})
            nodes.await_deletion(kind)
        until("health has no warning about them", lambda: "keeps" not in str(nodes.api("GET", "/v1/cluster/health")["warnings"]))


def check_resumption(day: int, is_stopped: bool) -> None:
    # With one coordinator, the removal of an empty group proves that the other was examined too.
    with cluster(coordinators=1) as nodes:
        # Only records that are still there show that the group does not start over.
        nodes.create("archive", "abcd", retention_ms=-1)
        nodes.create("orders", "ab")
        for topic in ("archive", "orders"):
            assert_equal(visit(nodes, "away", topic, 2), ["a", "b"])
        Member(nodes, "empty", "missing").leave()
        nodes.api("GET", "/v1/groups/empty")
        if is_stopped:
            nodes.shut_down_until(day)
        else:
            nodes.go_to(day)
        nodes.await_deletion("orders")
        nodes.append("orders", "cd")
        until("the empty group is removed", lambda: nodes.call("GET", "/v1/groups/empty").get("error_code", 0) // 100 == 404)
        offsets = nodes.api("GET", "/v1/groups/away/offsets")["offsets"]
        assert_equal({it["topic"]: it["offset"] for it in offsets}, {"archive": 2, "orders": 2})
        for topic in ("archive", "orders"):
            assert_equal(visit(nodes, "away", topic, 2), ["c", "d"])


def a_group_resumes_after_a_month() -> None:
    check_resumption(30, is_stopped=False)


def a_data_directory_keeps_its_offsets_for_eight_days() -> None:
    check_resumption(8, is_stopped=True)


def slow_groups_hold_their_unread_records() -> None:
    values = list("abcdefg")
    with cluster() as nodes:
        for topic in ("visited", "subscribed"):
            nodes.create(topic, values)
        member = resident(nodes, "stuck", "subscribed")
        assert_equal(member.read(1), values[:1])
        for day, value in zip(range(5, 31, 5), values, strict=False):
            assert_equal(visit(nodes, "periodic", "visited", 1), [value])
            nodes.go_to(day)
        nodes.await_warning("visited", "group periodic")
        nodes.await_warning("subscribed", "group stuck")
        assert_equal((visit(nodes, "periodic", "visited", 1), member.read(6)), (values[-1:], values[1:]))
        for topic in ("visited", "subscribed"):
            nodes.await_deletion(topic)


def records_last_a_week_without_a_reader_and_a_month_for_an_idle_group() -> None:
    topics = ("unread", "abandoned")
    with cluster() as nodes:
        for topic in topics:
            nodes.create(topic, "abc")
        assert_equal(visit(nodes, "gone", "abandoned", 1), ["a"])
        nodes.go_to(6)
        assert_equal([nodes.values(topic) for topic in topics], [list("abc")] * 2)
        nodes.go_to(8)
        nodes.await_deletion("unread")
        nodes.go_to(23)
        assert_equal((nodes.values("abandoned"), nodes.holder("abandoned")), (list("abc"), ("group gone", 7)))
        nodes.await_warning("abandoned", "loses it if it stays idle for 7 days")
        nodes.go_to(31)
        nodes.await_deletion("abandoned")
        nodes.append("abandoned", "de")
        member = Member(nodes, "gone", "abandoned")
        member.assert_told_once("offsets 1 to 2", "d")
        member.leave()
        assert_equal(visit(nodes, "gone", "abandoned", 1), ["e"])


def a_shutdown_does_not_count_against_a_group() -> None:
    with cluster() as nodes:
        nodes.create("orders", "abc")
        assert_equal(visit(nodes, "away", "orders", 1), ["a"])
        nodes.go_to(20)
        nodes.shut_down_until(60)
        assert_equal(nodes.values("orders"), list("abc"))
        nodes.go_to(69)
        assert_equal((nodes.values("orders"), nodes.holder("orders")), (list("abc"), ("group away", 1)))
        nodes.go_to(71)
        nodes.await_deletion("orders")


def a_stopped_mirror_holds_both_clusters_for_a_month() -> None:
    with cluster() as source, cluster(source.clock) as target:

        def mirror() -> None:
            output_of([BINARY, "--server", target.http[1], "mirror", "--from", source.http[1], "--once", "--topics", "kept|uncopied"])

        def go_to(day: int) -> None:
            source.go_to(day)
            target.go_to(day)

        # A queue holds `kept` in the source. The target has no reader of its own there.
        source.create("kept", "abc")
        source.create("uncopied")
        source.api("PUT", "/v1/queues/jobs", {"topics": ["kept"]})
        mirror()
        target.api("DELETE", "/v1/queues/jobs?accept_loss=true")
        source.append("uncopied", "abc")
        go_to(29)
        assert_equal((source.values("uncopied"), target.values("kept")), (list("abc"), list("abc")))
        source.await_warning("uncopied", "the mirror into cluster")
        go_to(31)
        source.await_deletion("uncopied")
        target.await_deletion("kept")


def a_chosen_retention_is_a_hard_limit() -> None:
    with cluster() as nodes:
        # The value equals the default, so only the choice makes the difference.
        nodes.create("limited", "abc", retention_ms=WEEK_MS)
        nodes.api("PUT", "/v1/queues/jobs", {"topics": ["limited"]})
        member = resident(nodes, "slow", "limited")
        assert_equal(member.read(1), ["a"])
        nodes.go_to(8)
        nodes.await_deletion("limited")
        nodes.append("limited", "d")
        member.assert_told_once("offsets 1 to 2", "d")
        assert_equal(receive(nodes, "jobs")["value"], "d")


def a_key_lasts_as_long_as_its_records() -> None:
    with cluster() as nodes:
        nodes.create("kept", retention_ms=-1)
        nodes.create("expiring")
        for topic in ("kept", "expiring"):
            nodes.append(topic, "ab", key="k")
            assert_equal(nodes.api("GET", f"/v1/topics/{topic}/keys/k")["value"], "b")
        nodes.go_to(30)
        nodes.await_deletion("expiring")
        assert_equal(nodes.call("GET", "/v1/topics/expiring/keys/k")["error_code"], 40411)
        for topic, values, is_complete in (("kept", "abc", True), ("expiring", "c", False)):
            nodes.append(topic, "c", key="k")
            history = nodes.api("GET", f"/v1/topics/{topic}/keys/k/records")
            assert_equal(([it["value"] for it in history["records"]], history["complete"]), (list(values), is_complete))


STEPS = [
    waiting_scheduled_and_dead_jobs_outlast_a_month,
    a_group_resumes_after_a_month,
    slow_groups_hold_their_unread_records,
    records_last_a_week_without_a_reader_and_a_month_for_an_idle_group,
    a_shutdown_does_not_count_against_a_group,
    a_stopped_mirror_holds_both_clusters_for_a_month,
    a_chosen_retention_is_a_hard_limit,
    a_key_lasts_as_long_as_its_records,
    a_data_directory_keeps_its_offsets_for_eight_days,
]
run_steps("weeks", STEPS)
