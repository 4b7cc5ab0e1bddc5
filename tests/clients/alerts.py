"""Each alert of `ottla generate alerts` fires by the fault that it is for, and clears after it, in a real Prometheus.

Run: alerts.py OTTLA [ALERT…]. Needs `prometheus` and `promtool`, and `openssl` for certificates; as root also `strace` and a
file system in memory, else what needs them is left out. Times of the rules are made short, nothing else of them is changed.
"""

import glob
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.parse
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "benches"))
import launcher

OTTLA = sys.argv[1]
DEADLINE = 300
WORK = tempfile.mkdtemp()
IS_ROOT = os.geteuid() == 0
HAS_OPENSSL = shutil.which("openssl") is not None
FOLDER = f"{WORK}/security"
# A value that is found in the files of a log.
FIRST_VALUE = b"the first value of all"
CLUSTER = launcher.Cluster(Path(WORK))
processes, stop = CLUSTER.processes, CLUSTER.stop


def eventually(what, condition):
    until = time.monotonic() + DEADLINE
    while time.monotonic() < until:
        try:
            found = condition()
        except OSError:
            found = None
        if found:
            return found
        time.sleep(0.2)
    sys.exit(f"alerts: FAILED: not within {DEADLINE} s: {what}")


def ask(address, path, body=None, method=None):
    method = method or ("GET" if body is None else "POST")
    return json.loads(launcher.request(method, f"http://{address}{path}", body, timeout=30) or b"null")


PEERS, HTTP = CLUSTER.peer, CLUSTER.http
SECURED = f"127.0.0.1:{launcher.free_port()}"


def start(node):
    CLUSTER.start(node, OTTLA, kafka="none")


def healthy():
    return all(ask(address, "/v1/cluster/health")["healthy"] for address in HTTP.values())


def rules():
    """The rules as they are printed, with their times shortened."""
    text = subprocess.run([OTTLA, "generate", "alerts"], check=True, capture_output=True, text=True).stdout
    path = f"{WORK}/alerts.yaml"
    with open(path, "w") as file:
        file.write(text)
    subprocess.run(["promtool", "check", "rules", path], check=True, stdout=subprocess.DEVNULL)
    cases = shutil.copy(os.path.join(os.path.dirname(__file__), "alerts_test.yaml"), WORK)
    subprocess.run(["promtool", "test", "rules", cases], check=True, stdout=subprocess.DEVNULL)
    text = re.sub(r"for: \d+[sm]", "for: 1s", text)
    text = re.sub(r"\[(5m|1h)\]", "[15s]", text)
    text = text.replace("ottla_group_lag_seconds[1m])) > 600", "ottla_group_lag_seconds[5s])) > 2")
    text = text.replace("(ottla_queue_oldest_ready_age_seconds) > 600", "(ottla_queue_oldest_ready_age_seconds) > 2")
    with open(path, "w") as file:
        file.write(text)
    return re.findall(r"alert: (\w+)", text)


def start_prometheus():
    address = f"127.0.0.1:{launcher.free_port()}"
    targets = json.dumps(list(HTTP.values()))
    with open(f"{WORK}/prometheus.yaml", "w") as file:
        file.write(
            "global: { scrape_interval: 1s, evaluation_interval: 1s }\n"
            f"rule_files: [{WORK}/alerts.yaml]\n"
            f"scrape_configs:\n  - {{ job_name: ottla, static_configs: [{{ targets: {targets} }}] }}\n"
        )
        if HAS_OPENSSL:
            file.write(
                f"  - {{ job_name: secured, scheme: https, static_configs: [{{ targets: ['{SECURED}'] }}],\n"
                f"      tls_config: {{ ca_file: {FOLDER}/ca.crt }},\n"
                f"      basic_auth: {{ username: admin, password_file: {WORK}/password }} }}\n"
            )
    words = [f"--config.file={WORK}/prometheus.yaml", f"--storage.tsdb.path={WORK}/tsdb", f"--web.listen-address={address}"]
    CLUSTER.spawn("prometheus", "prometheus", *words)
    return address


