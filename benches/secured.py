#!/usr/bin/env python3
"""What security costs, and what a greedy tenant does to the others: `ottla bench` by turns, and the medians.

    benches/secured.py cost       each load on three open nodes, and on three that have TLS on all ports and a login
    benches/secured.py tenants    a tenant who keeps to his share, alone, beside one who uses all of his, and beside one
                                  who sends twenty times as much

Each takes some minutes. OTTLA=PATH is the binary, or else target/release/ottla.
"""

import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

OTTLA = str(Path(os.environ.pop("OTTLA", "target/release/ottla")).resolve())
ROUNDS = 3
LOADS = {
    "single": "--path single --producers 64",
    "json": "--path json --batch 1000 --partitions 6 --producers 8",
    "raw": "--path raw --producers 16",
}
# Bytes a second that each tenant may write at each broker.
SHARE = 1_000_000
MODEST = "--path json --batch 10 --partitions 3 --producers 8 --rate 500"
NEIGHBOUR = "--path json --batch 1000 --partitions 3 --producers 16 --duration 10m"
# Records a second that fill the shares of three brokers: one of 100 bytes has 113 in a request.
WHOLE_SHARE = 3 * SHARE // 113


def start(line, **settings):
    return subprocess.Popen(
        [OTTLA, *line.split()], env={**os.environ, **settings}, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def ottla(line, **settings):
    """What a command prints."""
    running = start(line, **settings)
    output, errors = running.communicate()
    assert running.returncode == 0, f"ottla {line}: {errors}"
    return output


def bench(line, **settings):
    return json.loads(ottla(f"bench produce {line} --duration 5s --no-baseline --format json", **settings))


def by_turns(*runs):
    """What each of them gives, round by round."""
    return zip(*[[run() for run in runs] for _ in range(ROUNDS)])


def median(reports, *path):
    def value(report):
        for name in path:
            report = report[name]
        return report

    return statistics.median(map(value, reports))


def cost():
    print("              records/s           CPU s a million, brokers and client")
    for name, load in LOADS.items():
        each = list(by_turns(lambda: bench(f"--demo {load}"), lambda: bench(f"--demo --secure {load}")))
        rates = [median(reports, "written", "records_per_second") for reports in each]
        for kind, reports, rate in zip(["open", "closed"], each, rates):
            cpu = [median(reports, "cost", f"{who}_cpu_seconds_per_million") for who in ["broker", "client"]]
            print(f"{name:8}{kind:8}{rate:10,.0f} {rate / rates[0] - 1:+6.0%}  {cpu[0]:8.2f} {cpu[1]:8.2f}", flush=True)


def tenants():
    with tempfile.TemporaryDirectory() as folder:
        share(folder)


def share(folder):
    demo = start(f"demo --secure --any-port --data {folder}/data --format json")
    try:
        node = json.loads(demo.stdout.readline())["nodes"][0]
        security = f"{folder}/data/security"
        cluster = {"OTTLA_SERVER": f"https://{node['http']}", "OTTLA_CA": f"{security}/ca.crt"}
        admin = {**cluster, "OTTLA_CREDENTIALS": f"{security}/admin.password"}
        tenant = {}
        for name in ["modest", "greedy"]:
            file = Path(folder, name)
            file.write_text(ottla(f"user create {name}", **admin))
            ottla(f"acl allow {name} all --topic bench-*", **admin)
            tenant[name] = {**cluster, "OTTLA_CREDENTIALS": str(file)}
        ottla(f"quota set --user * --produce {SHARE}", **admin)

        def beside(times):
            greedy = start(f"bench produce {NEIGHBOUR} --rate {times * WHOLE_SHARE}", **tenant["greedy"])
            # It tells its first second.
            next(line for line in greedy.stderr if "records/s" in line)
            try:
                return alone()
            finally:
                greedy.send_signal(signal.SIGINT)
                greedy.communicate()

        def alone():
            return bench(MODEST, **tenant["modest"])

        print("a tenant within his share: p50 and p99 in ms")
        runs = {"alone": alone, "beside a whole share": lambda: beside(1), "beside 20 shares": lambda: beside(20)}
        for kind, reports in zip(runs, by_turns(*runs.values())):
            print(f"{kind:20}", *(f"{median(reports, 'written', 'latency_ms', p):8.2f}" for p in ["p50", "p99"]))
    finally:
        demo.send_signal(signal.SIGINT)
        demo.communicate()


{"cost": cost, "tenants": tenants}[sys.argv[1]]()
