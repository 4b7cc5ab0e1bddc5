#!/usr/bin/env python3
"""Builds the samples in examples/ as docs/develop/samples.md describes, and runs each producer with its consumer.

    samples.py BUILD_DIRECTORY STARTED

STARTED is a file with the output of `ottla demo --format json`. The HTTP samples connect through a proxy that injects faults.
"""

import json
import shutil
import subprocess
import sys
import threading
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
TIMEOUT = 90
# More than two batches, with characters that JSON escapes, an empty line and a line that is itself JSON.
LINES = [f'user{n % 7} event {n}: "naïve" \\ 日本語 🦦\t.' for n in range(248)] + ["", '{"a": 1}']
# The first consumer stops here, inside a batch. A second one must print exactly the rest.
FIRST = 130

BUILD = {
    "python": "python3 -m venv .venv && .venv/bin/pip install --quiet -r requirements.txt",
    "node": "npm install --silent --no-audit --no-fund",
    "go": "go build -o bin/ ./...",
    "java": "mvn --quiet --batch-mode compile dependency:copy-dependencies",
}


def build_samples(build: Path, language: str) -> None:
    script = BUILD[language]
    # A copy keeps the build's output out of the source tree.
    shutil.rmtree(build / language, ignore_errors=True)
    shutil.copytree(EXAMPLES / language, build / language, ignore=shutil.ignore_patterns(".venv", "node_modules", "target"))
    built = subprocess.run(script, shell=True, cwd=build / language, capture_output=True, text=True, check=False)
    assert built.returncode == 0, f"{script} failed:\n{built.stdout}{built.stderr}"


def command(build: Path, language: str, protocol: str, role: str) -> list[str]:
    folder = build / language
    java_class = f"samples.{role[:-1].title()}{protocol.title()}"
    return {
        "python": [f"{folder}/.venv/bin/python", "-X", "utf8", f"{folder}/{protocol}_{role}.py"],
        "node": ["node", f"{folder}/{protocol}-{role}.mjs"],
        "go": [f"{folder}/bin/{protocol}-{role}"],
        "java": ["java", "-Xmx256m", "-cp", f"{folder}/target/classes:{folder}/target/dependency/*", java_class],
    }[language]