def firing(prometheus):
    alerts = ask(prometheus, "/api/v1/alerts")["data"]["alerts"]
    return {alert["labels"]["alertname"] for alert in alerts if alert["state"] == "firing"}


def evaluated(prometheus):
    groups = ask(prometheus, "/api/v1/rules")["data"]["groups"]
    found = [rule for group in groups for rule in group["rules"]]
    bad = [f"{rule['name']}: {rule['lastError']}" for rule in found if rule["health"] == "err"]
    if bad:
        sys.exit(f"alerts: FAILED: {bad}")
    return found and all(rule["health"] == "ok" for rule in found)


def kill_and_restart(*nodes):
    return (lambda: [stop(node) for node in nodes], lambda: [start(node) for node in nodes])


def commit(offset):
    place = {"topic": "orders", "partition": 0, "offset": offset}
    return lambda: ask(HTTP[1], "/v1/groups/billing/offsets", {"offsets": [place]}, "PUT")


def limit_files(spare):
    """Leaves node 1 so many more descriptors than it has."""

    def limit():
        process = processes[1].pid
        has = len(os.listdir(f"/proc/{process}/fd"))
        subprocess.run(["prlimit", f"--pid={process}", f"--nofile={has + spare}:"], check=True)

    return limit


def slow_syncs():
    delayed = "inject=fsync,fdatasync,syncfs,sync_file_range:delay_exit=200000"
    words = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", delayed, "-p", str(processes[1].pid)]
    processes["strace"] = subprocess.Popen(words)
    write()


def write():
    """Some records, so that something is flushed while a fault lasts."""
    stop("load") if "load" in processes else None
    code = (
        "import json,sys,time,urllib.request as u\n"
        "body=json.dumps({'records':[{'value':1}]}).encode()\n"
        "while True:\n"
        "  try: u.urlopen(u.Request(sys.argv[1],body,{'content-type':'application/json'}),timeout=9).read()\n"
        "  except OSError: pass\n"
        "  time.sleep(0.02)\n"
    )
    url = f"http://{HTTP[2]}/v1/topics/orders/records"
    processes["load"] = subprocess.Popen([sys.executable, "-c", code, url])


def stutter():
    """Node 1 stands still for a third of each second."""
    code = (
        "import os,signal,sys,time\n"
        "while True:\n"
        "  os.kill(int(sys.argv[1]),signal.SIGSTOP); time.sleep(0.4)\n"
        "  os.kill(int(sys.argv[1]),signal.SIGCONT); time.sleep(0.6)\n"
    )
    processes["stutter"] = subprocess.Popen([sys.executable, "-c", code, str(processes[1].pid)])


def end_stutter():
    stop("stutter")
    processes[1].send_signal(signal.SIGCONT)


def in_log(node, what, instead):
    """Writes over what the logs of a node that does not run have."""
    paths = glob.glob(f"{WORK}/node-{node}/segments/*/*.log")
    for path in paths:
        with open(path, "r+b") as file:
            at = file.read().find(what)
            if at >= 0:
                file.seek(at)
                file.write(instead)
                return
    sys.exit(f"alerts: FAILED: no log of node {node} has {what}")


def first_of_orders():
    """The node that leads the partition whenever it can."""
    return ask(HTTP[2], "/v1/topics/orders")["partitions"][0]["replicas"][0]


def damage():
    """Records on the disk of a leader are not what was written: it sees that once somebody reads them."""
    node = first_of_orders()
    # What was written last comes from the journal once more; after another start it is in the log alone.
    stop(node, signal.SIGTERM)
    start(node)
    eventually("the node is back", healthy)
    stop(node, signal.SIGTERM)
    in_log(node, FIRST_VALUE, FIRST_VALUE[::-1])
    start(node)
    code = (
        "import sys,time,urllib.request as u\n"
        "while True:\n"
        "  try: u.urlopen(sys.argv[1],timeout=9).read()\n"
        "  except OSError: pass\n"
        "  time.sleep(0.2)\n"
    )
    url = f"http://{HTTP[node % 3 + 1]}/v1/topics/orders/partitions/0/records?offset=0"
    processes["reader"] = subprocess.Popen([sys.executable, "-c", code, url])


