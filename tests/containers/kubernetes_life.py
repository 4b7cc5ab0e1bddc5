"""The life of a secured cluster under load from inside and outside, driven by the commands of the manual."""

import hashlib
import json
import os
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import kubernetes_installs as installs
import support
import yaml
from brokers import IMAGE, Brokers, upgrade
from load import Load, secured
from manual import Manual
from support import passed, wait_for

OLD_IMAGE = "registry.example/ottla:0.6.0"
OUTSIDE = "kafka.example:30092"
# The consumers of the backlog together read nearly ten times the memory of the three pods.
BACKLOG_RECORDS, BACKLOG_RECORD_BYTES, BACKLOG_PARTITIONS, BACKLOG_CONSUMERS = 3000, 100_000, 48, 48


class Life:
    def __init__(self, cluster, manual):
        self.cluster, self.manual, self.brokers, self.loads = cluster, manual, Brokers(cluster), []
        self.ca, self.credentials = Path("ottla-security/ca.crt").resolve(), Path("ottla-security/admin.password")
        self.settings = secured(self.ca, *self.credentials.read_text().strip().split(":"))
        self.kcat = ["kcat", "-b", self.brokers.bootstrap, *(f"-X{key}={value}" for key, value in self.settings.items())]

    def start_load(self, topic, outside=False):
        """Creates a topic with the command line, and loads it. The inside load uses transactions."""
        place = self.cluster.outside if outside else self.cluster.inside
        http = "https://kafka.example:30093" if outside else "https://ottla-client:8080"
        ottla = [*place, "ottla", "--server", http, "--ca", self.ca, "--credentials", self.credentials]
        support.run(*ottla, "topic", "create", topic, "--partitions", "6")
        servers = OUTSIDE if outside else self.brokers.bootstrap
        self.loads.append(Load(servers, topic, place=place, settings=self.settings, transactions=not outside))

    def verify_loads(self):
        while self.loads:
            load = self.loads.pop()
            count = load.progress()["acknowledged"]
            load.verify()
            passed(f"{load.topic} has each of at least {count} acknowledged records once")

    def survived(self, step):
        for load in self.loads:
            load.wait_for_progress()
        passed(f"{step}; longest gaps " + ", ".join(f"{load.mark()['longest_gap']:.1f} s" for load in self.loads))

    def upgrade_from_the_last_release(self):
        manifests = support.run(os.environ["OLD_OTTLA"], "generate", "kubernetes", "--secure", "--image", OLD_IMAGE)
        self.cluster.kubectl("apply", "--filename=-", stdin=manifests)
        self.cluster.kubectl("rollout", "status", "statefulset", "ottla")
        self.start_load("orders")

        self.manual.run("From plain manifests", 0)
        self.survived("Helm takes over the last release")
        for image in [OLD_IMAGE, IMAGE]:
            self.cluster.kubectl("rollout", "undo", "statefulset", "ottla")
            self.cluster.kubectl("rollout", "status", "statefulset", "ottla")
            assert {pod["spec"]["containers"][0]["image"] for pod in self.brokers.pods()} == {image}
        self.manual.run("From plain manifests", 1)
        self.survived("a rollback, and the finalized upgrade")

    def open_to_the_outside(self):
        self.manual.run("From outside Kubernetes")
        self.survived("a listener is added")
        self.start_load("payments", outside=True)

    def change_a_port(self):
        patch = [{"op": "replace", "path": "/spec/ports/0/nodePort", "value": 30200}]
        self.cluster.kubectl("patch", "service/ottla-2-external", "--type=json", "--patch", json.dumps(patch))
        wait_for("the broker advertises it", lambda: self.brokers.members()[103]["kafka"]["external"] == "kafka.example:30200")
        self.brokers.wait_until_healthy(101, 102, 103)
        self.survived("a Service gets another port")

    def restart(self):
        before = self.brokers.processes()
        self.manual.run("Rolling updates")
        assert set(before).isdisjoint(self.brokers.processes())
        self.survived("a rolling restart")

    def scale_up_and_down(self):
        before = self.brokers.processes()
        self.manual.run("Scaling", 0)
        self.brokers.wait_until_healthy(1, 2, 3, 4, 5)
        self.survived("five brokers")
        self.manual.run("Scaling", 1)
        assert self.brokers.members().keys() == {1, 2, 3}
        self.brokers.wait_until_healthy(1, 2, 3)
        assert self.brokers.processes() == before
        self.survived("three brokers again")

    def lose_one_volume(self):
        self.manual.run("Replacing a lost volume", 0)
        self.brokers.wait_for_refusal(1)
        self.manual.run("Replacing a lost volume", 1)
        self.brokers.wait_until_healthy(1, 102, 3)
        self.survived("a volume is replaced")

    def lose_two_volumes(self):
        # A recovery discards what the survivor lacks, so the clients can demand only the records that all replicas had.
        def records():
            read = [*self.kcat, "-Ceq", "-f", "%t %p %o %s\n", "-t"]
            return {line for topic in ["orders", "payments"] for line in support.run(*read, topic).splitlines()}

        self.verify_loads()
        before = records()
        self.brokers.ottla("cluster", "compare")
        self.brokers.lose_volumes(0, 2)
        for number in range(3):
            self.manual.run("Losing most volumes", number)
        self.brokers.ottla("topic", "alter", "payments", "--replication-factor", "3", "--wait")
        self.brokers.wait_until_healthy(101, 102, 103)
        assert before and records() == before
        passed(f"a recovery from one volume keeps all {len(before)} records")
        self.start_load("invoices")
        self.start_load("refunds", outside=True)

    def renew_certificates(self):
        def served():
            return [ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((f"ottla-{it}.ottla", 8080))) for it in range(3)]

        processes, old = self.brokers.processes(), served()
        self.manual.run("Renewing certificates")
        self.manual.run("TLS and authentication", 1)
        new = [ssl.PEM_cert_to_DER_cert(Path(f"keys/node-{node}.crt").read_text()) for node in [101, 102, 103]]
        assert set(old).isdisjoint(new)
        wait_for("every pod serves its new certificate", lambda: served() == new)
        assert self.brokers.processes() == processes
        self.survived("the certificates are renewed")

    def catch_up_with_little_memory(self):
        support.run(*upgrade("resources.limits.memory=512Mi", "zones.enabled=true"))
        self.brokers.wait_until_healthy(101, 102, 103)
        assert {broker["rack"] for broker in self.brokers.members().values()} == {self.cluster.zone}
        self.brokers.wait_for_log(0, "memory=512 MiB")
        self.survived("a memory limit and racks are set")

        processes = self.brokers.processes()
        self.brokers.ottla("topic", "create", "backlog", "--partitions", BACKLOG_PARTITIONS)
        with open("backlog", "w") as file:
            for key in range(BACKLOG_RECORDS):
                print(key, hashlib.shake_128(str(key).encode()).hexdigest(BACKLOG_RECORD_BYTES // 2), file=file)
        support.run(*self.kcat, "-P", "-t", "backlog", "-K", " ", "-Xenable.idempotence=true", "-l", "backlog")
        expected = sorted(f"{key} {BACKLOG_RECORD_BYTES}" for key in range(BACKLOG_RECORDS))
        consume = [*self.kcat, "-Ceq", "-m", "120", "-t", "backlog", "-Xcheck.crcs=true", "-f", "%k %S\n"]
        with ThreadPoolExecutor(BACKLOG_CONSUMERS) as pool:
            for output in pool.map(lambda _: support.run(*consume, timeout=1800), range(BACKLOG_CONSUMERS)):
                assert sorted(output.splitlines()) == expected
        assert self.brokers.processes() == processes, "a pod was killed"
        self.survived(f"{BACKLOG_CONSUMERS} consumers catch up under 512 MiB")

    def scrape(self):
        def scraped():
            answer = json.loads(support.run("curl", "-fsS", "http://127.0.0.1:9090/api/v1/query?query=ottla_controller_known"))
            return {series["metric"]["instance"] for series in answer["data"]["result"]}

        self.manual.run("Prometheus", 0)
        config = yaml.safe_load(self.manual.block("Prometheus", 1)) | {"global": {"scrape_interval": "5s"}}
        # This Prometheus runs beside the pods, so it has no service account.
        config["scrape_configs"][0]["kubernetes_sd_configs"][0]["kubeconfig_file"] = str(self.cluster.kubeconfig)
        path = support.write(Path("prometheus.yaml").resolve(), yaml.dump(config))
        self.cluster.spawn("prometheus", f"--config.file={path}", "--web.listen-address=127.0.0.1:9090")
        wait_for("Prometheus has the metrics of every pod", lambda: scraped() == {"ottla-0", "ottla-1", "ottla-2"})
        passed("Prometheus scrapes every pod")


def prepare(cluster, manual):
    cluster.build_image(support.OTTLA, IMAGE)
    cluster.build_image(os.environ["OLD_OTTLA"], OLD_IMAGE)
    support.write("/etc/hosts", Path("/etc/hosts").read_text() + f"{cluster.node_address} kafka.example\n")
    manual.run("Installing", 0)


def run(cluster):
    manual = Manual()
    prepare(cluster, manual)
    for part in [installs.defaults, installs.plain_manifests, installs.cert_manager, installs.existing_secret]:
        part(cluster, manual)
    life = Life(cluster, manual)
    life.upgrade_from_the_last_release()
    life.open_to_the_outside()
    life.restart()
    life.scale_up_and_down()
    life.lose_one_volume()
    life.lose_two_volumes()
    life.renew_certificates()
    life.catch_up_with_little_memory()
    life.change_a_port()
    life.scrape()
    life.verify_loads()
    assert not manual.unused, f"no step runs these blocks of the manual: {manual.unused}"
