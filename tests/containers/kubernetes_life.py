"""The lives of two secured clusters under load from inside and outside, driven by the commands of the manual."""

import hashlib
import json
import os
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import kubernetes_installs as installs
import support
import yaml
from brokers import IMAGE, OLD_IMAGE, Brokers, upgrade
from load import Load
from manual import Manual
from support import passed, wait_for

OUTSIDE = "kafka.example:30092"
# The consumers of the backlog together read nearly ten times the memory of the three pods.
BACKLOG_RECORDS, BACKLOG_RECORD_BYTES, BACKLOG_PARTITIONS, BACKLOG_CONSUMERS = 3000, 100_000, 48, 48


def served_certificates():
    return [ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((f"ottla-{it}.ottla", 8080))) for it in range(3)]


class Life:
    def __init__(self, cluster, manual):
        self.cluster, self.manual, self.brokers, self.loads = cluster, manual, Brokers(cluster), []
        self.ca, self.credentials, self.settings = "ca.crt", "admin.password", installs.saved_login(manual)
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

    def undo_a_bad_update(self):
        before = self.brokers.processes()
        support.run(*upgrade("settings.no-such-setting=1", "updateStrategy.rollingUpdate.partition=2"))
        self.brokers.wait_for_log(2, "--no-such-setting")
        self.manual.run("Rolling updates", 1)
        self.brokers.wait_until_healthy(1, 2, 3)
        assert self.brokers.processes()[:2] == before[:2]
        self.survived("a bad update is undone")

    def return_with_a_new_id(self):
        for nodes in [(1, 2, 3, 4), (1, 2, 3), (1, 2, 3, 104), (1, 2, 3)]:
            support.run(*upgrade(f"replicas={len(nodes)}"))
            self.brokers.wait_until_healthy(*nodes)
        self.survived("a pod leaves, and returns with a new id")

    def signal(self, ordinal, program, signal):
        """Signals the only process of a pod that runs `program`."""
        lines = self.brokers.kubectl("exec", f"ottla-{ordinal}", "--", "sh", "-c", "grep -s '' /proc/[0-9]*/comm || true").splitlines()
        (pid,) = (line.split("/")[2] for line in lines if line.endswith(f":{program}"))
        # The container may end before `kubectl exec` has its status.
        support.attempt("kubectl", "exec", f"ottla-{ordinal}", "--", "sh", "-c", f"kill -{signal} {pid}")

    def renew_generated_certificates(self):
        processes = self.brokers.processes()
        self.signal(2, "ottla", "KILL")
        wait_for("the container has restarted", lambda: self.brokers.processes() != processes)
        self.brokers.wait_until_healthy(1, 2, 3)
        processes = self.brokers.processes()
        for _day in range(2):
            old = served_certificates()
            for ordinal in range(3):
                self.signal(ordinal, "sleep", "TERM")
            wait_for("every pod serves a new certificate", lambda old=old: set(old).isdisjoint(served_certificates()))
        self.brokers.wait_until_healthy(1, 2, 3)
        assert self.brokers.processes() == processes
        self.survived("the pods renew their certificates, also after a crash")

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
        processes, old = self.brokers.processes(), served_certificates()
        self.manual.run("Renewing certificates")
        self.manual.run("Your own certificates", 1)
        new = [ssl.PEM_cert_to_DER_cert(Path(f"keys/node-{node}.crt").read_text()) for node in [101, 102, 103]]
        assert set(old).isdisjoint(new)
        wait_for("every pod serves its new certificate", lambda: served_certificates() == new)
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
    # The kernel rounds this limit down to whole pages.
    values = Path("ottla-chart/values.yaml")
    values.write_text(values.read_text().replace("memory: 2Gi", "memory: 2G"))


def with_generated_certificates(cluster, manual):
    manual.run("Installing", 1)
    life = Life(cluster, manual)
    life.start_load("orders")
    life.open_to_the_outside()
    life.renew_generated_certificates()
    life.undo_a_bad_update()
    life.return_with_a_new_id()
    life.lose_one_volume()
    life.lose_two_volumes()
    life.verify_loads()
    installs.uninstall(life.brokers, manual)


def with_own_certificates(cluster, manual):
    manifests = support.run(os.environ["OLD_OTTLA"], "generate", "kubernetes", "--secure", "--image", OLD_IMAGE)
    cluster.kubectl("apply", "--filename=-", stdin=manifests)
    cluster.kubectl("rollout", "status", "statefulset", "ottla")
    life = Life(cluster, manual)
    life.start_load("orders")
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


def run(cluster):
    manual = Manual()
    prepare(cluster, manual)
    installs.defaults(cluster, manual)
    with_generated_certificates(cluster, manual)
    installs.unsecured_release(cluster, manual)
    installs.rendered_without_a_cluster(cluster, manual)
    installs.plain_manifests(cluster)
    installs.cert_manager(cluster, manual)
    installs.existing_secret(cluster, manual)
    with_own_certificates(cluster, manual)
    assert not manual.unused, f"no step runs these blocks of the manual: {manual.unused}"
