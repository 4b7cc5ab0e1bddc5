#!/usr/bin/env python3
"""Measures backups, restores and mirrors on loopback. docs/reference/benchmarks.md has the results.

Usage: copies.py OTTLA throughput GATEWAY [GIB]   against versitygw, whose program is GATEWAY; needs curl
       copies.py OTTLA lag [SECONDS]              a mirror at 20,000 records/s with 10,000 groups
       copies.py OTTLA scaling                    the time for more topics and more groups
"""

import base64
import bisect
import hashlib
import http.client
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from launcher import demo, free_port, running

MIB = 1 << 20
KEY, SECRET = "key", "secretsecret"
OTTLA = sys.argv[1]


@contextmanager
def node() -> Iterator[str]:
    """Runs a cluster of one node, and yields its HTTP address."""
    with demo(OTTLA, "--quiet", nodes=1) as cluster:
        yield cluster.nodes[0]["http"]


class Api:
    """One connection to a node."""

    def __init__(self, address: str) -> None:
        self.connection = http.client.HTTPConnection(address)

    def call(self, method: str, path: str, body: object = None) -> Any:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        self.connection.request(method, path, data, {"content-type": "application/json"})
        response = self.connection.getresponse()
        text = response.read()
        assert response.status < 300, text
        return json.loads(text) if text else response.headers

    def commit(self, topic_id: str, groups: range, offset: int) -> None:
        for first in range(0, len(groups), 1000):
            rows = [
                {"group": f"g{group}", "topic_id": topic_id, "partition": 0, "offset": offset}
                for group in groups[first : first + 1000]
            ]
            assert not self.call("PUT", "/v1/offsets", {"offsets": rows})["refused"]


