"""Private namespaces in which container runtimes run without changing the host.

`supervise` runs on the host, and `prepare` inside. Every process belongs to the sandbox's PID namespace, so all of them, and
with them all mounts and interfaces, end with its first process. Only the cgroups and the work directory need to be removed.
"""

import os
import shlex
import socket
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

from support import TOOLS, run, wait_for, write

HOST_NAME = "node"
CGROUPS = Path("/sys/fs/cgroup")
IS_CGROUP_V2 = (CGROUPS / "cgroup.controllers").exists()
# No namespace covers these settings, and the kubelet insists on these values.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}
# Other settings that runtimes and systemd are known to write.
WATCHED_SYSCTLS = ["kernel/hostname", "kernel/core_pattern", "kernel/pid_max", "fs/file-max", "fs/nr_open", "net/ipv4/ip_forward"]


def hierarchies():
    """Returns the mount point, the controllers (none in version 2) and this process's cgroup for each hierarchy."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    found = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, current = line.split(":", 2)
        for _, point, kind, options, *_ in mounts:
            has_controllers = kind == "cgroup" and controllers.split(",")[0] in options.split(",")
            if Path(point).is_relative_to(CGROUPS) and (has_controllers if controllers else kind == "cgroup2"):
                found.append((Path(point), controllers, current.lstrip("/")))
                break
    return found


def host_state():
    """Returns facts about the host that would change if something escaped from a sandbox."""
    facts = {f"{name} = {Path('/proc/sys', name).read_text()}" for name in [*KUBELET_SYSCTLS, *WATCHED_SYSCTLS]}
    for table in ["/proc/mounts", "/proc/self/cgroup", "/proc/net/route"]:
        facts.update(Path(table).read_text().splitlines())
    facts.update(name for _, name in socket.if_nameindex())
    for directory in ["/etc", "/opt", "/run", "/var/lib", "/dev/shm", *(point for point, _, _ in hierarchies())]:
        for pattern in ["kube*", "container*", "libpod*", "cni", "payload"]:
            facts.update(map(str, Path(directory).glob(pattern)))
    return facts


@contextmanager
def cgroup(path):
    def remove():
        # A cgroup is busy until its processes have exited.
        run("find", path, "-depth", "-type", "d", "-delete")
        return True

    path.mkdir()
    try:
        if (path / "cgroup.clone_children").exists() and (path / "cpuset.cpus").exists():
            for name in ["cpuset.cpus", "cpuset.mems"]:
                (path / name).write_text((path.parent / name).read_text())
        # By default, a whole cluster would get the processor time of a single thread of the host.
        if (path / "cpu.shares").exists():
            (path / "cpu.shares").write_text("4096")
        yield path
    finally:
        wait_for(f"{path} is removed", remove)


def joining(cgroups):
    """Returns the prefix of a command that runs in `cgroups`."""
    moves = "".join(f"echo 0 >{shlex.quote(str(path))}/cgroup.procs; " for path in cgroups)
    return ["sh", "-ec", moves + 'exec "$@"', "sh"]


def supervise(command, work):
    """Runs `command` in new namespaces, and returns its exit status."""
    before = host_state()
    try:
        with ExitStack() as cleanup:
            # In version 2, a cgroup that has processes cannot pass controllers to a child, unless it is the root.
            parents = [CGROUPS] if IS_CGROUP_V2 else [point / current for point, _, current in hierarchies()]
            cgroups = [cleanup.enter_context(cgroup(parent / work.name)) for parent in parents]
            unshare = ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child"]
            init = ["unshare", "--cgroup", TOOLS / "runtime/usr/bin/catatonit", "--"]
            launcher = ["setpriv", "--pdeathsig=KILL", *unshare, *joining(cgroups), *init]
            process = subprocess.Popen([*launcher, *command], stdin=subprocess.DEVNULL, start_new_session=True)
            cleanup.callback(process.wait)
            cleanup.callback(process.kill)
            return process.wait()
    finally:
        changes = before ^ host_state()
        assert not changes, f"the host has changed while the sandbox ran: {sorted(changes)}"


def enter_leaf(root):
    """Moves the sandbox's processes into one cgroup beside that of the pods, as a machine's services are.

    In the root, each thread would weigh half as much as all pods together, and fifty clients would leave each broker 1 % of a core.
    """
    leaf = root / "init"
    leaf.mkdir()
    for pid in [1, os.getpid()]:
        (leaf / "cgroup.procs").write_text(str(pid))
    return leaf


def mount_kernel_files(work):
    """Mounts this sandbox's view of /proc and /sys, and returns the cgroups of its processes."""
    mounted = hierarchies()
    run("mount", "-t", "proc", "proc", "/proc")
    run("mount", "--bind", "/proc/sys", "/proc/sys")
    run("mount", "--bind", "/proc/sys/net", "/proc/sys/net")
    run("mount", "-o", "remount,bind,ro", "/proc/sys")
    for name, value in KUBELET_SYSCTLS.items():
        run("mount", "--bind", write(work / "sysctl" / name, f"{value}\n"), f"/proc/sys/{name}")

    run("umount", "--lazy", "/sys")
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", CGROUPS)
    for point, controllers, _ in mounted:
        point.mkdir(exist_ok=True)
        run("mount", "-t", *(["cgroup", "-o", controllers] if controllers else ["cgroup2"]), "cgroup", point)
    if not IS_CGROUP_V2:
        return [enter_leaf(point) if "cpu" in controllers.split(",") else point for point, controllers, _ in mounted]
    leaf = enter_leaf(CGROUPS)
    controllers = (CGROUPS / "cgroup.controllers").read_text().split()
    (CGROUPS / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in controllers))
    return [leaf]


def mount_directories(work):
    runtime = TOOLS / "runtime"
    for name, layers in {"usr": f"{runtime}/usr:/usr", "etc": f"/etc:{runtime}/etc", "var": "/var", "opt": "/opt"}.items():
        upper, scratch = work / name / "upper", work / name / "scratch"
        upper.mkdir(parents=True)
        scratch.mkdir()
        run("mount", "-t", "overlay", "-o", f"lowerdir={layers},upperdir={upper},workdir={scratch}", "overlay", f"/{name}")
    # Images are overlays themselves, which cannot be stored in another one.
    for name in ["containerd", "containers", "kubelet"]:
        (work / name).mkdir()
        run("mount", "--bind", "--mkdir", work / name, f"/var/lib/{name}")
    for point in ["/run", "/dev/shm"]:
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", point)
    # `unshare` has detached these mounts from the host's, so they are shared only with containers.
    run("mount", "--make-rshared", "/")


def prepare(work):
    """Sets up the new namespaces, and writes the script `enter`, with which the host runs a command in them."""
    assert os.getppid() == 1 and os.readlink("/proc/self") != str(os.getpid()), "this process is not in a new sandbox"
    pid_on_host = os.readlink("/proc/self")
    cgroups = mount_kernel_files(work / "mounts")
    mount_directories(work / "mounts")
    socket.sethostname(HOST_NAME)
    write("/etc/hosts", f"127.0.0.1 localhost {HOST_NAME}\n")
    write("/etc/resolv.conf", "")
    run("ip", "link", "set", "lo", "up")
    assert run("ip", "route") == ""

    environment = ["env", "--ignore-environment", *(f"{name}={value}" for name, value in os.environ.items())]
    command = shlex.join(["nsenter", "--all", "--wd", "--target", pid_on_host, *joining(cgroups), *environment])
    write(work / "enter", f'#!/bin/sh\n[ $# -gt 0 ] || set -- bash\nexec {command} TERM="$TERM" "$@"\n').chmod(0o700)
