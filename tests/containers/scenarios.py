"""Runs each scenario in a process and a directory of its own. `run` starts this script."""

import os
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from importlib import import_module
from pathlib import Path

import sandbox
from cluster import Cluster
from support import OTTLA

STOP_SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]


def kubernetes():
    scenario = import_module("kubernetes_life")
    with Cluster().started() as cluster:
        scenario.run(cluster)


def up():
    with Cluster().started():
        stay()


def stay():
    print(f"Run commands in the sandbox with `{Path.home()}/enter [COMMAND…]`. Ctrl-C removes it.")
    signal.pause()


SCENARIOS = {
    "chart": lambda: import_module("chart").run(),
    "dev": lambda: import_module("podman_life").dev(),
    "compose": lambda: import_module("podman_life").compose(),
    "package": lambda: import_module("package_life").life_cycle(),
    "kubernetes": kubernetes,
    "up": up,
}


def child(name, work):
    for directory in ["bin", "tmp", "files"]:
        (work / directory).mkdir()
    (work / "bin/ottla").symlink_to(OTTLA)
    os.environ.update(HOME=str(work), TMPDIR=f"{work}/tmp", KUBECONFIG=f"{work}/kubeconfig", PATH=f"{work}/bin:{os.environ['PATH']}")
    os.chdir(work / "files")
    if name != "chart":
        sandbox.prepare(work)
    try:
        SCENARIOS[name]()
    except Exception:
        if os.environ["KEEP"] and name != "chart":
            traceback.print_exc()
            stay()
        raise


def stop(number, _frame):
    # A second Ctrl-C must not interrupt the cleanup.
    for each in STOP_SIGNALS:
        signal.signal(each, signal.SIG_IGN)
    sys.exit(128 + number)


def main(names):
    for each in STOP_SIGNALS:
        signal.signal(each, stop)
    failed = []
    for name in names:
        print(f"-- {name} (process {os.getpid()})")
        started = time.monotonic()
        with tempfile.TemporaryDirectory(prefix=f"ottla-{name}-") as work:
            command = [sys.executable, __file__, "--child", name, work]
            status = subprocess.call(command) if name == "chart" else sandbox.supervise(command, Path(work))
        print(f"-- {name} {'FAILED' if status else 'passed'} after {time.monotonic() - started:.0f} s")
        if status:
            failed.append(name)
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    if sys.argv[1] == "--child":
        child(sys.argv[2], Path(sys.argv[3]))
    else:
        main(sys.argv[1:])
