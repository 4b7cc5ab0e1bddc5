"""Starts local Ottla clusters for the Python scripts in benches/ and tests/.

`demo` suits a script that only needs a healthy cluster. `Cluster` suits one that stops and restarts single nodes.
The scripts run in different virtual environments, so this module uses only the standard library.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

DEADLINE_SECONDS = 300
# On Linux, a command with this prefix dies with the thread that started it, even if the script is killed.
DIE_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []

# These are below the ephemeral range, so no outgoing connection takes the port of a server that is down.
# The first one depends on the process id, to keep concurrent scripts apart.
_ports = iter(range(12_000 + os.getpid() % 400 * 20, 32_768))
_without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_port(host: str = "127.0.0.1") -> int:
    """Returns an unused port, and never the same one twice."""
    for port in _ports:
        with suppress(OSError), socket.create_server((host, port)):
            return port
    raise OSError(f"{host} has no free port below the ephemeral range")


def request(
    method: str, url: str, body: object = None, headers: Mapping[str, str] | None = None, timeout: float = DEADLINE_SECONDS
) -> bytes:
    """Sends `body` as JSON, and returns the response's body. An error status raises `urllib.error.HTTPError`."""
    data = None if body is None else json.dumps(body).encode()
    message = urllib.request.Request(url, data, {"content-type": "application/json", **(headers or {})}, method=method)
    with _without_proxy.open(message, timeout=timeout) as response:
        return bytes(response.read())


@contextmanager
def running(*command: str | Path, stop: int = signal.SIGTERM, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program during the block, then sends it `stop` and waits for it. The options are those of `Popen`."""
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.send_signal(stop)
            try:
                process.wait(DEADLINE_SECONDS)
            finally:
                process.kill()


@dataclass
class Demo:
    """A running `ottla demo`. Each node has an `id`, a `pid`, and the addresses `http`, `kafka` and `peer`."""

    nodes: list[dict[str, Any]]
    data: Path


def delaying_syncs(milliseconds: int) -> list[str]:
    """Returns the prefix of a command whose syncs, and those of its children, take that much longer."""
    calls = "fdatasync,fsync"
    # With -D, the command keeps the process id, and so gets the signals that are meant for it.
    return ["strace", "-Dfqq", "--seccomp-bpf", "-o/dev/null", f"-etrace={calls}", f"-einject={calls}:delay_exit={milliseconds}ms"]


@contextmanager
def demo(binary: str, *flags: str, nodes: int, env: Mapping[str, str] | None = None, prefix: Sequence[str] = ()) -> Iterator[Demo]:
    """Runs `ottla demo` in a temporary directory, and yields once it is healthy. `env` extends the environment."""
    with tempfile.TemporaryDirectory() as work:
        data = Path(work, "demo")
        command = [*prefix, binary, "demo", "--nodes", str(nodes), "--any-port", "--data", str(data), "--format", "json", *flags]
        # No proxy may run between the nodes. Earlier releases have none, and would reject the flag.
        variables = {**os.environ, "OTTLA_DEMO_DIRECT": "true", **(env or {})}
        with running(*DIE_WITH_PARENT, *command, stdout=subprocess.PIPE, env=variables) as process:
            assert process.stdout
            # The demo exits if the cluster is not healthy in time, which bounds this read.
            if not (started := process.stdout.readline()):
                raise RuntimeError(f"{binary} demo exited with {process.wait()} before the cluster was healthy")
            yield Demo(json.loads(started)["nodes"], data)


class Cluster:
    """Nodes 1 to 3, which keep their addresses and their data in `work/node-N` across restarts."""

    def __init__(self, work: Path, host: str = "127.0.0.1") -> None:
        self.work = work
        self.http, self.kafka, self.peer = ({node: f"{host}:{free_port(host)}" for node in (1, 2, 3)} for _ in range(3))
        # Nodes are listed by id, and other programs by name.
        self.processes: dict[int | str, subprocess.Popen[bytes]] = {}

    def start(self, node: int, binary: str, **overrides: object) -> None:
        """Starts a node without waiting for it. Each keyword sets a flag of `ottla server`."""
        flags = {
            "node_id": node,
            "data": self.work / f"node-{node}",
            "http": self.http[node],
            "kafka": self.kafka[node],
            "peer": self.peer[node],
            "initial": ",".join(f"{other}={address}" for other, address in self.peer.items()),
            **overrides,
        }
        self.spawn(node, binary, "server", *(f"--{name.replace('_', '-')}={value}" for name, value in flags.items()))

    def spawn(self, name: int | str, *command: str) -> None:
        """Starts a program, and appends its output to `work/node-N.log` or `work/NAME.log`."""
        path = self.work / (f"node-{name}.log" if isinstance(name, int) else f"{name}.log")
        with path.open("ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self, name: int | str, how: int = signal.SIGKILL) -> int:
        """Signals a process, and returns its exit status. One that misses the deadline stays listed for `close`."""
        self.processes[name].send_signal(how)
        status = self.processes[name].wait(DEADLINE_SECONDS)
        del self.processes[name]
        return status

    def close(self) -> None:
        for name in list(self.processes):
            self.stop(name)
