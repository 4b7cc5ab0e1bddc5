"""Three nodes, each under a memory limit.

Where this process may create a control group below its own, the kernel enforces the limit, and the nodes must find it there.
Elsewhere they get it as a setting, and only their resident memory is checked.
"""

import http.client
import json
import os
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "benches"))
import launcher

MIB = 1 << 20
DEADLINE_SECONDS = 600
NODES = (1, 2, 3)
_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def create_group(name, limit):
    """Returns a new control group with this limit and without swap, or None."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        if controllers not in ("memory", ""):
            continue
        group = Path("/sys/fs/cgroup", controllers, own.lstrip("/"), name)
        size, swap = ("memory.limit_in_bytes", "memory.swappiness") if controllers else ("memory.max", "memory.swap.max")
        if not (group.parent / size).exists():
            continue
        try:
            group.mkdir()
            (group / size).write_text(str(limit))
        except OSError:
            with suppress(OSError):
                group.rmdir()
            continue
        with suppress(OSError):
            (group / swap).write_text("0")
        return group
    return None


class CappedCluster(launcher.Cluster):
    def __init__(self, work, binary, limit):
        super().__init__(work)
        self.binary, self.limit = binary, limit
        self.groups = {node: create_group(f"ottla-{os.getpid()}-{node}", limit) for node in NODES}
        self.servers = ",".join(self.kafka.values())
        self.peak = 0
        self.refusals = 0
        self.deadline = time.monotonic() + DEADLINE_SECONDS
        self.closed = threading.Event()
        (work / "tier").mkdir()
        threading.Thread(target=self.sample, daemon=True).start()

    def spawn(self, name, *command):
        if group := self.groups[name]:
            command = ("sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs"), *command)
        else:
            command = (*command, f"--memory-limit-bytes={self.limit}")
        super().spawn(name, *command)

    def start_node(self, node):
        # The clients take most of the CPU time, which must not cause elections.
        timing = {"election_min_ms": 4000, "election_max_ms": 6000, "retention_check_ms": 1000}
        # The loads have more replicas and connections than the defaults admit, to show a margin.
        counts = dict.fromkeys(["replicas_max", "http_connections_max", "kafka_connections_max"], 4 * self.limit // MIB)
        self.start(node, self.binary, tier_location=self.work / "tier", **timing, **counts)

    def sample(self):
        while not self.closed.wait(0.02):
            for process in list(self.processes.values()):
                with suppress(OSError, IndexError):
                    status = Path(f"/proc/{process.pid}/status").read_text()
                    self.peak = max(self.peak, int(status.split("RssAnon:")[1].split()[0]) << 10)

    def check(self):
        """Fails if a node has died or exceeded its limit, or if the step has taken too long."""
        for node, process in list(self.processes.items()):
            assert process.poll() is None, f"node {node} has exited with {process.returncode}"
        assert self.peak <= self.limit, f"a node has used {self.peak // MIB} MiB"
        assert time.monotonic() < self.deadline, "the step has not finished in time"

    def until(self, condition):
        while not condition():
            self.check()
            time.sleep(0.2)

    def call(self, number, method, path, body=None, **headers):
        """Sends a request to the node that `number` selects, and retries as the manual describes."""
        headers["content-type"] = "application/octet-stream" if isinstance(body, bytes) else "application/json"
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.http[number % 3 + 1]}{path}", data, headers, method=method)
        while True:
            self.check()
            try:
                with _opener.open(request, timeout=DEADLINE_SECONDS) as response:
                    return response.read()
            except urllib.error.HTTPError as error:
                assert error.code in (408, 429, 503, 504), f"{method} {path}: {error.code} {error.read()}"
                self.refusals += 1
            except (OSError, http.client.IncompleteRead):
                pass
            time.sleep(0.2)

    def metric(self, prefix):
        lines = [line for node in NODES for line in self.call(node, "GET", "/metrics").decode().splitlines()]
        return sum(float(line.split()[-1]) for line in lines if line.startswith(prefix))

    def await_health(self):
        self.until(lambda: all(json.loads(self.call(node, "GET", "/v1/cluster/health"))["healthy"] for node in NODES))

    def create_topic(self, name, partitions, replicas=3, config=None):
        self.call(0, "PUT", f"/v1/topics/{name}", {"partitions": partitions, "replication_factor": replicas, "config": config or {}})
        self.await_health()

    def cli(self, *arguments):
        command = [self.binary, "--server", ",".join(self.http.values()), *map(str, arguments)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)
        assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}"

    def close(self):
        self.closed.set()
        super().close()
        for group in filter(None, self.groups.values()):
            group.rmdir()
