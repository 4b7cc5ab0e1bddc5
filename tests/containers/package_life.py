"""Installs, upgrades and removes the Debian package on a system that systemd-nspawn has booted."""

import os
import subprocess
from pathlib import Path

from sandbox import IS_CGROUP_V2
from support import (
    DEADLINE_SECONDS,
    OTTLA,
    REPOSITORY,
    TOOLS,
    attempt,
    passed,
    run,
    show,
    wait_for,
)

DATA, LOGS, CONFIG = "/var/lib/ottla", "/var/log/ottla", "/etc/ottla/ottla.toml"
RECORD = "a confidential record"


class Machine:
    def __init__(self):
        self.root = Path("machine").resolve()
        run("cp", "--archive", TOOLS / "machine", self.root)
        command = ["systemd-nspawn", "--boot", "--private-network", "--register=no", "--keep-unit", "--link-journal=no"]
        environment = os.environ | {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": str(int(IS_CGROUP_V2))}
        with open("console.log", "w") as log:
            nspawn = subprocess.Popen([*command, "--directory", self.root], env=environment, stdout=log, stderr=log)

        def init():
            assert nspawn.poll() is None, Path("console.log").read_text()
            return run("pgrep", "--parent", nspawn.pid, "--exact", "systemd").strip()

        self.enter = ["nsenter", "--all", "--target", wait_for("systemd starts", init), "env", "-i", "PATH=/usr/sbin:/usr/bin"]
        wait_for("the system has booted", lambda: self.run("systemctl", "is-active", "multi-user.target"))

    def run(self, *command, **options):
        return run(*self.enter, *command, **options)

    def ottla(self, *args, **options):
        return self.run("ottla", *args, f"--timeout={DEADLINE_SECONDS}s", **options)

    def apt(self, *args):
        return self.run("apt-get", "--yes", "-o", "Dpkg::Options::=--force-confold", *args)

    def service(self, name):
        return self.run("systemctl", "show", "--value", "--property", name, "ottla").strip()

    def configure(self, line):
        self.run("tee", "--append", CONFIG, stdin=f"{line}\n")

    def pack(self, binary, name):
        """Packs `binary` as a release does, and returns the package's path on this machine."""
        script = '. .ci/packaging.sh; pack "$1" "$(uname -m)" "$1" "$2"'
        directory, environment = self.root / "srv" / name, os.environ | {"DPKG_DEB_COMPRESSOR_TYPE": "none", "SOURCE_DATE_EPOCH": "1"}
        run("bash", "-euo", "pipefail", "-c", script, "bash", binary, directory, cwd=REPOSITORY, env=environment)
        (package,) = directory.glob("*.deb")
        return f"/srv/{name}/{package.name}"

    def start_with_record(self):
        self.run("systemctl", "enable", "--now", "ottla")
        self.ottla("topic", "create", "orders")
        self.ottla("produce", "orders", stdin=f"{RECORD}\n")

    def assert_serves_record(self):
        assert self.ottla("consume", "orders", "--no-follow") == f"{RECORD}\n"

    def assert_private(self, directory, text):
        """Checks that `text` is stored in `directory`, and that another user cannot read it."""
        assert (mode := self.run("stat", "--format=%U:%a", directory)) == "ottla:700\n", f"{directory} has {mode}"
        for path in wait_for(f"{directory} has '{text}'", lambda: self.run("grep", "-rlF", text, directory)).splitlines():
            assert "Permission denied" in attempt(*self.enter, "runuser", "-u", "nobody", "cat", path).stderr, path


def operate(machine, package):
    machine.apt("install", package)
    assert (machine.service("ActiveState"), machine.service("UnitFileState")) == ("inactive", "disabled")
    machine.run("systemd-analyze", "verify", "ottla.service")
    passed("the package installs without starting a node")

    machine.configure(f'audit-file = "{LOGS}/audit.log"')
    machine.start_with_record()
    machine.assert_serves_record()
    machine.assert_private(DATA, RECORD)
    machine.assert_private(LOGS, "/v1/topics")
    assert not (exposed := machine.run("find", DATA, LOGS, "-perm", "/077")), exposed
    passed("the node runs, and its records and audit file are private")

    pid = machine.service("MainPID")
    machine.configure('log-level = "debug"')
    machine.run("systemctl", "reload", "ottla")
    wait_for("the new level applies", lambda: "the log level setting changed" in machine.run("journalctl", "--unit=ottla"))
    assert machine.service("MainPID") == pid
    passed("a reload applies the settings without a restart")

    machine.run("systemctl", "kill", "--signal=KILL", "ottla")
    wait_for("the node is back", lambda: machine.service("NRestarts") == "1" and machine.service("SubState") == "running")
    machine.assert_serves_record()
    passed("a killed node restarts")


def remove(machine, package):
    def checksums():
        return sorted(machine.run("find", DATA, LOGS, "-type", "f", "-exec", "cksum", "{}", "+").splitlines())

    pid = machine.service("MainPID")
    machine.apt("remove", "ottla")
    assert (machine.service("ActiveState"), machine.service("LoadState")) == ("inactive", "not-found")
    machine.run("test", "!", "-e", f"/proc/{pid}")
    machine.run("test", "-e", CONFIG)
    passed("removing the package stops the node")

    before = checksums()
    machine.apt("purge", "ottla")
    assert not (left := machine.run("find", "/etc", "-name", "ottla*")), left
    assert checksums() == before
    machine.apt("install", package)
    assert machine.service("UnitFileState") == "disabled"
    machine.run("systemctl", "start", "ottla")
    machine.assert_serves_record()
    machine.apt("purge", "ottla")
    assert machine.service("ActiveState") == "inactive"
    passed("a purge disables the service and keeps the data")


def upgrade(machine, package):
    machine.run("rm", "-r", DATA, LOGS)
    machine.apt("install", machine.pack(os.environ["OLD_OTTLA"], "old"))
    machine.configure('log-level = "info"')
    machine.start_with_record()
    pid, settings = machine.service("MainPID"), machine.run("cat", CONFIG)
    assert "safe-to-stop" in machine.apt("install", "--reinstall", package)
    assert [machine.service(name) for name in ["MainPID", "UnitFileState", "NeedDaemonReload"]] == [pid, "enabled", "no"]
    assert machine.run("cat", CONFIG) == settings
    machine.assert_serves_record()
    passed("an upgrade leaves the last release running")

    machine.run("systemctl", "restart", "ottla")
    assert machine.service("MainPID") != pid
    run("cmp", OTTLA, machine.root / "usr/bin/ottla")
    machine.assert_serves_record()
    machine.assert_private(DATA, RECORD)
    passed("after a restart, the new version serves the old records and keeps them private")


def life_cycle():
    machine = Machine()
    passed("systemd has booted")
    package = machine.pack(OTTLA, "new")
    try:
        for step in [operate, remove, upgrade]:
            step(machine, package)
    except Exception:
        show(*machine.enter, "journalctl", "--lines=60")
        raise