def mend():
    stop("reader")
    node = first_of_orders()
    stop(node, signal.SIGTERM)
    in_log(node, FIRST_VALUE[::-1], FIRST_VALUE)
    start(node)


def hang_in_turns():
    """One node after the other hangs for longer than its followers wait for a leader."""
    code = (
        "import os,signal,sys,time\n"
        "while True:\n"
        "  for node in map(int, sys.argv[1:]):\n"
        "    os.kill(node,signal.SIGSTOP); time.sleep(3)\n"
        "    os.kill(node,signal.SIGCONT); time.sleep(2)\n"
    )
    nodes = [str(processes[node].pid) for node in PEERS]
    processes["turns"] = subprocess.Popen([sys.executable, "-c", code, *nodes])


def end_turns():
    stop("turns")
    for node in PEERS:
        processes[node].send_signal(signal.SIGCONT)


def start_secured():
    """A node alone that has a certificate."""
    subprocess.run([OTTLA, "security", "init", FOLDER, "--node", "1=127.0.0.1"], check=True, stdout=subprocess.DEVNULL)
    with open(f"{FOLDER}/admin.password") as file, open(f"{WORK}/password", "w") as only:
        only.write(file.read().strip().partition(":")[2])
    words = ["server", "--data", f"{WORK}/secured", "--secure", f"{FOLDER}/node-1", "--http", SECURED]
    words += ["--peer", "127.0.0.1:0", "--kafka", "none"]
    CLUSTER.spawn("secured", OTTLA, *words)


def age_certificate():
    """The node's certificate becomes one that is valid for a week, all else in it as it was."""
    own, authority = f"{FOLDER}/node-1/node", f"{FOLDER}/ca"
    request = f"x509 -x509toreq -copy_extensions copyall -in {own}.crt -signkey {own}.key -out {own}.csr"
    signed = f"x509 -req -copy_extensions copyall -days 7 -set_serial 7 -in {own}.csr -CA {authority}.crt -CAkey {authority}.key"
    for words in (request, f"{signed} -out {own}.new"):
        subprocess.run(["openssl", *words.split()], check=True, capture_output=True)
    os.replace(f"{own}.new", f"{own}.crt")


def remove_authority():
    os.remove(f"{FOLDER}/node-1/ca.crt")


def renew_certificate():
    words = ["security", "issue", FOLDER, "--node", "1=127.0.0.1"]
    subprocess.run([OTTLA, *words], check=True, stdout=subprocess.DEVNULL)


def fill_disk():
    free = shutil.disk_usage(f"{WORK}/node-1").free
    with open(f"{WORK}/node-1/filler", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, free - (64 << 20))


def neglect_queue():
    """Of four records, one expires, one dies, one cannot get its dead letter, and one is never received."""
    for topic in ("jobs", "failed"):
        ask(HTTP[1], f"/v1/topics/{topic}", {"partitions": 1, "replication_factor": 3}, "PUT")
    ask(HTTP[1], "/v1/queues/work", {"topics": ["jobs"], "dead_letter_topic": "failed", "lock_ms": 3_600_000}, "PUT")
    ask(HTTP[1], "/v1/topics/jobs/records", {"records": [{"value": at} for at in range(4)]})

    def receive():
        records = eventually("a record is received", lambda: ask(HTTP[1], "/v1/queues/work/receive", {"wait_ms": 1000})["records"])
        return {"receipts": [records[0]["receipt"]]}

    def has_counts(**counts):
        return counts.items() <= ask(HTTP[1], "/v1/queues/work")["counts"].items()

    held = receive()
    ask(HTTP[1], "/v1/queues/work/reject", receive())
    eventually("a record is dead", lambda: has_counts(dead=1))
    ask(HTTP[1], "/v1/topics/failed?accept_loss=true", method="DELETE")
    eventually("all nodes know", lambda: all("failed" not in json.dumps(ask(at, "/v1/topics")) for at in HTTP.values()))
    ask(HTTP[1], "/v1/queues/work/reject", receive())
    ask(HTTP[1], "/v1/topics/jobs/partitions/0/trim?accept_loss=true", {"offset": 1})
    # The worker may still finish the trimmed record, so it expires only when its lock ends.
    eventually("the trimmed record stays locked", lambda: has_counts(locked=1, expired_total=0))
    ask(HTTP[1], "/v1/queues/work/release", held)
    eventually("a record has expired", lambda: has_counts(expired_total=1, dead=1, dying=1, ready=1))


