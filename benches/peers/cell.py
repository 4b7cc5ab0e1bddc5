"""One cell of the table: a load on a cluster, and what the brokers did meanwhile."""

import itertools
import json
import os
import subprocess
import sys
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

import fsyncs
from clusters.cluster import TICKS, Cluster, cpu_seconds, written_bytes
from warmup import WarmUp

LOGS = 6
RECORD_BYTES = 100
# Strace is attached for at most so long.
TAIL_SECONDS = 3
# Records that may be acknowledged by the same barrier, of a cell: all that are under way at once.
UNDER_WAY = {"single": 64, "batched": 8192, "transactional": 8192, "small-transactions": 48}
UNDER_WAY |= {"live": 8192}
# The records per receive in the queue cells. Each of 64 workers acknowledges that many while it receives the next ones.
PER_RECEIVE = {"queue-1": 1, "queue-10": 10}
UNDER_WAY |= {cell: 2 * 64 * records for cell, records in PER_RECEIVE.items()}
# The keyed cells, each with its cell of the load program and its partition count.
KEYED = {f"{load}-{logs}": (load, logs) for load in ("keyed", "keyed-group") for logs in (6, 48, 288)}
KEYED |= {"keyed-wide-288": ("keyed-wide", 288), "keyed-steady-288": ("keyed-steady", 288), "keyed-slow-288": ("keyed-steady", 288)}
KEYED_RATES = {"keyed-steady-288": 5000, "keyed-slow-288": 500}
UNDER_WAY |= dict.fromkeys(KEYED, 8192) | {"keyed-wide-288": 320_000}
# The cells of requests by key. The first two only read, so they prove no tier.
KEY_READS = ("key-get", "key-history")
BY_KEY = (*KEY_READS, "key-update")
UNDER_WAY |= dict.fromkeys(BY_KEY, 64)
# At a fixed rate, one sync is taken to cover at most the records of this period.
FIXED_RATE_SYNC_SECONDS = 0.05
# Two followers receive each record, but one of them may lag behind.
DELAYED_COPIES_MIN = 1.5
SMALL_TRANSACTION_RECORDS = 3
# Replicas that must have made a barrier.
MAJORITY = 2
# Each load has a name of its own, so that a repeated cell inherits no group or transaction.
LOAD_NUMBERS = itertools.count(1)


def proves(tier: str, fsyncs_per_thousand: float, under_way: float) -> bool:
    """Whether as many barriers were made as the tier needs at the least; cache tiers make fewer.

    A barrier covers at most what was under way, and a majority makes its own.
    """
    least = MAJORITY * 1000 / under_way
    return (fsyncs_per_thousand >= least) == (tier == "majority-fsync")


def busy_seconds() -> float:
    user, nice, system, _idle, _wait, irq, soft, *_ = map(
        int, Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:]
    )
    return (user + nice + system + irq + soft) / TICKS


class Load:
    """The load program under way; its events come one by one."""

    def __init__(self, program: Path, cluster: Cluster, cell: str, **flags: object):
        command = [str(program), "-system", cluster.name, "-addresses", cluster.addresses()]
        command += ["-tier", cluster.tier, "-cell", KEYED[cell][0] if cell in KEYED else cell]
        command += ["-name", f"{cell}-{cluster.tier}-{next(LOAD_NUMBERS)}"]
        command += ["-round-trip", f"{cluster.round_trip_ms}ms"]
        for flag, value in flags.items():
            command += [f"-{flag}", str(value)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1
        )

    def __enter__(self) -> "Load":
        return self

    def __exit__(self, *_: object) -> None:
        if sys.exc_info()[0]:
            self.process.kill()
        # It may be gone already, and what it was told with it.
        with suppress(BrokenPipeError):
            self.process.stdin.close()
        self.process.wait()

    def event(self) -> dict:
        line = self.process.stdout.readline()
        if not line:
            raise RuntimeError(f"{self.process.args[2]}: the load ended with {self.process.wait()}")
        return json.loads(line)

    def tell(self, word: str) -> None:
        self.process.stdin.write(word + "\n")
        self.process.stdin.flush()


@dataclass
class Settings:
    """The bounds of the warm-up and the length of the measurement in seconds, and the rate of `end-to-end`."""

    warm: float
    warm_max: float
    seconds: float
    rate: int


def measure(program: Path, cluster: Cluster, cell: str, settings: Settings) -> dict:
    with closing(fsyncs.counter(cluster.record_files)) as counter:
        return watched(program, cluster, cell, settings, counter)