def send(address: str, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
    with closing(HTTPConnection(address, timeout=TIMEOUT)) as connection:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()


def api(address: str, method: str, path: str, body: object = None) -> Any:
    status, text = send(address, method, path, None if body is None else json.dumps(body).encode(), {"Content-Type": "application/json"})
    assert status < 300, (method, path, status, text)
    return json.loads(text or "null")


class Proxy(ThreadingHTTPServer):
    """Forwards requests to a node, and injects each fault once."""

    FAULTS = frozenset({"lost produce", "partial produce", "lost join", "lost poll", "lost later poll", "expired session", "lost commit"})

    def __init__(self, node: str) -> None:
        super().__init__(("127.0.0.1", 0), Forward)
        self.node = node
        self.pending = set(self.FAULTS)

    def inject(self, fault: str) -> bool:
        is_pending = fault in self.pending
        self.pending.discard(fault)
        return is_pending


class Forward(BaseHTTPRequestHandler):
    server: Proxy

    def forward(self) -> None:
        proxy, path = self.server, self.path.partition("?")[0]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {name: self.headers[name] for name in ("Accept", "Content-Type", "Idempotency-Key") if name in self.headers}
        is_produce = path.startswith("/v1/topics/")
        is_poll = self.command == "GET"
        has_committed = "lost commit" not in proxy.pending

        if is_poll and "lost later poll" not in proxy.pending and "delivery=0" not in self.path and proxy.inject("expired session"):
            api(proxy.node, "DELETE", path.removesuffix("/records"))
        status, text = send(proxy.node, self.command, self.path, body, headers)

        if is_produce and proxy.inject("lost produce"):
            return
        if is_produce and (proxy.inject("partial produce") or proxy.inject("rejected record")):
            # The record was appended, but is reported as failed. A retry with another key would duplicate it.
            results = json.loads(text)["offsets"]
            failure = {"retriable": "-rejected" not in path, "outcome": "unknown"}
            results[-1] |= {"offset": None, "error_code": 50301, "message": "injected", **failure}
            error = {"error_code": 50005, "message": f"1 of {len(results)} records failed: injected", **failure}
            status, text = 500, json.dumps(error | {"offsets": results}).encode()
        if path.endswith("/members") and proxy.inject("lost join"):
            return
        if is_poll and json.loads(text).get("records") and proxy.inject("lost later poll" if has_committed else "lost poll"):
            return
        if path.endswith("/offsets") and proxy.inject("lost commit"):
            status, text = 502, b"<html>Bad Gateway</html>"

        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_DELETE = forward

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def faulty(node: str) -> Iterator[Proxy]:
    with Proxy(node) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()


def run(arguments: list[str], lines: list[str] | None = None) -> subprocess.CompletedProcess[str]:
    text = "".join(f"{line}\n" for line in lines or [])
    return subprocess.run(arguments, input=text, capture_output=True, encoding="utf-8", timeout=TIMEOUT, check=False)


def output(arguments: list[str], lines: list[str] | None = None) -> list[str]:
    result = run(arguments, lines)
    assert result.returncode == 0, f"{arguments} exited with {result.returncode}:\n{result.stderr}"
    return result.stdout.splitlines()


def by_key(lines: list[str]) -> list[str]:
    """Sorts by key and keeps the order within each key, which is the only order that a topic guarantees."""
    return sorted(lines, key=lambda line: line.partition(" ")[0])


def check_pair(node: str, address: str, name: str, producer: list[str], consumer: list[str]) -> None:
    def assert_left() -> None:
        assert api(node, "GET", f"/v1/groups/{name}")["members"] == [], f"{name} did not leave its group"

    api(node, "PUT", f"/v1/topics/{name}", {"partitions": 3})
    produce, consume = [*producer, address, name], [*consumer, address, name, name]
    assert output(produce, LINES) == []

    printed = output([*consume, str(FIRST)])
    assert len(printed) == FIRST, f"{name} printed {len(printed)} records instead of {FIRST}"
    assert_left()

    # Without a count, the consumer runs until it receives a signal.
    with subprocess.Popen(consume, stdout=subprocess.PIPE, encoding="utf-8") as process:
        assert process.stdout
        watchdog = threading.Timer(TIMEOUT, process.kill)
        watchdog.start()
        try:
            printed += [process.stdout.readline().removesuffix("\n") for _ in LINES[FIRST:]]
            process.terminate()
            printed += process.stdout.read().splitlines()
            assert process.wait() in (0, 143), f"{name} exited with {process.returncode}"  # The JVM reports SIGTERM as 143.
        finally:
            watchdog.cancel()
            process.kill()
    assert_left()

    missing, extra = Counter(LINES) - Counter(printed), Counter(printed) - Counter(LINES)
    assert by_key(printed) == by_key(LINES), f"{name}: missing {list(missing)[:3]}, extra {list(extra)[:3]}, or out of order"
    # A duplicate at the end of a partition could have gone unread.
    stored = sum(len(api(node, "GET", f"/v1/topics/{name}/partitions/{n}/records?offset=earliest")["records"]) for n in range(3))
    assert stored == len(LINES), f"{name} has {stored} records instead of {len(LINES)}"


def check_rejection(proxy: Proxy, address: str, name: str, producer: list[str]) -> None:
    """A partial failure that is not retriable must fail the producer."""
    topic = f"{name}-rejected"
    api(proxy.node, "PUT", f"/v1/topics/{topic}", {"partitions": 1})
    proxy.pending.add("rejected record")
    result = run([*producer, address, topic], ["a 1", "b 2"])
    assert result.returncode == 1 and "1 of 2 records failed: injected" in result.stderr, result


def check_missed_records(node: str, name: str, consumer: list[str]) -> None:
    """A consumer reports once that unread records were removed, and continues after them."""
    topic = f"{name}-trimmed"
    api(node, "PUT", f"/v1/topics/{topic}", {"partitions": 1})
    api(node, "POST", f"/v1/topics/{topic}/records", {"records": [{"value": value} for value in "abcd"]})
    consume = [*consumer, f"http://{node}", topic, topic, "1"]
    assert output(consume) == ["a"]
    api(node, "POST", f"/v1/topics/{topic}/partitions/0/trim?accept_loss=true", {"offset": 3})
    result = run(consume)
    assert (result.returncode, result.stdout, result.stderr.count("offsets 1 to 2")) == (0, "d\n", 1), result


def check_long_lines(node: str, address: str, name: str, producer: list[str]) -> None:
    """A hundred lines exceed a batch. A line without a space is also its key, and the last one needs a batch of its own."""
    topic = f"{name}-long"
    api(node, "PUT", f"/v1/topics/{topic}", {"partitions": 1})
    lines = [f"{n}{'語' * 7000}" for n in range(105)] + [f"last {'x' * 900_000}"]
    output([*producer, address, topic], lines)
    page = api(node, "GET", f"/v1/topics/{topic}/partitions/0/records?offset=earliest&max_bytes=16000000")
    assert [record["value"] for record in page["records"]] == lines, f"{topic} differs from the input"


def main() -> None:
    build = Path(sys.argv[1]).resolve()
    node = json.loads(Path(sys.argv[2]).read_text())["nodes"][0]
    for language in BUILD:
        build_samples(build, language)
        for protocol in ("http", "kafka"):
            name = f"{language}-{protocol}-{uuid.uuid4().hex[:8]}"
            producer, consumer = (command(build, language, protocol, role) for role in ("producer", "consumer"))
            if protocol == "kafka":
                check_pair(node["http"], node["kafka"], name, producer, consumer)
            else:
                with faulty(node["http"]) as proxy:
                    address = f"http://127.0.0.1:{proxy.server_port}"
                    check_pair(node["http"], address, name, producer, consumer)
                    assert not proxy.pending, f"{name}: faults not injected: {proxy.pending}"
                    check_rejection(proxy, address, name, producer)
                check_missed_records(node["http"], name, consumer)
            check_long_lines(node["http"], node["kafka"] if protocol == "kafka" else f"http://{node['http']}", name, producer)
            print(f"samples: {language}_{protocol}", flush=True)


if __name__ == "__main__":
    main()
