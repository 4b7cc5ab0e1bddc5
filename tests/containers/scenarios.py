"""Runs one scenario against the generated deployment files. `run` starts this script in private namespaces."""

import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

import yaml
from kubernetes_model import CLUSTER_DOMAIN, NAMESPACE, Kubernetes, resolver_settings
from runtime import DEADLINE_SECONDS, GATEWAY, OTTLA, Container, Host, run, wait_for

DOMAIN = f"{NAMESPACE}.svc.{CLUSTER_DOMAIN}"
CLIENT_SERVICE = f"ottla-client.{NAMESPACE}"


def passed(part):
    print(f"{sys.argv[1]}: {part}", flush=True)


def ottla(*args, stdin=""):
    return run(OTTLA, *args, f"--timeout={DEADLINE_SECONDS}s", stdin=stdin)


def brokers():
    return {broker["id"]: broker for broker in json.loads(ottla("broker", "list", "--format=json"))}


def wait_until_healthy():
    ottla("cluster", "health", "--exit-when-healthy")


def status(address, host):
    """Returns the status of a request that names `host`."""
    request = urllib.request.Request(f"http://{address}:8080/v1/topics", headers={"Host": f"{host}:8080"})
    try:
        with urllib.request.urlopen(request, timeout=DEADLINE_SECONDS) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


