"""Runs all features at once on a secured cluster with a secured mirror, under faults. Run: endurance.py OTTLA SECONDS"""

import os
import random
import signal
import sys
import time
from collections import Counter
from contextlib import ExitStack

from harness.judge import await_copied
from harness.ottla import Ottla
from harness.processes import WORK, until
from harness.writer import repeating
from resources import Metrics, Resources
from workloads import Auditor, Events, Jobs, Ledger, Table

FAULT_SECONDS = (1, 8)
# How often each log is scrubbed and compared during a run.
COMPARISONS = 30


class Faults:
    """The first node is never killed, so that it accumulates whatever leaks."""

    def __init__(self, source, target):
        self.source, self.target, self.chance = source, target, random.Random(4)
        self.mirror = target.mirror("--from", "source")
        self.all = [self.kill_one, self.pause_one, self.kill_two, self.kill_mirror, self.kill_target]

    def wait(self):
        time.sleep(self.chance.uniform(*FAULT_SECONDS))

    def kill_one(self):
        with self.source.killed(self.chance.choice(self.source.nodes[1:])):
            self.wait()

    def kill_two(self):
        with self.source.killed(*self.source.nodes[1:]):
            self.wait()

    def pause_one(self):
        pid = self.chance.choice(self.source.nodes)["pid"]
        os.kill(pid, signal.SIGSTOP)
        try:
            self.wait()
        finally:
            os.kill(pid, signal.SIGCONT)

    def kill_mirror(self):
        assert self.mirror.child.poll() is None, f"the mirror has exited\n{self.mirror.output()[-4000:]}"
        self.mirror.kill()
        self.wait()
        self.mirror = self.target.mirror("--from", "source")

    def kill_target(self):
        with self.target.killed(*self.target.nodes):
            self.wait()


def main(binary, seconds):
    # With the default size, the tail cache would be filling for most of the run.
    os.environ |= {"XDG_CONFIG_HOME": str(WORK), "OTTLA_TAIL_CACHE_BYTES": str(1 << 20), "OTTLA_RETENTION_CHECK_MS": "5000"}
    os.environ["OTTLA_SCRUB_EVERY_MS"] = str(int(seconds * 1000 / COMPARISONS))
    source = Ottla(binary, nodes=3, secure=True, flags=["--tier-location", WORK / "source-tier"])
    target = Ottla(binary, secure=True, flags=["--tier-location", WORK / "target-tier"])
    source.run("context", "add", "source")
    workloads = [kind(source) for kind in (Ledger, Auditor, Table, Jobs, Events)]
    resources, faults, injected = Resources(source.nodes[0]["pid"], source.data / "node-1"), Faults(source, target), Counter()
    metrics = Metrics(source)
    end = time.monotonic() + seconds
    with ExitStack() as running:
        for workload in workloads:
            running.enter_context(repeating(workload.step, pause=0.2))
        running.enter_context(repeating(lambda _: resources.sample(), pause=1))
        running.enter_context(repeating(lambda _: metrics.sample(), pause=10))
        while time.monotonic() < end:
            for fault in faults.chance.sample(faults.all, len(faults.all)):
                fault()
                injected[fault.__name__] += 1
                for workload in workloads:
                    what = f"{type(workload).__name__} advances after {fault.__name__}"
                    until(what, lambda it=workload, start=workload.progress: it.progress > start)
                faults.wait()
    print(f"measured: faults: {dict(injected)}")
    for workload in workloads:
        print(f"measured: source: {workload.verify(source)}", flush=True)
    await_copied(faults.mirror, source, target, ["ledger", "events"])
    faults.mirror.until("the table is copied", lambda: target.ends(["table"]) == source.ends(["table"]))
    for workload in workloads:
        print(f"measured: mirror: {workload.verify(target)}", flush=True)
    for tier in ("source-tier", "target-tier"):
        assert len(list((WORK / tier).rglob("*"))) > 10, f"nothing was uploaded to {tier}"
    until("all replicas agree", lambda: source.attempt("cluster", "compare")[0] == 0)
    print(f"measured: {metrics.verify()}")
    print(f"measured: {resources.verify()}")
    print("endurance: verified")


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]))