FAULTS = [
    (["OttlaBrokerDown", "OttlaUnderReplicated", "OttlaCoordinatorsUnderReplicated"], *kill_and_restart(3)),
    (["OttlaMetadataWithoutLeader", "OttlaPartitionsWithoutQuorum", "OttlaCoordinatorsWithoutQuorum"], *kill_and_restart(2, 3)),
    (["OttlaClusterDown"], *kill_and_restart(1, 2, 3)),
    (["OttlaGroupBehind"], commit(1), commit(10)),
    (
        ["OttlaQueueBehind", "OttlaQueueRecordsDying", "OttlaQueueRecordsExpired", "OttlaQueueDeadLettersFailing"],
        neglect_queue,
        lambda: ask(HTTP[1], "/v1/queues/work/reset?accept_loss=true", {"to": "latest"}),
    ),
    (["OttlaFewFilesLeft", "OttlaLimitNear"], limit_files(5), limit_files(5000)),
    (["OttlaShortOfProcessor"], stutter, end_stutter),
    (["OttlaReplicaStopped"], damage, mend),
    (["OttlaManyElections"], hang_in_turns, end_turns),
]
if HAS_OPENSSL:
    FAULTS.append((["OttlaCertificateExpires"], age_certificate, renew_certificate))
    FAULTS.append((["OttlaCertificateRejected"], remove_authority, renew_certificate))
if IS_ROOT:
    FAULTS.append((["OttlaDiskLow", "OttlaDiskFillsUp"], fill_disk, lambda: os.remove(f"{WORK}/node-1/filler")))
if IS_ROOT and shutil.which("strace"):
    FAULTS.append((["OttlaSlowDisk"], slow_syncs, lambda: (stop("strace", signal.SIGINT), stop("load"))))


def main():
    names = rules()
    if IS_ROOT:
        os.makedirs(f"{WORK}/node-1")
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3G", "ottla-alerts", f"{WORK}/node-1"], check=True)
    for node in PEERS:
        start(node)
    eventually("the cluster is healthy", healthy)
    ask(HTTP[1], "/v1/topics/orders", {"partitions": 1, "replication_factor": 3}, "PUT")
    records = [{"value": FIRST_VALUE.decode()}, *({"value": at} for at in range(9))]
    ask(HTTP[1], "/v1/topics/orders/records", {"records": records})
    # Leaders of many partitions, so that it counts when they change.
    ask(HTTP[1], "/v1/topics/many", {"partitions": 60, "replication_factor": 3}, "PUT")
    if HAS_OPENSSL:
        start_secured()
    commit(10)()
    prometheus = start_prometheus()
    eventually("each expression is evaluated", lambda: evaluated(prometheus))
    print("alerts: expressions", flush=True)
    chosen = [row for row in FAULTS if not sys.argv[2:] or set(row[0]) & set(sys.argv[2:])]
    for wanted, fault, end in chosen:
        eventually(f"quiet before {wanted}", lambda: not firing(prometheus) & set(wanted))
        fault()
        eventually(f"{wanted} fire", lambda: set(wanted) <= firing(prometheus))
        end()
        eventually(f"{wanted} clear", lambda: not firing(prometheus) & set(wanted))
        eventually("the cluster is healthy again", healthy)
        for name in wanted:
            print(f"alerts: {name}", flush=True)
    tried = {name for wanted, *_ in chosen for name in wanted}
    print("not tried:", ", ".join(name for name in names if name not in tried))


try:
    main()
finally:
    CLUSTER.close()
    if IS_ROOT:
        subprocess.run(["umount", f"{WORK}/node-1"], check=False)
    shutil.rmtree(WORK, ignore_errors=True)
