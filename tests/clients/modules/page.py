"""Takes examples/browser/index.html through node failures. librdkafka reads what it has stored.

    page.py OTTLA DRIVER [--secure]
"""

import json
import subprocess
import sys
from pathlib import Path

from harness.processes import until
from harness.steps import assert_equal, run_steps
from harness.web import WebCluster, serving

HTML = (Path(__file__).resolve().parents[3] / "examples/browser/index.html").read_bytes()
IS_SECURE = "--secure" in sys.argv


class Page:
    def __init__(self, driver, origin, cluster):
        self.driver, self.origin, self.nodes = driver, origin, cluster.urls
        self.token = cluster.token() if IS_SECURE else ""

    def do(self, *command):
        print(json.dumps(command), file=self.driver.stdin, flush=True)
        return json.loads(self.driver.stdout.readline())

    def connect(self, topic, token=None):
        self.do("connect", self.origin, self.nodes, topic, token or self.token)

    def until(self, what, condition):
        try:
            until(what, lambda: condition(self.do("state")))
        except AssertionError as error:
            error.add_note(str(self.do("state")))
            raise

    def await_status(self, field, start):
        self.until(f"the page says {start}", lambda state: state[field].startswith(start))

    def assert_shows(self, values):
        self.await_status("writing", "Stored")
        self.until("the records are shown", lambda state: set(values) <= set(state["shown"]))
        state = self.do("state")
        assert_equal((sorted(state["shown"]), state["markup"], state["exceptions"]), (sorted(values), 0, []))


def each_message_is_stored_and_shown_once(cluster, page):
    topic, values = cluster.new_topic(2), []

    def send(command="send"):
        values.append(f'<b>{len(values)}</b> &amp; "日本語"')
        return page.do(command, values[-1])

    page.connect(topic)
    send()
    page.assert_shows(values)
    with cluster.frozen(cluster.nodes[0]):
        send()
        page.assert_shows(values)
    for partitions, node in enumerate(cluster.nodes, 3):
        send("sendAndHold")
        cluster.grow(topic, partitions)
        with cluster.killed(node):
            page.do("drop")
            for _ in range(5):
                page.assert_shows(values)
                send()
            page.assert_shows(values)
    assert_equal(sorted(cluster.values(topic)), sorted(values))


def permanent_errors_are_shown(cluster, page):
    cases = [("missing", None, "Not stored")] + ([(cluster.new_topic(), "ottla_wrong", "Possibly stored")] if IS_SECURE else [])
    for topic, token, outcome in cases:
        page.connect(topic, token)
        page.await_status("reading", "Stopped")
        page.do("send", "a")
        page.await_status("writing", outcome)


with (
    serving(lambda _: (200, HTML)) as origin,
    subprocess.Popen(["node", sys.argv[2]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as driver,
):
    cluster = WebCluster(sys.argv[1], secure=IS_SECURE, flags=["--cors-origin", origin])
    run_steps("page", [each_message_is_stored_and_shown_once, permanent_errors_are_shown], cluster, Page(driver, origin, cluster))
