"""The program that `ottla chaos` runs. It hosts several programs, each on a topic of its name.

    host.py mistakes NAME…
    host.py samples BUILD_DIRECTORY NAME…

Their output goes to files in the working directory.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from threading import Event
from typing import Any

from harness.proxy import ReverseProxy, documented
from samples import api, command

HERE = Path(__file__).resolve().parent
DRAIN_SECONDS = 90
FEED_INTERVAL_SECONDS = 3
# The programs in naive/ and examples/minimal.rs: the variable with their addresses, and whether they have a queue worker.
NAIVE = {
    "rust": ("OTTLA_SERVER", True),
    "curl": ("OTTLA_URL", True),
    "module": ("OTTLA_URLS", True),
    "cli": ("OTTLA_SERVER", False),
    "librdkafka": ("KAFKA_BOOTSTRAP_SERVERS", True),
    "aio": ("KAFKA_BOOTSTRAP_SERVERS", False),
}


def start(name: str, arguments: list[str], **options: Any) -> subprocess.Popen[bytes]:
    with open(f"{name}.out", "wb") as out, open(f"{name}.err", "wb") as err:
        return subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=out, stderr=err, bufsize=0, **options)


def naive_command(client: str, role: str, address: str, name: str) -> list[str]:
    if client == "rust":
        return [f"{os.environ['RUST_EXAMPLES']}/minimal", role, address, name]
    [program] = HERE.glob(f"naive/{client}.*")
    interpreter = [sys.executable, "-Bu"] if program.suffix == ".py" else ["bash"]
    return [*interpreter, str(program), role, address, name]


def naive_roles(name: str) -> dict[str, list[str]]:
    client, route = name.split("-")
    variable, has_worker = NAIVE[client]
    address = os.environ[variable]
    if route == "nginx":
        address = ReverseProxy("nginx", os.environ["OTTLA_URLS"].split(","), documented("nginx")[0], process_group=0).url
    # A share consumer creates its own queue.
    if has_worker and client != "librdkafka":
        api(os.environ["OTTLA_URL"].removeprefix("http://"), "PUT", f"/v1/queues/{name}-work", {"topics": [name]})
    roles = ["produce", "consume", "work"] if has_worker else ["produce", "consume"]
    return {role: naive_command(client, role, address, name) for role in roles}


def host_mistakes(names: list[str]) -> None:
    """Runs until SIGTERM ends the whole process group, possibly in the middle of a request."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # The harness would report a failure.
    programs = {name: start(name, [sys.executable, f"{HERE}/mistakes/{name}.py", name]) for name in names}
    while not (ended := [name for name, program in programs.items() if program.poll() is not None]):
        time.sleep(1)
    sys.exit(f"{ended} ended early")


class Application:
    """A producer that reads standard input, and the consumers of its records."""

    def __init__(self, build: Path, name: str) -> None:
        self.name = name
        self.sent: list[str] = []
        language, interface = name.split("-")
        self.is_module = interface == "module"
        # The JVM reports SIGTERM as 143 and the command line as 130. The other naive programs do not handle it.
        self.stop_statuses = (0, 130, -signal.SIGTERM) if language in NAIVE else (0, 143)
        # Some samples wait for 100 lines, whereas a queue worker needs two requests per record.
        self.lines_per_feed = 100 if interface == "http" or name == "node-kafka" else 1 if self.is_module else 7
        if language in NAIVE:
            self.lines_per_feed, roles = 3, naive_roles(name)
        elif self.is_module:
            queue = {"topics": [name], "backoff_ms": 0, "deliveries_max": 100}
            api(os.environ["OTTLA_URL"].removeprefix("http://"), "PUT", f"/v1/queues/{name}", queue)
            app = [sys.executable, "-B", f"{HERE}/../modules/app.py"] if language == "python" else ["node", f"{HERE}/../modules/app.mjs"]
            nodes = os.environ["OTTLA_URLS"].split(",")
            settings = {"name": name, "nodes": nodes, "retry_seconds": 120, "session_timeout_ms": 45_000, "lock_ms": 5000}
            roles = {role: [*app, json.dumps({**settings, "role": role})] for role in ("produce", "consume", "transform", "work")}
        else:
            address = os.environ["OTTLA_URL" if interface == "http" else "KAFKA_BOOTSTRAP_SERVERS"]
            roles = {
                "produce": [*command(build, language, interface, "producer"), address, name],
                "consume": [*command(build, language, interface, "consumer"), address, name, name],
            }
        # In process groups of their own they outlive the final SIGTERM, and can finish their input.
        self.processes = {role: start(f"{name}.{role}", arguments, process_group=0) for role, arguments in roles.items()}
        self.producer = self.processes["produce"]

    def feed(self) -> None:
        first = len(self.sent)
        values = [f"user{n % 7} {n}" for n in range(first, first + self.lines_per_feed)]
        self.sent += values
        lines = [json.dumps({"value": value}) for value in values] if self.is_module else values
        self.producer.stdin.write("".join(f"{line}\n" for line in lines).encode())

    def has_received_all(self, role: str) -> bool:
        lines = Path(f"{self.name}.{role}.out").read_text().split("\n")[:-1]
        return {json.loads(line).get("seen") if self.is_module else line for line in lines} == set(self.sent)

    def failures(self, is_fine: Callable[[str, int | None], bool]) -> list[str]:
        """Names the processes whose role and exit status do not satisfy the condition."""
        return [f"{self.name}.{role} (status {it.poll()})" for role, it in self.processes.items() if not is_fine(role, it.poll())]

    def unfinished(self) -> list[str]:
        return self.failures(lambda role, status: status == 0 if role == "produce" else self.has_received_all(role))


def host_samples(build: Path, names: list[str]) -> None:
    """Feeds the producers until SIGTERM, and fails unless each consumer then has every record."""
    stop = Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    os.environ["JAVA_TOOL_OPTIONS"] = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"  # Saves CPU time.
    applications = [Application(build, name) for name in names]

    def require(problem: str, seconds: float, failures: Callable[[Application], list[str]]) -> None:
        deadline = time.monotonic() + seconds
        while failed := [name for application in applications for name in failures(application)]:
            if time.monotonic() >= deadline:
                sys.exit(f"{problem}: {', '.join(failed)}")
            time.sleep(0.5)

    while not stop.is_set():
        require("ended early", 0, lambda it: it.failures(lambda _, status: status is None))
        for application in applications:
            application.feed()
        time.sleep(FEED_INTERVAL_SECONDS)
    for application in applications:
        application.producer.stdin.close()
        Path(f"{application.name}.sent").write_text("\n".join(application.sent))
    require("did not finish its records", DRAIN_SECONDS, Application.unfinished)
    for application in applications:
        for process in application.processes.values():
            process.terminate()
    require("did not stop cleanly", DRAIN_SECONDS, lambda it: it.failures(lambda _, status: status in it.stop_statuses))


if __name__ == "__main__":
    if sys.argv[1] == "mistakes":
        host_mistakes(sys.argv[2:])
    else:
        host_samples(Path(sys.argv[2]), sys.argv[3:])
