"""Runs HTTP clients behind a real proxy, with the configuration in docs/operate/network.md.

    proxies.py nginx|haproxy OTTLA
"""

import json
import os
import re
import ssl
import sys
import time
from contextlib import closing
from http.client import HTTPSConnection
from itertools import islice

from harness.processes import DEADLINE, until
from harness.proxy import MINIMAL, ReverseProxy, documented
from harness.steps import assert_equal, run_steps
from harness.web import WebCluster, serving

PROGRAM, BINARY = sys.argv[1:]
CONFIGURATIONS = documented(PROGRAM)
HOST = "ottla.example"
V2 = {"Accept": "application/vnd.kafka.text.v2+json"}
EVENTS = {"Accept": "text/event-stream"}


class Proxy(ReverseProxy):
    def __init__(self, urls, text=CONFIGURATIONS[0]):
        super().__init__(PROGRAM, urls, text, HOST)


def events(response):
    """Yields the id and value of each record of an event stream."""
    assert response.status == 200, (response.status, response.read())
    fields, deadline = {}, time.monotonic() + DEADLINE
    for line in response:
        assert time.monotonic() < deadline, "the stream does not deliver the records"
        name, _, value = line.decode().rstrip("\n").partition(": ")
        fields[name] = value
        if line == b"\n":
            if "data" in fields and "event" not in fields:
                yield fields["id"], json.loads(fields["data"])["value"]
            fields = {"id": fields.get("id")}


def join_native(proxy, topic):
    member = proxy.json("POST", f"/v1/groups/{topic}/members", {"topics": [topic]})
    return f"{member['next']}&wait_ms=30000", {}


def join_v2(proxy, topic):
    uri = proxy.json("POST", f"/consumers/{topic}", {"name": "c", "format": "text", "auto.offset.reset": "earliest"})["base_uri"]
    path = uri[uri.index("/consumers/") :]
    proxy.json("POST", f"{path}/subscription", {"topics": [topic]})
    return f"{path}/records?delivery=0&timeout=30000", V2


def check_broken_polls(cluster, proxy, join):
    topic = cluster.new_topic()
    path, headers = join(proxy, topic)
    # The first poll has no delivery to confirm, and the later ones have.
    for turn in range(3):
        values, received = [f"{turn}-{n}" for n in range(101)], []
        cluster.append(topic, values[:-1])
        with proxy.open("GET", path, None, headers) as response:
            assert_equal((response.status, len(response.read(20))), (200, 20))
        cluster.append(topic, values[-1:])
        while values[-1] not in received:
            with proxy.open("GET", path, None, headers) as response:
                page = json.load(response)
                path = re.fullmatch(r'<(.+)>; rel="next"', response.headers["Link"])[1]
            assert headers is V2 or page["next"] == path
            records = page if headers is V2 else page["records"]
            assert records, f"only {received} arrived"
            received += [record["value"] for record in records]
        assert_equal(received, values)


def a_broken_poll_loses_nothing(cluster, proxy):
    with Proxy(cluster.urls, MINIMAL[PROGRAM]) as minimal:
        for join in (join_native, join_v2):
            check_broken_polls(cluster, proxy, join)
            check_broken_polls(cluster, minimal, join)


def streams_are_not_buffered(cluster, proxy):
    topic = cluster.new_topic()
    path = f"/v1/topics/{topic}/records?offset=earliest"
    cluster.append(topic, ["0"])
    with (
        proxy.open("GET", path, None, EVENTS) as response,
        proxy.open("GET", f"{path}&follow=true", None, {"Accept": "application/x-ndjson"}) as lines,
    ):
        stream = events(response)
        for number in range(3):
            assert_equal(next(stream)[1], str(number))
            assert_equal(json.loads(next(filter(bytes.strip, lines)))["value"], str(number))
            cluster.append(topic, [str(number + 1)])


def the_longest_poll_is_answered(cluster, proxy):
    page = proxy.json("GET", f"/v1/topics/{cluster.new_topic()}/partitions/0/records?offset=0&wait_ms=30000")
    assert_equal(page["records"], [])


def large_bodies_pass(cluster, proxy):
    topic, values = cluster.new_topic(), [f"{n}{'x' * 1_000_000}" for n in range(60)]
    proxy.json("POST", f"/v1/topics/{topic}/records?timeout_ms=120000", {"records": [{"value": value} for value in values]})
    received = []
    while len(received) < len(values):
        page = proxy.json("GET", f"/v1/topics/{topic}/partitions/0/records?offset={len(received)}&max_bytes={64 << 20}")
        assert page["records"], f"only {len(received)} records are stored"
        received += [record["value"] for record in page["records"]]
    assert_equal(received, values)


