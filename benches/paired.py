#!/usr/bin/env python3
"""Compares two builds by running a cluster of each at the same time, under the same load.

Consecutive runs on a shared machine differ by about 20 %, and simultaneous ones by about 5 %. The two clusters compete for the
same cores and disk, so only the ratios are meaningful. The loads are those of `benches/peers`, and need Go.
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import demo_cluster
import launcher

LOAD_SOURCE = Path(__file__).resolve().parent / "peers" / "load"
WARM_UP_SECONDS = 2


@dataclass(frozen=True)
class Load:
    """A cell of the load program. `rate` applies only to the cells with a fixed rate."""

    cell: str
    partitions: int
    rate: int = 1000
    protocol: str = "kafka"


LOADS = {
    **{f"keyed-{count}": Load("keyed", count) for count in (6, 48, 288)},
    "keyed-wide-288": Load("keyed-wide", 288),
    "keyed-steady-288": Load("keyed-steady", 288, rate=5000),
    "keyed-slow-288": Load("keyed-steady", 288, rate=500),
    "batched": Load("batched", 6),
    "batched-http": Load("batched", 6, protocol="http"),
    "single": Load("single", 6),
    "single-http": Load("single", 1, protocol="http"),
    "lone": Load("end-to-end", 1, rate=100),
    "small-transactions": Load("small-transactions", 6),
    "queue-1": Load("queue-1", 1, protocol="http"),
    "queue-10": Load("queue-10", 1, protocol="http"),
}


def cpu_seconds(demo: launcher.Demo) -> float:
    return sum(demo_cluster.cpu_seconds(node["pid"]) for node in demo.nodes)


def resident_mib(demo: launcher.Demo) -> float:
    pages = (int(Path(f"/proc/{node['pid']}/statm").read_text().split()[1]) for node in demo.nodes)
    return sum(pages) * os.sysconf("SC_PAGE_SIZE") / 2**20


class Run:
    """The load program on one cluster."""

    def __init__(self, demo: launcher.Demo, process: subprocess.Popen[bytes]) -> None:
        self.demo, self.process = demo, process

    def event(self) -> Any:
        assert self.process.stdout
        if not (line := self.process.stdout.readline()):
            raise RuntimeError(f"the load program exited with {self.process.wait()}")
        return json.loads(line)

    def reply(self, word: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{word}\n".encode())
        self.process.stdin.flush()


@contextmanager
def started(binary: str, program: Path, load: Load, seconds: float) -> Iterator[Run]:
    with launcher.demo(binary, "--quiet", nodes=3) as demo:
        system = "ottla-kafka" if load.protocol == "kafka" else "ottla"
        addresses = ",".join(node[load.protocol] for node in demo.nodes)
        flags = f"-system {system} -addresses {addresses} -cell {load.cell} -logs {load.partitions} -rate {load.rate} -window {seconds}s"
        with launcher.running(program, *flags.split(), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            yield Run(demo, process)


def measure(binaries: list[str], program: Path, load: Load, seconds: float) -> list[dict[str, float]]:
    """Returns the figures of each binary, from new clusters whose measurements overlap."""
    with ExitStack() as stack:
        runs = [stack.enter_context(started(binary, program, load, seconds)) for binary in binaries]
        # Each load continues while it waits for the reply to its first progress report.
        for run in runs:
            run.event()
        time.sleep(WARM_UP_SECONDS)
        for run in runs:
            run.reply("measure")
        begins = [(run.event(), cpu_seconds(run.demo)) for run in runs]
        ends = [(run.event(), cpu_seconds(run.demo), resident_mib(run.demo)) for run in runs]
        figures = []
        for run, (_, cpu_before), (_, cpu_after, mib) in zip(runs, begins, ends, strict=True):
            result = run.event()
            if result["failed"] or result["stored"] < result["acknowledged_in_all"]:
                raise RuntimeError(f"records have failed or are missing: {result}")
            figures.append({
                "CPU µs/record": (cpu_after - cpu_before) * 1e6 / result["records"],
                "records/s": result["records"] / result["seconds"],
                "p50 ms": result["p50_ms"],
                "p99 ms": result["p99_ms"],
                "MiB": mib,
            })
        return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", help="the binary to compare against")
    parser.add_argument("new", help="the binary to measure")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS), metavar="LOAD", help=", ".join(LOADS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=8, help="the length of each round")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        program = Path(work, "load")
        subprocess.run(["go", "build", "-o", program, "."], cwd=LOAD_SOURCE, check=True)
        print("medians of the old and the new build; median and range of new / old")
        for name in args.loads:
            # The builds take turns in starting first, which gives one of them a longer warm-up.
            orders = [(1, -1)[number % 2] for number in range(args.rounds)]
            rounds = [measure([args.old, args.new][::order], program, LOADS[name], args.seconds)[::order] for order in orders]
            for figure in rounds[0][0]:
                pairs = [(old[figure], new[figure]) for old, new in rounds if old[figure]]
                if not pairs:
                    continue
                old, new = (statistics.median(side) for side in zip(*pairs, strict=True))
                ratios = sorted(after / before for before, after in pairs)
                spread = f"{statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
                print(f"{name:20}{figure:15}{old:12,.1f}{new:12,.1f}  {spread}", flush=True)


if __name__ == "__main__":
    main()
