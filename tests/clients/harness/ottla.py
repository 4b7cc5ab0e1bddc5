"""Runs an Ottla cluster, and the command line against it."""

import atexit
import json
import os
import shlex
import signal
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import launcher

from .cluster import Cluster
from .processes import DEADLINE, Process, output_of


class Ottla(Cluster):
    def __init__(self, binary, nodes=1, secure=False, flags=()):
        stack = ExitStack()
        flags = [*flags, "--secure"] if secure else flags
        demo = stack.enter_context(launcher.demo(binary, "--quiet", *flags, nodes=nodes))
        # Exit handlers run in reverse order, so the demo stops before tempfile removes its directory.
        atexit.register(stack.close)
        self.nodes, self.data = demo.nodes, demo.data
        self.command = [binary, "--server", ",".join(node["http"] for node in self.nodes)]
        login = {}
        if secure:
            authority, credentials = demo.data / "security/ca.crt", demo.data / "security/admin.password"
            self.command += ["--ca", authority, "--credentials", credentials]
            user, password = credentials.read_text().strip().split(":", 1)
            login = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(authority), "sasl.mechanism": "PLAIN"}
            login |= {"sasl.username": user, "sasl.password": password}
        super().__init__([node["kafka"] for node in self.nodes], login)

    def attempt(self, *words):
        """Runs a command, and returns its exit code and both of its output streams. VERBOSE=1 prints them."""
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run([*self.command, *words], text=True, timeout=DEADLINE, check=False, **streams)
        if os.environ.get("VERBOSE"):
            print(f"$ ottla {shlex.join(map(str, words))}\n{done.stdout}[exit code {done.returncode}]", flush=True)
        assert "panicked" not in done.stdout, done.stdout
        return done.returncode, done.stdout

    def run(self, *words, code=0):
        actual, output = self.attempt(*words)
        assert actual == code, f"{words}: exit code {actual} instead of {code}\n{output}"
        return output

    def fail(self, *words):
        code, output = self.attempt(*words)
        assert code > 0, f"{words}: exit code {code} instead of a failure\n{output}"
        return output

    def json(self, *words):
        return json.loads(output_of([*self.command, "--format", "json", *words]))

    def get(self, path):
        return json.loads(launcher.request("GET", f"http://{self.nodes[0]['http']}{path}", timeout=DEADLINE))

    def mirror(self, *flags):
        return Process([*self.command, "mirror", *flags])

    def status(self, topic):
        return next((it for it in self.json("mirror", "status") if it["topic"] == topic), {"state": None})

    @contextmanager
    def killed(self, *nodes):
        """Kills nodes, and restarts them after the block."""
        commands = [Path(f"/proc/{node['pid']}/cmdline").read_text().rstrip("\0").split("\0") for node in nodes]
        for node in nodes:
            os.kill(node["pid"], signal.SIGKILL)
        try:
            yield
        finally:
            for node, words in zip(nodes, commands, strict=True):
                restarted = Process(words)
                node["pid"] = restarted.child.pid
        restarted.until("Ottla is healthy", lambda: self.attempt("cluster", "health")[0] == 0)
