#!/usr/bin/env python3
"""What security costs, and what a greedy tenant does to the others: `ottla bench` in rounds, and the medians.

    benches/secured.py cost       each load on three open nodes, and at the same time on three with TLS on all ports and a login
    benches/secured.py tenants    a tenant who keeps to his share, alone, beside one who uses all of his, and beside one
                                  who sends twenty times as much

Each takes some minutes. The runs are many and short, and each is compared with the one beside it: the speed of a shared machine
changes by more than is measured here. `cost` takes the names of loads, or runs all. OTTLA=PATH is the binary, or else
target/release/ottla.
"""

import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import reduce
from operator import getitem
from pathlib import Path

import launcher

OTTLA = str(Path(os.environ.pop("OTTLA", "target/release/ottla")).resolve())
ROUNDS = 11
LOADS = {
    "single": "--path single --producers 64",
    "json": "--path json --batch 1000 --partitions 6 --producers 8",
    "raw": "--path raw --producers 16",
}
# Bytes a second that each tenant may write at each broker.
SHARE = 1_000_000
# 500 requests a second: of many fewer, the p99 of a run is its slowest request.
MODEST = "--path json --batch 10 --partitions 3 --producers 8 --rate 5000"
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


def bench(line, seconds=2, **settings):
    return json.loads(ottla(f"bench produce {line} --duration {seconds}s --warm-up 500ms --no-baseline --format json", **settings))


def by_turns(*runs):
    """What each of them gives, round by round."""
    return zip(*[[run() for run in runs] for _ in range(ROUNDS)])


def values(reports, *path):
    return [reduce(getitem, path, report) for report in reports]


def median(reports, *path):
    return statistics.median(values(reports, *path))


def change(reports, against, *path):
    """By how much a figure differs within a round: the median, and the quartiles."""
    changes = [value / other - 1 for value, other in zip(values(reports, *path), values(against, *path))]
    low, middle, high = statistics.quantiles(changes)
    return f"{middle:+.0%} ({low:+.0%} to {high:+.0%})"


def at_once(*lines):
    """The reports of runs that share the machine, round by round; each with the records that a second of CPU gives."""
    with ThreadPoolExecutor(len(lines)) as pool:
        rounds = [list(pool.map(lambda line: bench(line, seconds=4), lines)) for _ in range(ROUNDS)]
    for report in sum(rounds, []):
        spent = sum(report["cost"][f"{who}_cpu_seconds_per_million"] for who in ["broker", "client"])
        report["per_cpu_second"] = 1e6 / spent
    return zip(*rounds)


def cost(*names):
    # The two clusters get about the same rate from the scheduler, so it is the CPU of a record that tells them apart.
    print("records a CPU second of brokers and client, CPU s a million of each; against open: the first two of these")
    figures = [("per_cpu_second",), ("cost", "broker_cpu_seconds_per_million")]
    for name in names or LOADS:
        each = list(at_once(f"--demo {LOADS[name]}", f"--demo --secure {LOADS[name]}"))
        changes = ", ".join(change(each[1], each[0], *figure) for figure in figures)
        for kind, reports, against in zip(["open", "closed"], each, ["", changes]):
            cpu = [median(reports, "cost", f"{who}_cpu_seconds_per_million") for who in ["broker", "client"]]
            print(f"{name:8}{kind:8}{median(reports, *figures[0]):10,.0f} {cpu[0]:8.2f} {cpu[1]:8.2f}  {against}", flush=True)


def tenants():
    with tempfile.TemporaryDirectory() as folder:
        share(folder)


def share(folder):
    with launcher.demo(OTTLA, "--quiet", "--secure", nodes=3) as demo:
        node = demo.nodes[0]
        security = demo.data / "security"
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

        print("a tenant within his share: p50 and p99 in ms, p99 against that alone")
        runs = {"alone": alone, "beside a whole share": lambda: beside(1), "beside 20 shares": lambda: beside(20)}
        each = list(by_turns(*runs.values()))
        for kind, reports in zip(runs, each):
            latencies = (f"{median(reports, 'written', 'latency_ms', p):8.2f}" for p in ["p50", "p99"])
            print(f"{kind:20}", *latencies, change(reports, each[0], "written", "latency_ms", "p99"))


{"cost": cost, "tenants": tenants}[sys.argv[1]](*sys.argv[2:])
