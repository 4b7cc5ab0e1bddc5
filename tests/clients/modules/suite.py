"""Takes the Python or the Node module of examples/ through faults. librdkafka reads the results.

    suite.py python|node OTTLA
"""

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Event, Thread

from harness.processes import DEADLINE, WORK, Process, output_of, until
from harness.steps import assert_equal, assert_mentions, run_steps
from harness.web import WebCluster, serving
from launcher import free_port

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
LANGUAGE, BINARY = sys.argv[1:]
COMMAND = {
    # -S hides the installed packages, which the module must not need.
    "python": ["env", f"PYTHONPATH={ROOT}/examples/python", sys.executable, "-BS", HERE / "app.py"],
    "node": ["node", HERE / "app.mjs"],
}[LANGUAGE]


class App(Process):
    def __init__(self, nodes, role, name, **settings):
        self.gate = WORK / f"{name}-{role}"
        defaults = {"retry_seconds": DEADLINE, "lock_ms": 5000, "gate": self.gate}
        super().__init__([*COMMAND, json.dumps({"nodes": nodes, "role": role, "name": name, **defaults, **settings}, default=str)])

    def events(self, field):
        events = (json.loads(line) for line in self.output().split("\n")[:-1] if line.startswith('{"'))
        return [event[field] for event in events if field in event]

    def write(self, records):
        self.child.stdin.write("".join(f"{json.dumps(record)}\n" for record in records).encode())
        self.child.stdin.flush()

    def finish(self, records=(), error=None):
        with suppress(BrokenPipeError):
            if records:
                self.write(records)
            self.child.stdin.close()
        assert (self.wait(), self.events("error")) == ((1, [error]) if error else (0, [])), self.output()[-4000:]
        return self

    def await_seen(self, values):
        self.until("the handler has seen the records", lambda: set(values) <= set(self.events("seen")))

    def stop(self):
        self.gate.touch()
        with suppress(BrokenPipeError):
            self.child.stdin.close()
        super().stop()


def create_topics(cluster, partitions=1):
    """Creates an input topic and an output topic. Without a queue, a Kafka client may trim or delete them."""
    name = cluster.new_topic(partitions)
    cluster.create(f"{name}-out", partitions)
    return name


def create(cluster, partitions=1):
    """Creates an input topic, an output topic, and a queue on the input."""
    name = create_topics(cluster, partitions)
    cluster.api("PUT", f"/v1/queues/{name}", {"topics": [name], "backoff_ms": 0, "deliveries_max": 100})
    return name


def keyed(values):
    return [{"key": value, "value": value} for value in values]


def await_finished(cluster, app, name, role, count):
    def is_finished():
        if role == "work":
            return cluster.get(f"/v1/queues/{name}")["counts"]["acknowledged_total"] == count
        return sum(offset for offset, _ in cluster.committed(f"{name}-{role}").values()) == count

    app.until(f"{role} has finished {count} records", is_finished)


def the_program_in_the_manual_works(cluster):
    fence, suffix, command = {"python": ("python", "py", [sys.executable, "-uS"]), "node": ("js", "mjs", ["node"])}[LANGUAGE]
    source = re.search(rf"```{fence}\n(.*?)```", (ROOT / "docs/develop/modules.md").read_text(), re.DOTALL)[1]
    program, urls = WORK / f"orders.{suffix}", iter(cluster.urls)
    program.write_text(re.sub(r"http://[\w.:]+", lambda _: next(urls), source))
    shutil.copy(ROOT / f"examples/{LANGUAGE}/ottla.{suffix}", WORK)
    with Process([*command, program]) as process:
        process.until("the order is printed", lambda: '{"item":"tea"}' in process.output())


