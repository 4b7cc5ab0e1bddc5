"""The clusters under test, and their three kinds of clients."""

import base64
import http.client
import json
import os
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import demo_cluster
import launcher
from demo_cluster import Json

DEADLINE_SECONDS = 120
JSON = "application/json"
NDJSON = "application/x-ndjson"
EVENTS = "text/event-stream"
V2_JSON = "application/vnd.kafka.json.v2+json"
V2_BINARY = "application/vnd.kafka.binary.v2+json"
PROMPT_CHECK_MS = 100


def wait_until(what: str, condition: Callable[[], bool], pause_seconds: float = 0.02) -> None:
    demo_cluster.wait_until(what, condition, pause_seconds, DEADLINE_SECONDS)


@dataclass(frozen=True)
class Deployment:
    """The properties that are fixed when a cluster starts."""

    nodes: int
    engine: str
    tls: bool
    tier: bool


class Connection:
    """An HTTP connection that stays open between requests."""

    def __init__(self, address: str, tls: ssl.SSLContext | None, headers: Mapping[str, str]) -> None:
        self.headers = headers
        self.connection = (
            http.client.HTTPSConnection(address, timeout=DEADLINE_SECONDS, context=tls)
            if tls
            else http.client.HTTPConnection(address, timeout=DEADLINE_SECONDS)
        )

    def open(
        self, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None, status: int | None = None
    ) -> http.client.HTTPResponse:
        """Returns the unread response, which has `status` or else a successful one. A 503 has no effect, so it is retried."""
        deadline = time.monotonic() + DEADLINE_SECONDS
        while True:
            self.connection.request(method, path, body, {**self.headers, **(headers or {})})
            response = self.connection.getresponse()
            if response.status == status if status else response.status < 300:
                return response
            content = response.read()
            if response.status != 503 or time.monotonic() > deadline:
                raise RuntimeError(f"{method} {path}: {response.status} {content[:500]!r}")
            time.sleep(0.02)

    def get(self, path: str, media: str = JSON) -> http.client.HTTPResponse:
        return self.open("GET", path, headers={"accept": media})

    def post(self, path: str, body: bytes, media: str = JSON) -> bytes:
        return self.open("POST", path, body, {"content-type": media}).read()

    def call(self, method: str, path: str, body: object = None, status: int | None = None) -> Json:
        content = None if body is None else json.dumps(body).encode()
        return json.loads(self.open(method, path, content, {"content-type": JSON}, status).read() or "null")

    def close(self) -> None:
        """Ends the connection, also for a thread that waits on it. A later request opens another one."""
        if self.connection.sock:
            with suppress(OSError):
                self.connection.sock.shutdown(socket.SHUT_RDWR)
        self.connection.close()


class Cluster:
    """A running demo cluster. Clients connect to its first node, as the administrator if it is secured."""

    def __init__(self, binary: str, demo: launcher.Demo, work: Path, is_secured: bool) -> None:
        self.binary = binary
        self.demo = demo
        self.address: str = demo.nodes[0]["http"]
        # Inputs that several trials read, by what they contain.
        self.shared: dict[object, str] = {}
        self.tls: ssl.SSLContext | None = None
        self.headers: dict[str, str] = {}
        # At the default level, a consumer that is closed during a handshake logs an error.
        self.kafka: dict[str, Any] = {"bootstrap.servers": demo.nodes[0]["kafka"], "log_level": 2}
        # The user's saved contexts must not redirect a command to a real cluster.
        self.environment = os.environ | {"OTTLA_SERVER": self.address, "XDG_CONFIG_HOME": str(work)}
        if is_secured:
            self.log_in(demo.data / "security/ca.crt", demo.data / "security/admin.password")
        self.http = self.connect()

    def log_in(self, authority: Path, credentials: Path) -> None:
        secret = credentials.read_text().strip()
        user, _, password = secret.partition(":")
        self.tls = ssl.create_default_context(cafile=authority)
        self.headers["authorization"] = f"Basic {base64.b64encode(secret.encode()).decode()}"
        self.kafka |= {"security.protocol": "SASL_SSL", "ssl.ca.location": str(authority)}
        self.kafka |= {"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": password}
        self.environment |= {"OTTLA_CA": str(authority), "OTTLA_CREDENTIALS": str(credentials)}

    def connect(self) -> Connection:
        return Connection(self.address, self.tls, self.headers)

    def ottla(self, *arguments: object) -> bytes:
        """Runs a command against this cluster, and returns its output."""
        command = [self.binary, *map(str, arguments)]
        result = subprocess.run(
            command, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, timeout=DEADLINE_SECONDS, check=False
        )
        if result.returncode:
            raise RuntimeError(f"ottla {' '.join(command[1:])} exited with {result.returncode}: {result.stderr.decode()[-500:]}")
        return result.stdout

    def pids(self) -> list[int]:
        return [node["pid"] for node in self.demo.nodes]

    def create_coordinators(self) -> None:
        """The first group creates them, and no row should pay for that."""
        member = self.http.call("POST", "/v1/groups/first/members", {"topics": ["absent"]})
        self.http.call("DELETE", f"/v1/groups/first/members/{member['member_id']}")
        self.http.call("DELETE", "/v1/groups/first")

    def restart(self) -> None:
        """Restarts the first node, and waits until it has recovered."""
        self.http.close()
        self.ottla("demo", "restart", 1, "--data", self.demo.data)
        self.demo.nodes = json.loads(self.ottla("demo", "status", "--data", self.demo.data, "--format", "json"))["nodes"]

    @contextmanager
    def checking_promptly(self) -> Iterator[None]:
        """Compaction and eviction start only at a retention check. Frequent checks cost CPU time, so they end with the block."""
        self.http.call("PATCH", "/v1/cluster/config", {"retention-check-ms": str(PROMPT_CHECK_MS)})
        yield
        self.http.call("PATCH", "/v1/cluster/config", {"retention-check-ms": None})

    def v3(self) -> str:
        """Returns the path of this cluster in REST Proxy v3."""
        return f"/v3/clusters/{self.http.call('GET', '/v3/clusters')['data'][0]['cluster_id']}"


@contextmanager
def started(binary: str, deployment: Deployment) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as work:
        flags = ["--quiet", f"--engine={deployment.engine}"]
        # A balancing move or a move's throttle would change the work of a row.
        settings = {"OTTLA_BALANCE_EVERY_MS": "0", "OTTLA_MOVE_BYTES_PER_SECOND": "0"}
        if deployment.tls:
            flags.append("--secure")
        if deployment.tier:
            flags.append(f"--tier-location={work}/tier")
        with launcher.demo(binary, *flags, nodes=deployment.nodes, env=settings) as demo:
            cluster = Cluster(binary, demo, Path(work), deployment.tls)
            with closing(cluster.http):
                yield cluster


class Clusters:
    """Starts each kind of cluster when a trial first needs it, and keeps it for the next trials."""

    def __init__(self, binary: str) -> None:
        self.binary = binary
        self.running: dict[tuple[Deployment, str], Cluster] = {}
        self.stack = ExitStack()

    def get(self, deployment: Deployment, role: str = "main") -> Cluster:
        if (deployment, role) not in self.running:
            self.running[deployment, role] = self.stack.enter_context(started(self.binary, deployment))
            self.running[deployment, role].create_coordinators()
        cluster = self.running[deployment, role]
        # The node may have closed the connection while it was idle.
        cluster.http.close()
        return cluster

    def close(self) -> None:
        self.running.clear()
        self.stack.close()