def timed(*words: str) -> tuple[float, float, int]:
    """Runs a command, and returns its seconds, its processor seconds and its peak memory in MiB."""
    began = time.monotonic()
    process = subprocess.Popen(words, stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = status
    assert status == 0, words
    return time.monotonic() - began, usage.ru_utime + usage.ru_stime, usage.ru_maxrss >> 10


def fill(address: str, gib: int) -> None:
    """Writes records of 1,000 random characters to six partitions."""
    Api(address).call("PUT", "/v1/topics/t", {"partitions": 6})
    # A child's peak memory starts at that of this process, so the buffer is small.
    text = base64.b64encode(os.urandom(3 * MIB))
    lines = b"".join(text[at : at + 1000] + b"\n" for at in range(0, len(text), 1000))
    words = [OTTLA, "--server", address, "--quiet", "produce", "t", "--compression", "none"]
    began = time.monotonic()
    with subprocess.Popen(words, stdin=subprocess.PIPE) as producer:
        assert producer.stdin
        for _ in range(gib * 256):
            producer.stdin.write(lines)
    assert producer.returncode == 0
    print(f"ottla produce: {1024 * gib / (time.monotonic() - began):.0f} MiB/s")


def server_rates(work: Path, endpoint: str, gib: int) -> tuple[float, float]:
    """Returns the MiB/s at which curl writes and reads signed objects of a backup's size, six at a time."""
    content, count = os.urandom(16 * MIB), gib * 64
    (work / "object").write_bytes(content)
    curl = ["curl", "--silent", "--fail", "--parallel", "--parallel-max", "6", "--parallel-immediate"]
    curl += ["--no-progress-meter", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY}:{SECRET}"]
    url = f"{endpoint}/bucket/raw/[1-{count}]"
    digest = f"x-amz-content-sha256: {hashlib.sha256(content).hexdigest()}"
    write = timed(*curl, "--header", digest, "--upload-file", str(work / "object"), url)[0]
    read = timed(*curl, "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", url)[0]
    shutil.rmtree(work / "s3/bucket/raw")
    return 16 * count / write, 16 * count / read


def throughput(work: Path, gateway: str, gib: int) -> None:
    address = f"127.0.0.1:{free_port()}"
    os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, AWS_ALLOW_HTTP="true")
    os.environ.update(AWS_REGION="us-east-1", AWS_ENDPOINT_URL=f"http://{address}")
    (work / "s3/bucket").mkdir(parents=True)

    def report(name: str, server_rate: float, *words: str) -> None:
        os.sync()
        seconds, cpu, memory = timed(OTTLA, "--quiet", *words)
        rate = sum(file.stat().st_size for file in (work / "s3/bucket/b").rglob("*.log")) / MIB / seconds
        print(f"{name}: {rate:.0f} MiB/s, {rate / server_rate:.2f} of the server's rate, {memory} MiB, {cpu:.0f} CPU s")

    serve = ["--quiet", "--access", KEY, "--secret", SECRET, "--port", address, "posix", str(work / "s3")]
    with running(gateway, *serve, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
        with node() as source:
            fill(source, gib)
            os.sync()
            write, read = server_rates(work, f"http://{address}", gib)
            print(f"server: writes {write:.0f} MiB/s, reads {read:.0f} MiB/s")
            report("backup", write, "--server", source, "backup", "create", "s3://bucket/b")
        report("verify", read, "backup", "verify", "s3://bucket/b")
        for flags in ([], ["--skip-verify"]):
            with node() as target:
                restore = ["--server", target, "backup", "restore", "s3://bucket/b", *flags]
                report(" ".join(["restore", *flags]), read, *restore)


def lag(seconds: int) -> None:
    """Measures the time from the source's acknowledgement of a batch until the target has it."""
    with ExitStack() as stack:
        source, target = stack.enter_context(node()), stack.enter_context(node())
        producer, watcher = Api(source), Api(target)
        topic_id = producer.call("PUT", "/v1/topics/t", {"partitions": 1})["id"]
        producer.commit(topic_id, range(10_000), 0)
        mirror = [OTTLA, "--server", target, "mirror", "--from", source]
        timed(*mirror, "--once")
        stack.enter_context(running(*mirror, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        batch = json.dumps({"records": [{"value": "x" * 100}] * 200}).encode()
        acknowledged: list[tuple[int, float]] = []
        seen: list[tuple[int, float]] = []
        began = time.monotonic() + 2

        def produce() -> None:
            for tick in range(100 * seconds):
                time.sleep(max(0.0, began + tick / 100 - time.monotonic()))
                producer.call("POST", "/v1/topics/t/partitions/0/records", batch)
                acknowledged.append((200 * (tick + 1), time.monotonic()))

        def commit() -> None:
            """Each group commits every five seconds, as Kafka's consumers do."""
            committer = Api(source)
            for tick in range(10 * seconds):
                time.sleep(max(0.0, began + tick / 10 - time.monotonic()))
                committer.commit(topic_id, range(tick % 50, 10_000, 50), 200 * len(acknowledged))

        threads = [threading.Thread(target=task) for task in (produce, commit)]
        for thread in threads:
            thread.start()
        offsets_lag = 0.0
        while not seen or seen[-1][0] < 20_000 * seconds:
            end = int(watcher.call("HEAD", "/v1/topics/t/partitions/0")["high-watermark"])
            seen.append((end, time.monotonic()))
            if len(seen) % 50 == 0 and end > 0:
                status = watcher.call("GET", "/v1/mirrors")["topics"][0]
                offsets_lag = max(offsets_lag, status["offsets_lag_seconds"])
            time.sleep(0.005)
        for thread in threads:
            thread.join()
    lags = [seen[bisect.bisect_left(seen, (end, 0.0))][1] - at for end, at in acknowledged]
    p50, p99 = (statistics.quantiles(lags, n=100)[at] for at in (49, 98))
    rate = acknowledged[-1][0] / (acknowledged[-1][1] - began)
    print(f"{rate:.0f} records/s: p50 {p50:.2f} s, p99 {p99:.2f} s, max {max(lags):.2f} s")
    print(f"group offsets: at most {offsets_lag:.1f} s behind")


def scaling(work: Path) -> None:
    for topics, groups in [(250, 1), (1000, 1), (1, 2500), (1, 10_000)]:
        with node() as source, node() as restored, node() as mirrored:
            api, place = Api(source), str(work / f"backup-{topics}-{groups}")
            for number in range(topics):
                topic_id = api.call("PUT", f"/v1/topics/t{number}", {})["id"]
                api.call("POST", f"/v1/topics/t{number}/records", {"records": [{"value": "x"}]})
            api.commit(topic_id, range(groups), 1)
            commands = {
                "backup": [source, "backup", "create", place],
                "restore": [restored, "backup", "restore", place],
                "mirror": [mirrored, "mirror", "--from", source, "--once"],
                "mirror again": [mirrored, "mirror", "--from", source, "--once"],
            }
            times = (f"{name} {timed(OTTLA, '--server', *words)[0]:.2f} s" for name, words in commands.items())
            print(f"{topics} topics, {groups} groups:", ", ".join(times))


def main() -> None:
    with tempfile.TemporaryDirectory() as work:
        match sys.argv[2:]:
            case ["throughput", gateway, *gib]:
                throughput(Path(work), gateway, int(gib[0]) if gib else 10)
            case ["lag", *seconds]:
                lag(int(seconds[0]) if seconds else 60)
            case ["scaling"]:
                scaling(Path(work))
            case _:
                sys.exit(__doc__)


if __name__ == "__main__":
    main()
