"""Runs one measurement and reduces its report to the figures that the page needs."""

import json
import os
import platform
import re
import subprocess
from datetime import UTC, datetime
from pathlib import Path

from plan import ROUNDS, Bench, Peer
from results import Json

REPOSITORY = Path(__file__).resolve().parents[2]


def build() -> Path:
    """Builds the binary with the profile of published ones, and returns its path."""
    command = ["cargo", "build", "--release", "--bin", "ottla", "--message-format", "json-render-diagnostics"]
    output = subprocess.check_output(command, cwd=REPOSITORY, text=True)
    return Path(next(path for line in output.splitlines() if (path := json.loads(line).get("executable"))))


def machine() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    kernel = platform.release().partition("-")[0]
    return f"{os.cpu_count()} cores of {model[1] if model else platform.machine()}, Linux {kernel}"


def run(command: list[str], ottla: Path) -> Json:
    environment = os.environ | {"PEERS_OTTLA": str(ottla)}
    with subprocess.Popen([*command, "--format", "json"], env=environment, stdout=subprocess.PIPE) as process:
        try:
            output, _ = process.communicate()
        except (KeyboardInterrupt, SystemExit) as reason:
            # The command needs time to stop its nodes. Ctrl-C has reached it already.
            if isinstance(reason, SystemExit):
                process.terminate()
            process.communicate()
            raise
    report: Json = json.loads(output or "{}")
    # The comparison reports its remaining cells when one of them fails.
    if process.returncode != 0 and not report.get("cells"):
        raise RuntimeError(f"{' '.join(command)} exited with code {process.returncode}")
    return report


def queue_row(report: Json) -> Json:
    """Returns the figures of `ottla bench queue --memory`. Each stage has the memory of its largest node."""
    processed, memory = report["processed"], report["memory"]
    if not processed["latency_ms"]:
        raise RuntimeError("no record was acknowledged during the measurement")
    stages = ("at_start", "empty", "with_backlog", "after_workers")
    return {
        "records_per_second": processed["records_per_second"],
        "p99_ms": processed["latency_ms"]["p99"],
        "broker_cpu_per_million": processed["broker_cpu_seconds_per_million"],
        "backlog_lasted": not report["ran_dry"],
        "backlog_mib": memory["backlog_bytes"] / 2**20,
        **{f"{stage}_mib": max(memory[stage]) / 2**20 for stage in stages},
    }


def bench_row(report: Json) -> Json:
    """Returns the figures of the last run. They describe the reads, if there are any."""
    if report["bench"] == "queue":
        return queue_row(report)
    report = report.get("runs", [report])[-1]
    flow = report["read"] or report["written"]
    if not flow["records"]:
        raise RuntimeError("no request completed during the measurement")
    # The report's cost is per record written, if there are writes.
    share = (report["written"] or flow)["records"] / flow["records"]
    return {
        "records_per_second": flow["records_per_second"],
        "megabytes_per_second": flow["megabytes_per_second"],
        "requests_per_second": flow["requests"] / report["seconds"],
        "p50_ms": flow["latency_ms"]["p50"],
        "p99_ms": flow["latency_ms"]["p99"],
        "broker_cpu_per_million": report["cost"]["broker_cpu_seconds_per_million"] * share,
        "failed": report["unknown_requests"],
    }


def measure(measurement: Bench | Peer, short: bool, ottla: Path, cache: Path) -> Json:
    # The disk may still be discarding the files of the previous measurement, which would delay the syncs of this one.
    os.sync()
    arguments = measurement.arguments(short)
    version = subprocess.check_output([ottla, "--version"], text=True).strip()
    if isinstance(measurement, Bench):
        rows, errors = [bench_row(run([str(ottla), "bench", *arguments], ottla)) for _ in range(ROUNDS)], []
    else:
        report = run([str(REPOSITORY / "benches/peers/run"), *arguments, "--cache", str(cache)], ottla)
        rows, errors = report["cells"], report["errors"]
        if not measurement.name.startswith("ottla"):
            version = f"{measurement.name} {report['systems'][measurement.name]}"
    return {
        "time": datetime.now(UTC).isoformat(timespec="seconds"),
        "machine": machine(),
        "plan": "short" if short else "full",
        "version": version,
        "arguments": " ".join(arguments),
        "failed_cells": len(errors),
        "rows": rows,
    }