def watched(program: Path, cluster: Cluster, cell: str, settings: Settings, counter: fsyncs.Counter) -> dict:
    pids = cluster.pids()
    counter.watch(pids)
    tail = 0 if counter.in_window else min(TAIL_SECONDS, max(1, settings.seconds / 5))
    warm_up = WarmUp(cell, pids, max(settings.warm, cluster.warm_seconds_min), settings.warm_max)
    spans = {"window": f"{settings.seconds}s", "tail": f"{tail}s"}
    delayed_before = cluster.delayed_bytes()
    is_queue = cell in PER_RECEIVE
    logs, rate = (KEYED[cell][1], KEYED_RATES.get(cell, settings.rate)) if cell in KEYED else (1 if is_queue else LOGS, settings.rate)
    with Load(program, cluster, cell, logs=logs, rate=rate, **spans) as load:
        while warm_up.should_continue(load.event()):
            load.tell("continue")
        load.tell("measure")
        begin = load.event()
        client = [load.process.pid]

        def seen() -> tuple[float, float, float, int]:
            return busy_seconds(), cpu_seconds(pids), cpu_seconds(client), written_bytes(pids)

        before = seen()
        if counter.in_window:
            counter.begin()
        end = load.event()
        busy, brokers, clients, written = (now - then for now, then in zip(seen(), before))
        counted_from = begin["acknowledged"]
        if not counter.in_window:
            counted_from = end["acknowledged"]
            counter.begin()
            end = load.event()
        syncs = counter.end()
        result = load.event()
    acknowledged = end["acknowledged"] - counted_from
    if result["records"] == 0:
        raise RuntimeError(f"{cluster.name} {cell}: nothing acknowledged: {result}")
    lost = result["acknowledged_in_all"] - result["stored"]
    if lost > 0:
        raise RuntimeError(f"{cluster.name} {cell}: {lost} acknowledged records are not there")
    millions = result["records"] / 1e6
    per_thousand = 1000 * syncs / max(acknowledged, 1)
    transactions = result["records"] / SMALL_TRANSACTION_RECORDS / result["seconds"]
    under_way = UNDER_WAY.get(cell, max(LOGS, settings.rate * FIXED_RATE_SYNC_SECONDS))
    copies = (cluster.delayed_bytes() - delayed_before) / (result["acknowledged_in_all"] * RECORD_BYTES)
    has_latency = cell != "catch-up" and not is_queue
    waits_for_followers = has_latency and cluster.tier != "leader-cache"
    is_delayed = copies >= DELAYED_COPIES_MIN and (not waits_for_followers or result["min_ms"] >= cluster.round_trip_ms)
    return {
        "system": cluster.name,
        "tier": cluster.tier,
        "cell": cell,
        **({"transactions_per_second": transactions} if cell == "small-transactions" else {}),
        "records_per_second": result["records"] / result["seconds"],
        "megabytes_per_second": result["records"] * RECORD_BYTES / result["seconds"] / 1e6,
        **({key: result[key] for key in ("min_ms", "p50_ms", "p99_ms")} if has_latency else {}),
        **({"backlog_lasted": not result["ran_dry"]} if is_queue else {}),
        "warm_up_seconds": warm_up.seconds,
        "plateaued": warm_up.plateaued,
        "round_trip_ms": cluster.round_trip_ms,
        **({"delayed_per_byte": copies, "delay_proven": is_delayed} if cluster.round_trip_ms else {}),
        "broker_cpu_per_million": brokers / millions,
        "client_cpu_per_million": clients / millions,
        "fsyncs_per_thousand": per_thousand,
        "fsyncs_counted_by": counter.name,
        "written_per_byte": written / (result["records"] * RECORD_BYTES),
        "tier_proven": cell in ("catch-up", *KEY_READS) or proves(cluster.tier, per_thousand, under_way),
        # Cores that neither brokers nor load used: other work on the machine, and the kernel's own.
        "others_cores": max(0.0, busy - brokers - clients) / result["seconds"],
        "load_average": os.getloadavg()[0],
        "failed": result["failed"],
        "first_failure": result.get("first_failure"),
    }


def failover(program: Path, cluster: Cluster, kills: int) -> dict:
    gaps = []
    with Load(program, cluster, "failover", logs=1) as load:
        for _ in range(kills):
            leader = load.event()["node"]
            if leader < 0:
                leader = cluster.leader()
            cluster.kill(leader)
            load.tell("killed")
            gaps.append(load.event()["milliseconds"])
            print(f"{cluster.name}: node {leader + 1} killed: {gaps[-1]:.0f} ms", file=sys.stderr)
            cluster.start(leader)
            cluster.wait_ready(leader)
            if len(gaps) < kills:
                load.tell("again")
    return {"system": cluster.name, "tier": cluster.tier, "gaps_ms": sorted(gaps)}
