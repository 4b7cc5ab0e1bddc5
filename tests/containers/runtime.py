"""A minimal container runtime: a bridge, a DNS server, and processes in namespaces of their own.

The calling process must already be in private network, mount and PID namespaces. It plays the host.
"""

import itertools
import os
import re
import shlex
import socket
import socketserver
import struct
import subprocess
import threading
import time
from pathlib import Path

import yaml

OTTLA = os.environ["OTTLA"]
GATEWAY = "10.77.0.1"
DEADLINE_SECONDS = 300
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def run(*command, stdin="", env=None):
    """Runs a command that must succeed, and returns its output."""
    command = [str(part) for part in command]
    done = subprocess.run(
        command, input=stdin, env=env, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False
    )
    assert done.returncode == 0, f"{shlex.join(command)}: exit {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_for(description, condition):
    """Polls until the condition returns a true value, and returns that value."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, f"not within {DEADLINE_SECONDS} s: {description}"
        time.sleep(0.05)
    return value


def serve(server):
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()


class Image:
    """The settings of the generated Containerfile. Its base image is replaced by this machine's /usr."""

    def __init__(self):
        self.environment = {"PATH": PATH}
        self.directories = {}
        for line in run(OTTLA, "generate", "containerfile").splitlines():
            instruction, _, rest = line.partition(" ")
            if instruction == "ENV":
                self.environment.update(pair.split("=", 1) for pair in rest.split())
            elif instruction == "USER":
                self.user = tuple(map(int, rest.split(":")))
            elif instruction == "COPY":
                self.binary = rest.split()[-1]
            elif instruction == "VOLUME":
                self.volume = rest
            elif instruction == "ENTRYPOINT":
                self.entrypoint = yaml.safe_load(rest)
            elif found := re.search(r"useradd .*--home-dir (\S+)", rest):
                self.environment["HOME"] = found[1]
            elif found := re.match(r"install -d -o (\d+) -g (\d+) (.*)", rest):
                self.directories.update(dict.fromkeys(found[3].split(), (int(found[1]), int(found[2]))))


class Host:
    """The machine that runs the containers. `resolve(name, client_address)` returns the addresses of a name."""

    def __init__(self, work, resolve):
        self.work, self.image, self.containers = work, Image(), []
        self.numbers = itertools.count(2)
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "name", "bridge0", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/24", "dev", "bridge0")
        run("ip", "link", "set", "bridge0", "up")
        layer = work / "layer"
        binary = layer / Path(self.image.binary).relative_to("/usr")
        binary.parent.mkdir(parents=True)
        binary.touch()
        self.usr = self.directory("usr")
        run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={layer}:/usr", self.usr)
        run("mount", "--bind", OTTLA, self.usr / binary.relative_to(layer))

        class Resolver(socketserver.BaseRequestHandler):
            def handle(self):
                query, connection = self.request
                connection.sendto(answer(query, lambda name: resolve(name, self.client_address[0])), self.client_address)

        serve(socketserver.UDPServer((GATEWAY, 53), Resolver))

    def directory(self, name):
        path = self.work / name
        path.mkdir(parents=True, exist_ok=True)
        return path

    def use_resolver(self, settings=""):
        """Makes the host's own programs use the DNS server, with these additional lines of resolv.conf."""
        (self.work / "resolv.conf").write_text(f"nameserver {GATEWAY}\n{settings}")
        run("mount", "--bind", self.work / "resolv.conf", "/etc/resolv.conf")

    def volume(self, name, mount_point):
        """Returns a named volume. A new one takes the owner of its mount point in the image, as in Docker."""
        path = self.work / "volumes" / name
        if not path.exists():
            path.mkdir(parents=True)
            os.chown(path, *self.image.directories.get(mount_point, (0, 0)))
        return path