def only_the_console_may_write_from_a_browser(cluster, proxy):
    # Over plain HTTP, a browser sends Origin without Sec-Fetch-Site.
    topic = cluster.new_topic()
    for host, origin, status in [
        (proxy.host, proxy.host, 200),
        (f"127.0.0.1:{proxy.port}", f"127.0.0.1:{proxy.port}", 200),
        (proxy.host, "other.example", 403),
        ("other.example", "other.example", 421),
    ]:
        headers = {"Host": host, "Origin": f"http://{origin}"}
        assert_equal(proxy.status("POST", f"/v1/topics/{topic}/records", {"records": [{"value": "a"}]}, headers), status)
    assert_equal(cluster.values(topic), ["a", "a"])


def links_name_the_proxy(_, proxy):
    assert_equal(proxy.json("POST", "/consumers/links", {"name": "c"})["base_uri"], f"http://{proxy.host}/consumers/links/instances/c")


def the_proxy_never_repeats_a_request(*_):
    methods, received = ["GET", "POST", "PUT", "DELETE"], []

    def hang_up(exchange):
        return (200, b"") if exchange.path == "/readyz" else received.append(exchange.command)

    with serving(hang_up) as url:
        for method in methods:
            with Proxy([url]) as proxy:
                assert_equal(proxy.status(method, "/v1/groups/g/offsets"), 502)
    assert_equal(received, methods)


def raw_reads_survive_large_record_headers(cluster, proxy):
    topic = cluster.new_topic()
    cases = [{str(n): "v" for n in range(150)}, {"h": "v" * 6000}, {"h": "v" * 200_000}]
    proxy.json("POST", f"/v1/topics/{topic}/records", {"records": [{"value": "raw", "headers": headers} for headers in cases]})
    with Proxy(cluster.urls, MINIMAL[PROGRAM]) as minimal:
        for offset in range(len(cases)):
            for through in (proxy, minimal):
                path = f"/v1/topics/{topic}/partitions/0/records?offset={offset}"
                with through.open("GET", path, None, {"Accept": "application/octet-stream"}) as response:
                    assert_equal((response.status, response.read()), (200, b"raw"))


def a_dead_node_is_avoided(cluster, proxy):
    with cluster.killed(cluster.nodes[1]):
        until("ten requests in a row succeed", lambda: all(proxy.status("GET", "/livez") == 200 for _ in range(10)))


def a_wide_group_stream_resumes(cluster, proxy):
    topic, values = "w" * 41, [f"{n:03}" for n in range(400)]
    cluster.create(topic, 200, replication_factor=1)
    proxy.json("POST", f"/v1/topics/{topic}/records", {"records": [{"partition": int(n) % 200, "value": n} for n in values]})
    with Proxy(cluster.urls, MINIMAL[PROGRAM]) as minimal:
        for through in (proxy, minimal):
            path = f"/v1/groups/wide-{through.port}/records?topics={topic}&instance_id=one"
            with through.open("GET", path, None, EVENTS) as response:
                received = list(islice(events(response), 391))
            with through.open("GET", path, None, EVENTS | {"Last-Event-ID": received[-1][0]}) as response:
                received += islice(events(response), 9)
            assert_equal(sorted(value for _, value in received), values)


def tls_passes_through(*_):
    cluster = WebCluster(BINARY, nodes=1, secure=True)
    context = ssl.create_default_context(cafile=cluster.data / "security/ca.crt")
    with (
        Proxy(cluster.urls, CONFIGURATIONS[1]) as proxy,
        closing(HTTPSConnection("127.0.0.1", proxy.port, timeout=DEADLINE, context=context)) as connection,
    ):
        connection.request("GET", "/v1/topics", headers={"Authorization": f"Bearer {cluster.token()}"})
        assert_equal(connection.getresponse().status, 200)


STEPS = [
    a_broken_poll_loses_nothing,
    streams_are_not_buffered,
    the_longest_poll_is_answered,
    large_bodies_pass,
    only_the_console_may_write_from_a_browser,
    links_name_the_proxy,
    the_proxy_never_repeats_a_request,
    raw_reads_survive_large_record_headers,
    a_wide_group_stream_resumes,
    a_dead_node_is_avoided,
    *([tls_passes_through] if PROGRAM == "haproxy" else []),
]
os.environ["OTTLA_HTTP_HOST"] = HOST
nodes = WebCluster(BINARY)
with Proxy(nodes.urls) as front:
    run_steps(PROGRAM, STEPS, nodes, front)