class Load:
    """An idempotent Kafka producer that writes numbered records until `verify` is called."""

    def __init__(self, server, topic):
        self.kcat, self.count, self.stopping = ["kcat", "-q", "-b", server, "-t", topic], 0, threading.Event()
        # Without -E, kcat exits when it has lost its connections to all brokers that it has used.
        command = [*self.kcat, "-P", "-E", "-K:", "-Xenable.idempotence=true"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()

    def write(self):
        while not self.stopping.wait(0.05):
            self.process.stdin.writelines(f"{self.count + n}:{self.count + n:0200}\n" for n in range(20))
            self.process.stdin.flush()
            self.count += 20
        self.process.stdin.close()

    def verify(self):
        self.stopping.set()
        self.writer.join()
        assert self.process.wait(DEADLINE_SECONDS) == 0, "a record was not acknowledged"
        stored = sorted(map(int, run(*self.kcat, "-C", "-e").split()))
        assert stored and stored == list(range(self.count)), f"{len(stored)} of {self.count} records were read"


def kubernetes(work):
    cluster = Kubernetes(work)
    os.environ["OTTLA_SERVER"] = f"{CLIENT_SERVICE}:8080"
    cluster.apply("secret", "ottla", {"cluster.secret": "the secret of this test cluster\n"})
    cluster.scale(cluster.spec["replicas"])
    wait_until_healthy()
    assert sorted(brokers()) == [1, 2, 3]
    passed("three pods form a cluster")

    for suffix in ["", f".{NAMESPACE}", f".{NAMESPACE}.svc", f".{DOMAIN}", f".{DOMAIN}."]:
        for name in [*cluster.services, "ottla-0.ottla"]:
            assert status(cluster.pods[0].address, name + suffix) == 200, name + suffix
    assert status(cluster.pods[0].address, "ottla.elsewhere.example") == 421
    neighbour = Container(cluster.host, "neighbour", resolver=resolver_settings(NAMESPACE)).configure({})
    neighbour.run("ottla", "topic", "create", "orders", "--partitions=4", "--server=ottla:8080")
    for broker in brokers().values():
        for address in [broker["http"], *broker["kafka"].values()]:
            assert socket.gethostbyname(address.split(":")[0]) == cluster.pods[broker["id"] - 1].address
    passed("the names of Services and pods work in any namespace")

    load = Load(f"{CLIENT_SERVICE}:9092", "orders")
    cluster.roll()
    passed("a rolling update completes")

    ottla("topic", "create", "single")
    wait_until_healthy()
    cluster.kill(0)
    ottla("produce", "single", stdin="while pod 0 is down\n")
    cluster.wait_until_ready(1, 2)
    # A disk that counts as full keeps the pod from catching up.
    behind = cluster.create_pod(0, {"OTTLA_DISK_FULL_BYTES": str(10**15), "OTTLA_DISK_LOW_BYTES": str(10**16)})
    wait_for("the node is ready", lambda: cluster.probe(behind, "readinessProbe", path="/readyz"))
    assert not cluster.probe(behind, "readinessProbe")
    cluster.kill(0)
    passed("a pod that is behind is not ready, and the others stay ready")

    # An update of a StatefulSet deletes the last pod even while another one is down.
    cluster.terminate(2)
    wait_for("the pod waits", lambda: "until it is safe to stop" in cluster.pods[2].log())
    ottla("produce", "single", stdin="while pod 2 waits\n")
    cluster.pods[2].assert_running()
    cluster.create_pod(0)
    cluster.wait_until_deleted(2)
    assert "not safe" not in "".join(container.log() for container in cluster.host.containers)
    cluster.create_pod(2)
    cluster.wait_until_ready(0, 2)
    passed("a pod keeps running while the quorum needs it")

    wait_until_healthy()
    cluster.kill(1)
    cluster.delete_claim(1)
    assert cluster.create_pod(1).wait() == 78, "an empty volume must not take over the node id"
    cluster.apply("configMap", "ottla-state", {"bootstrapped": "true", "ottla-1": "102"})
    cluster.kill(1)
    cluster.delete_claim(1)
    cluster.scale(3)
    wait_for("all nodes know the new one", lambda: 102 in brokers())
    ottla("broker", "replace", "2", "--with=102", "--yes", "--wait")
    wait_until_healthy()
    passed("a pod with a lost volume is replaced")

    cluster.scale(4)
    wait_for("the fourth pod is a broker", lambda: sorted(brokers()) == [1, 3, 4, 102])
    wait_until_healthy()
    load.verify()
    passed("a fourth pod joins, and every record was stored once")

    for ordinal in range(4):
        cluster.kill(ordinal)
    cluster.scale(4)
    wait_until_healthy()
    # A node that meets node 102 at the address of node 2 must not take this response for a rejection by the cluster.
    assert any("is not node 2" in container.log() for container in cluster.host.containers)
    load.verify()
    for ordinal in range(4):
        cluster.terminate(ordinal)
    for ordinal in range(4):
        cluster.wait_until_deleted(ordinal)
    assert "not safe" not in "".join(container.log() for container in cluster.host.containers)
    passed("all pods restart at new addresses, and stop together")


def secure(work):
    cluster = Kubernetes(work, "--secure")
    folder, names = work / "security", f"*.ottla.{DOMAIN}+{CLIENT_SERVICE}"

    def apply_secret():
        files = {name: (folder / name).read_text() for name in ["ca.crt", "admin.json"]}
        for path in folder.glob("node-*/node.*"):
            files[path.parent.name + path.suffix] = path.read_text()
        cluster.apply("secret", "ottla-tls", files)

    ottla("security", "init", folder, *(f"--node={node}={names}" for node in [1, 2, 3]))
    apply_secret()
    source = cluster.pod_spec["volumes"][0]["secret"]
    mode, source["defaultMode"] = source["defaultMode"], 0o444
    assert cluster.create_pod(0).wait() == 78 and "accessible to other users" in cluster.pods[0].log()
    cluster.kill(0)
    source["defaultMode"] = mode
    passed("a key that everyone can read is rejected")

    cluster.scale(3)
    os.environ["OTTLA_SERVER"] = f"https://{CLIENT_SERVICE}:8080"
    os.environ["OTTLA_CA"], os.environ["OTTLA_CREDENTIALS"] = str(folder / "ca.crt"), str(folder / "admin.password")
    wait_until_healthy()
    ottla("topic", "create", "orders", "--partitions=3")
    user, password = (folder / "admin.password").read_text().strip().split(":")
    (work / "kcat.conf").write_text(
        f"security.protocol=SASL_SSL\nssl.ca.location={folder}/ca.crt\nssl.endpoint.identification.algorithm=https\n"
        f"sasl.mechanism=SCRAM-SHA-256\nsasl.username={user}\nsasl.password={password}\n"
    )
    os.environ["KCAT_CONFIG"] = str(work / "kcat.conf")
    load = Load(f"{CLIENT_SERVICE}:9092", "orders")
    passed("three pods read their keys from a Secret")

    assert cluster.create_pod(3).wait() == 78 and "has no node-4.key" in cluster.pods[3].log()
    cluster.kill(3)
    for node in [1, 4]:
        ottla("security", "issue", folder, f"--node={node}={names}")
    apply_secret()
    cluster.scale(4)
    renewed = (folder / "node-1/node.crt").read_text().split()
    wait_for("node 1 renews", lambda: ssl.get_server_certificate((cluster.pods[0].address, 8080)).split() == renewed)
    load.verify()
    passed("an updated Secret renews a certificate and admits a fourth pod")


def round_trip(execute, kafka, http, topic):
    """Writes with each protocol, and reads everything back with each."""
    execute("ottla", "topic", "create", topic, "--partitions=3", "--server", http)
    for partition in range(3):
        execute("kcat", "-b", kafka, "-P", "-t", topic, "-p", partition, stdin="kafka\n")
        execute("ottla", "produce", topic, "--partition", partition, "--server", http, stdin="http\n")
    expected = ["http"] * 3 + ["kafka"] * 3
    assert sorted(execute("kcat", "-b", kafka, "-G", topic, "-o", "beginning", "-c6", "-q", topic).split()) == expected
    assert sorted(execute("ottla", "consume", topic, "--no-follow", "--server", http).split()) == expected


def on_host(program, *args, stdin=""):
    return run(OTTLA if program == "ottla" else program, *args, stdin=stdin)


def compose(work):
    (work / "compose.yaml").write_text(run(OTTLA, "generate", "compose"))
    if shutil.which("docker-compose"):
        run("docker-compose", "--project-name=test", "--file", work / "compose.yaml", "config", "--quiet")
        passed("docker-compose accepts the file")
    else:
        print("compose: docker-compose is not installed, so the file's schema is not checked")
    project, containers = yaml.safe_load((work / "compose.yaml").read_text()), {}
    # The names of services exist only inside the project's network.
    host = Host(work, lambda name, client: [containers[name].address] if client != GATEWAY and name in containers else [])
    host.use_resolver()

    for name, service in project["services"].items():
        volumes = [volume.split(":") for volume in service["volumes"]]
        assert all(volume in project["volumes"] for volume, _ in volumes)
        mounts = {path: (host.volume(volume, path), False) for volume, path in volumes}
        container = containers[name] = Container(host, f"id-{name}", mounts=mounts, read_only=service["read_only"])
        container.configure(service["environment"])
        for address, host_port, port in (published.split(":") for published in service["ports"]):
            container.publish(address, int(host_port), int(port))

    def is_healthy(container, service):
        container.assert_running()
        kind, *command = service["healthcheck"]["test"]
        assert kind == "CMD"
        return subprocess.run(container.launcher + command, capture_output=True, check=False).returncode == 0

    def up():
        for name, service in project["services"].items():
            containers[name].start(host.image.entrypoint + service["command"])
        for name, service in project["services"].items():
            wait_for(f"{name} is healthy", lambda name=name, service=service: is_healthy(containers[name], service))

    up()
    passed("three services become healthy")
    round_trip(on_host, "127.0.0.1:9092", "127.0.0.1:8080", "host")
    round_trip(Container(host, "application").configure({}).run, "ottla-1:9092", "ottla-1:8080", "network")
    passed("Kafka and HTTP work from the host and from another container")

    for container in containers.values():
        container.process.terminate()
    assert [container.wait() for container in containers.values()] == [0, 0, 0]
    up()
    assert len(on_host("kcat", "-b", "127.0.0.1:10092", "-C", "-t", "network", "-e", "-q").split()) == 6
    passed("the volumes keep the records across a restart")


def dev(work):
    host = Host(work, lambda _name, _client: [])
    host.use_resolver()
    mounts = {host.image.volume: (host.volume("anonymous", host.image.volume), False)}
    container = Container(host, "dev", mounts=mounts).configure({})
    assert container.start([*host.image.entrypoint, "dev"]).wait() == 78 and "--insecure" in container.log()
    container.start([*host.image.entrypoint, "dev", "--insecure"])
    for port in [8080, 9092]:
        container.publish("127.0.0.1", port, port)

    def ready_line():
        container.assert_running()
        return next((line for line in container.log().splitlines(True) if line[0] == "{" and line[-1] == "\n"), None)

    ready = json.loads(wait_for("the node is ready", ready_line))
    round_trip(on_host, ready["kafka"], ready["http"], "orders")
    run("kcat", "-b", ready["kafka"], "-P", "-t", "first-use", stdin="created\n")
    assert ottla("consume", "first-use", "--no-follow", "--server", ready["http"]) == "created\n"
    container.process.terminate()
    assert container.wait() == 0 and not list((container.root / "tmp").iterdir())
    passed("one node serves the host through published ports")


def main():
    scenario, work = sys.argv[1], Path(sys.argv[2])
    for name in [name for name in os.environ if name.startswith("OTTLA_") or name.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ["HOME"] = str(work)
    os.umask(0o022)
    started = time.monotonic()
    try:
        {"kubernetes": kubernetes, "secure": secure, "compose": compose, "dev": dev}[scenario](work)
    except BaseException:
        for log in sorted(work.glob("*.log"), key=lambda path: path.stat().st_mtime):
            print(f"--- {scenario}: {log.name}", *log.read_text().splitlines()[-20:], sep="\n")
        raise
    passed(f"passed in {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()