def batches_are_split_by_size_and_memory_is_bounded(cluster):
    name, values = cluster.new_topic(), [f"{n}{'語' * 7000}" for n in range(200)] + ["x" * 900_000]
    app = App(cluster.urls, "produce", name).finish({"value": value} for value in values)
    assert_equal(cluster.values(name), values)
    assert max(app.events("buffered")) <= 2 * (512 * 1024 // 21_000)


def a_retry_after_added_partitions_stores_nothing_twice(cluster):
    for role in ("produce", "transact"):
        name, values, attempts = cluster.new_topic(2), [f"{n:03}" for n in range(200)], Counter()

        def answer(exchange, name=name, attempts=attempts):
            response = exchange.forward(cluster)
            attempts[exchange.body] += 1
            if attempts[exchange.body] == 1:
                cluster.grow(name, 2 + len(attempts))
                return None
            return (502, b"<html>Bad Gateway</html>") if attempts[exchange.body] == 2 else response

        with serving(answer) as url:
            App([url], role, name).finish(record | {"topic": name} for record in keyed(values))
        cluster.await_markers([name])
        assert_equal(sorted(cluster.values(name)), values)


def lost_responses_lose_no_record(cluster):
    name, values, lost = create(cluster, 2), list("abcdef"), set()
    cluster.append(name, values)

    def answer(exchange):
        status, body = exchange.forward(cluster)
        if exchange.action in lost or b'"records":[]' in body:
            return status, body
        lost.add(exchange.action)
        return None

    faults = {"consume": "members records offsets", "transform": "members records transactions", "work": "receive ack"}
    for role, actions in faults.items():
        lost.clear()
        with serving(answer) as url, App([url], role, name, lock_ms=2000) as app:
            await_finished(cluster, app, name, role, len(values))
        assert_equal(set(app.finish().events("seen")), set(values))
        assert lost >= set(actions.split()), lost
        assert role == "work" or not cluster.get(f"/v1/groups/{name}-{role}")["members"]
    cluster.await_markers([f"{name}-out"])
    assert_equal(sorted(cluster.values(f"{name}-out")), values)


def errors_state_the_outcome(cluster):
    name, record = cluster.new_topic(2), {"partition": 0, "value": "a"}
    App(cluster.urls, "produce", "missing").finish([record], [40401, "not_appended"])
    App([f"http://127.0.0.1:{free_port()}"], "produce", name, retry_seconds=0.2).finish([record], [0, "not_appended"])

    app = App(cluster.urls, "produce", name).finish([record, {"value": "x" * 2_000_000}, record], [41302, "not_appended"])
    assert_equal((app.events("counts"), cluster.values(name)), ([[1, 2]], ["a"]))
    # The output topic does not exist, which no rejoin can change.
    App(cluster.urls, "transform", name).finish(error=[40401, "not_appended"])

    def delete_and_hang_up(exchange):
        status, body = exchange.forward(cluster)
        return cluster.delete(name) if status == 200 else (status, body)

    with serving(delete_and_hang_up) as url:
        App([url], "produce", name).finish([record], [40401, "unknown"])


def produce_as_one_batch(cluster, name, records, error=None, forward=None):
    """Holds back a first batch until the producer has buffered all the records."""
    started, buffered = Event(), Event()

    def answer(exchange):
        started.set()
        buffered.wait(DEADLINE)
        return forward(exchange) if forward else exchange.forward(cluster)

    with serving(answer) as url, App([url], "produce", name) as app:
        app.write([{"partition": 0, "value": "first"}])
        app.until("the first batch is sent", started.is_set)
        app.write(records)
        app.until("the records are buffered", lambda: len(app.events("buffered")) > len(records))
        buffered.set()
        return app.finish(error=error)


def a_rejected_record_fails_its_batch(cluster):
    name = cluster.new_topic(2)
    records = [{"partition": 0, "value": "a"}, {"partition": 1, "value": "b", "timestamp": "2999-01-01"}]
    app = produce_as_one_batch(cluster, name, records, [40007, "not_appended"])
    assert_equal((app.events("counts"), cluster.values(name)), ([[1, 3]], ["first"]))


def a_final_partial_failure_names_the_stored_records(cluster):
    name = cluster.new_topic(2)

    def forward(exchange):
        if b"first" in exchange.body:
            return exchange.forward(cluster)
        failed = {"partition": 1, "offset": None, "error_code": 40007, "retriable": False, "outcome": "not_appended"}
        error = {"error_code": 50005, "message": "injected", "retriable": False, "outcome": "unknown"}
        return 500, json.dumps(error | {"offsets": [{"partition": 0, "offset": 1}, failed]}).encode()

    app = produce_as_one_batch(cluster, name, keyed("ab"), [50005, "partial"], forward)
    assert_equal(app.events("stored"), [[True, False]])


def no_write_is_retried_after_its_key_may_be_forgotten(_):
    def answer(exchange):
        exchange.send_response(503)
        exchange.send_header("Retry-After", "600")
        exchange.send_header("Content-Length", "0")
        exchange.end_headers()

    with serving(answer) as url:
        for role in ("produce", "transact"):
            App([url], role, "late", retry_seconds=3600).finish([{"topic": "late", "value": "a"}], [0, "unknown"])


def a_partial_batch_is_completed(cluster):
    cluster.create("partial", 2, replica_assignment=[[node["id"]] for node in cluster.nodes[1:]])
    attempts, responses, restarted, done = [], [], Event(), Event()

    def forward(exchange):
        if b"first" not in exchange.body and not restarted.is_set():
            return attempts.append(exchange)
        return responses.pop() if responses else exchange.forward(cluster)

    def produce():
        produce_as_one_batch(cluster, "partial", [{"partition": n, "value": str(n)} for n in (0, 1)], forward=forward)
        done.set()

    Thread(target=produce, daemon=True).start()
    until("the batch is sent", lambda: attempts)
    # The request fails as a whole without the partition that remembers its key, which is either.
    for node in cluster.nodes[1:]:
        with cluster.killed(node):
            status, body = attempts[0].forward(cluster)
        if json.loads(body).get("error_code") == 50005:
            break
    assert_equal((status, [entry["offset"] is None for entry in json.loads(body)["offsets"]].count(True)), (500, 1))
    responses.append((status, body))
    restarted.set()
    until("the producer has finished", done.is_set)
    assert_equal(cluster.values("partial"), ["first", "0", "1"])


def binary_records_and_tombstones_are_copied(cluster):
    name = create(cluster)
    binary = {"key": "/w==", "key_encoding": "base64", "value": "/gA=", "value_encoding": "base64"}
    cluster.api("POST", f"/v1/topics/{name}/records", {"records": [binary, {"key": "k", "value": None}]})
    with App(cluster.urls, "transform", name) as app:
        await_finished(cluster, app, name, "transform", 2)
    cluster.await_markers([f"{name}-out"])
    assert_equal([(record.key, record.value) for record in cluster.records(f"{name}-out")], [(b"\xff", b"\xfe\0"), (b"k", None)])


def a_failed_handler_loses_no_record(cluster):
    name = create(cluster)
    cluster.append(name, ["fail", "reject"])
    assert_equal(App(cluster.urls, "consume", name).wait(), 1)
    assert not any(offset for offset, _ in cluster.committed(f"{name}-consume").values())
    with App(cluster.urls, "work", name, lock_ms=3_600_000) as app:
        await_finished(cluster, app, name, "work", 1)
        app.until("a job is dead", lambda: cluster.get(f"/v1/queues/{name}")["counts"]["dead"] == 1)
    assert_equal(sorted(app.events("seen")), ["fail", "fail", "reject"])


def a_slow_handler_keeps_its_lock_and_session(cluster):
    name, renewals = create(cluster), Counter()
    cluster.append(name, ["wait"])

    def answer(exchange):
        status, body = exchange.forward(cluster)
        renewals[exchange.action] += status == 200 and b"lock_lost" not in body
        return status, body

    with (
        serving(answer) as url,
        App([url], "work", name, lock_ms=9000) as worker,
        App([url], "consume", name, session_timeout_ms=9000) as member,
    ):
        until("both have outlived their timeouts", lambda: min(renewals["extend"], renewals["heartbeat"]) > 3)
        for role, app in (("work", worker), ("consume", member)):
            app.gate.touch()
            await_finished(cluster, app, name, role, 1)
            assert_equal(app.events("seen"), ["wait"])


def a_replaced_process_stores_nothing(cluster):
    name = create(cluster)
    cluster.append(name, ["wait"])
    with App(cluster.urls, "transform", name, instance_id="one") as old:
        old.await_seen(["wait"])
        with App(cluster.urls, "transform", name, instance_id="one") as new:
            new.await_seen(["wait"])
            new.gate.touch()
            old.finish(error=[40906, "not_appended"])
            await_finished(cluster, new, name, "transform", 1)
    cluster.await_markers([f"{name}-out"])
    assert_equal(cluster.values(f"{name}-out"), ["wait"])


def a_recreated_topic_is_read_from_its_start(cluster):
    name = create_topics(cluster)
    cluster.append(name, ["old", "wait"])
    with App(cluster.urls, "consume", name) as consumer, App(cluster.urls, "transform", name) as copier:
        for app in (consumer, copier):
            app.await_seen(["wait"])
        cluster.delete(name)
        cluster.create(name)
        cluster.append(name, "abc")
        for app in (consumer, copier):
            app.gate.touch()
            app.await_seen("abc")


def missed_records_are_reported_once(cluster):
    name = create_topics(cluster)
    cluster.append(name, "a")
    roles = ("consume", "transform")
    for role in roles:
        with App(cluster.urls, role, name) as app:
            await_finished(cluster, app, name, role, 1)
    cluster.append(name, "bcd")
    cluster.trim(name, 3)
    for role in roles:
        assert_mentions(App(cluster.urls, role, name).finish(error=[41601, "not_appended"]).output(), "offsets 1 to 2")
        with App(cluster.urls, role, name) as app:
            await_finished(cluster, app, name, role, 4)
        assert_equal(app.finish().events("seen"), ["d"])


def keys_are_read_written_and_followed(cluster):
    name, key, statuses = create(cluster), "../a b%", []
    values = ["one", "two", '{"n":3}', "語\u2028", None]

    # The first write creates the key if it is absent, so its retry must not meet its own record.
    with serving(lambda exchange: statuses.append(exchange.forward(cluster)[0])) as url:
        App([url, *cluster.urls], "keys", name, empty=cluster.new_topic()).finish()
    assert_equal(statuses, [200])

    # An event without data moves the reader past offset 0, and an incomplete event does not count.
    interrupted = b'retry: 1000\nid: 0:-1\n\n: hb\n\nid: 0:0\n\nid: 0:1\ndata: {"value":"\xe8'
    with (
        serving(lambda exchange: None if "Last-Event-ID" in exchange.headers else (200, interrupted)) as url,
        App([url, *cluster.urls], "follow", name, followed=key, prefix=False) as exact,
        App(cluster.urls, "follow", name, followed="../", prefix=True) as prefixed,
    ):
        for app in (exact, prefixed):
            app.await_seen([None])
        live = [{"key": "../b", "value": "sibling"}, {"key": "b", "value": "other"}, {"key": key, "value": "last"}]
        cluster.api("POST", f"/v1/topics/{name}/records", {"records": live})
        assert_equal(exact.finish().events("seen"), values[1:])
        assert_equal(prefixed.finish().events("seen"), [*values, "sibling"])


def a_conditional_counter_counts_every_record(cluster):
    name = create_topics(cluster, 3)
    cluster.api("POST", f"/v1/topics/{name}/records", {"records": keyed(map(str, range(100)))})
    with App(cluster.urls, "count", name) as app:
        await_finished(cluster, app, name, "transform", 100)
    assert_equal(cluster.api("GET", f"/v1/topics/{name}-out/keys/count")["value"], "100")


def the_bank_keeps_its_books_under_chaos(cluster):
    program = [sys.executable, "-BS", str(ROOT / "examples/python/bank.py")]
    bank = ["env", f"OTTLA_URLS={','.join(cluster.urls)}", *program]
    for command in ("open ada 100", "open bob 0", "transfer ada bob 30"):
        output_of([*bank, *command.split()])
    for command in ("open ada 5", "transfer ada bob 71", "transfer ada ada 1", "transfer ada nobody 1"):
        with Process([*bank, *command.split()]) as refused:
            assert_equal(refused.wait(), 1)
    assert_equal(output_of([*bank, "balance", "bob"]), "30\n")
    assert_equal([line.split()[1:] for line in output_of([*bank, "statement", "ada"]).splitlines()], [["+100", "100"], ["-30", "70"]])

    options = ["--seed", "1", "--report", WORK / "bank", "--check", shlex.join([*program, "audit"])]
    subprocess.run([BINARY, "chaos", *options, "--", *program, "simulate"], stdin=subprocess.DEVNULL, timeout=4 * DEADLINE, check=True)


def each_login_works_over_tls(_):
    cluster = WebCluster(BINARY, nodes=1, secure=True)
    name, folder = cluster.new_topic(), cluster.data / "security"
    cluster.run("security", "issue", "--user", "admin", folder)
    certificate = folder / "user-admin.crt"
    logins = {
        "password": {"login": (folder / "admin.password").read_text().strip().split(":", 1)},
        "token": {"token": cluster.token()},
        "certificate": {"cert": certificate, "key": certificate.with_suffix(".key")},
    }
    for method, login in logins.items():
        App(cluster.urls, "produce", name, ca=folder / "ca.crt", **login).finish(keyed([method]))
    App(cluster.urls, "produce", name, ca=folder / "ca.crt").finish(keyed(["anonymous"]), [40101, "unknown"])
    App(cluster.urls, "produce", name, **logins["token"]).finish(keyed(["untrusted"]), [0, "not_appended"])
    assert_equal(cluster.values(name), list(logins))


def applications_survive_the_loss_of_each_node(cluster):
    name, values, fed = create(cluster, 3), [], Event()
    with ExitStack() as stack:

        def start(role, **settings):
            return stack.enter_context(App(cluster.urls, role, name, **settings))

        producer, consumer, worker = start("produce"), start("consume"), start("work")
        copiers = [start("transform", instance_id=instance) for instance in "ab"]

        def feed():
            while not fed.wait(0.2):
                # The worker is the slowest application, and must catch up on a slow machine too.
                if len(values) > len(worker.events("seen")) + 30:
                    continue
                values.extend(f"{len(values):06}" for _ in range(3))
                producer.write(keyed(values[-3:]))

        def await_progress():
            mark = f"{len(values):06}"
            for app in (consumer, worker, *copiers):
                app.until("a new record arrives", lambda app=app: max(app.events("seen"), default="") > mark)

        feeder = Thread(target=feed)
        feeder.start()
        stack.callback(fed.set)
        await_progress()
        # Every application starts on the first node, and every leader and coordinator dies once.
        with cluster.frozen(cluster.nodes[0]):
            await_progress()
        for partitions, node in enumerate(cluster.nodes, 4):
            for topic in (name, f"{name}-out"):
                cluster.grow(topic, partitions)
            with cluster.killed(node):
                await_progress()
                copiers[0].kill()
                copiers[0] = start("transform", instance_id="a")
            await_progress()
        fed.set()
        feeder.join()
        producer.finish()
        assert_equal(sorted(cluster.values(name)), values)
        for role, app in (("consume", consumer), ("work", worker), ("transform", copiers[1])):
            await_finished(cluster, app, name, role, len(values))
    for app in (consumer, worker):
        assert_equal(sorted(set(app.events("seen"))), values)
    for log in cluster.read([name]).values():
        assert_equal(log, sorted(log, key=lambda record: record.value))
    cluster.await_markers([f"{name}-out"])
    assert_equal(sorted(cluster.values(f"{name}-out")), values)


STEPS = [
    the_program_in_the_manual_works,
    batches_are_split_by_size_and_memory_is_bounded,
    a_retry_after_added_partitions_stores_nothing_twice,
    lost_responses_lose_no_record,
    errors_state_the_outcome,
    a_rejected_record_fails_its_batch,
    a_final_partial_failure_names_the_stored_records,
    no_write_is_retried_after_its_key_may_be_forgotten,
    binary_records_and_tombstones_are_copied,
    a_failed_handler_loses_no_record,
    a_slow_handler_keeps_its_lock_and_session,
    a_replaced_process_stores_nothing,
    a_recreated_topic_is_read_from_its_start,
    missed_records_are_reported_once,
    keys_are_read_written_and_followed,
    a_conditional_counter_counts_every_record,
    applications_survive_the_loss_of_each_node,
    a_partial_batch_is_completed,
    each_login_works_over_tls,
]
if LANGUAGE == "python":
    STEPS.append(the_bank_keeps_its_books_under_chaos)
run_steps(f"module-{LANGUAGE}", STEPS, WebCluster(BINARY))