def answer(query, resolve):
    """Returns the response to a DNS query (RFC 1035, section 4.1). Only A records exist."""
    labels, position = [], 12
    while length := query[position]:
        labels.append(query[position + 1 : position + 1 + length].decode())
        position += length + 1
    addresses = resolve(".".join(labels).lower())
    records = addresses if query[position + 1 : position + 3] == b"\0\1" else []
    header = query[:2] + struct.pack(">5H", 0x8180 if addresses else 0x8183, 1, len(records), 0, 0)
    encoded = (struct.pack(">3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) for address in records)
    return header + query[12 : position + 5] + b"".join(encoded)


class Container:
    """A root file system, a host name and an address that no other container has had.

    `mounts` maps each mount point to a directory of the host and whether it is read-only.
    """

    def __init__(self, host, hostname, *, domain=None, resolver="", mounts=None, read_only=False):
        number = next(host.numbers)
        self.host, self.hostname, self.address = host, hostname, f"10.77.0.{number}"
        self.network, self.process, self.launcher = f"container{number}", None, []
        run("ip", "netns", "add", self.network)
        run("ip", "link", "add", "name", f"veth{number}", "type", "veth", "peer", "name", "eth0", "netns", self.network)
        run("ip", "link", "set", f"veth{number}", "master", "bridge0", "up")
        setup = f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up\n"
        run("ip", "-netns", self.network, "-batch", "-", stdin=setup)

        self.root = root = host.directory(self.network)
        self.log_path = host.work / f"{hostname}-{self.address}.log"
        self.log_path.touch()
        mounts = {"/usr": (host.usr, False), "/dev": (Path("/dev"), False), **(mounts or {})}
        for path in ["/etc", "/proc", "/tmp", *mounts]:
            (root / path[1:]).mkdir(parents=True, exist_ok=True)
        (root / "tmp").chmod(0o1777)
        for name in ["bin", "sbin", "lib", "lib64"]:
            (root / name).symlink_to(f"usr/{name}")
        names = f"{hostname}.{domain} {hostname}" if domain else hostname
        (root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {names}\n")
        (root / "etc/resolv.conf").write_text(f"nameserver {GATEWAY}\n{resolver}")
        (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
        run("mount", "--bind", "-o", "ro" if read_only else "rw", root, root)
        run("mount", "-t", "proc", "proc", root / "proc")
        for path, (source, is_read_only) in mounts.items():
            run("mount", "--rbind", "-o", "ro" if is_read_only else "rw", source, root / path[1:])
        host.containers.append(self)

    def configure(self, environment, user=None, groups=()):
        """Sets the environment and the credentials of the container's processes."""
        uid, gid = user or self.host.image.user
        environment = {**self.host.image.environment, "HOSTNAME": self.hostname, **environment}
        self.launcher = [
            *("nsenter", f"--net=/run/netns/{self.network}", "unshare", "--uts"),
            *("sh", "-c", 'hostname "$0" && exec "$@"', self.hostname, "chroot", str(self.root)),
            *("setpriv", f"--reuid={uid}", f"--regid={gid}", f"--groups={','.join(map(str, [gid, *groups]))}"),
            *("--no-new-privs", "--bounding-set=-all", "env", "-i"),
            *(f"{name}={value}" for name, value in environment.items()),
        ]
        return self

    def start(self, command):
        with self.log_path.open("a") as log:
            self.process = subprocess.Popen(self.launcher + command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def run(self, *command, stdin=""):
        return run(*self.launcher, *command, stdin=stdin)

    def log(self):
        return self.log_path.read_text()

    def assert_running(self):
        assert self.process.poll() is None, f"{self.hostname} exited with {self.process.returncode}"

    def wait(self):
        return self.process.wait(DEADLINE_SECONDS)

    def remove(self):
        """Kills the process if it still runs, and disconnects the container."""
        self.process.kill()
        self.wait()
        run("ip", "-netns", self.network, "link", "delete", "eth0")

    def publish(self, address, host_port, port):
        """Forwards connections from a port of the host to the container."""
        target = (self.address, port)

        def copy(source, destination):
            try:
                while data := source.recv(65536):
                    destination.sendall(data)
                destination.shutdown(socket.SHUT_WR)
            except OSError:
                pass  # Either side may reset its connection.

        class Forwarder(socketserver.BaseRequestHandler):
            def handle(self):
                with socket.socket() as upstream:
                    if upstream.connect_ex(target) == 0:
                        threading.Thread(target=copy, args=(self.request, upstream), daemon=True).start()
                        copy(upstream, self.request)

        serve(socketserver.ThreadingTCPServer((address, host_port), Forwarder))
