"""Checks that `ottla chaos` reports the usual mistakes, and nothing about the correct samples.

    suite.py OTTLA BUILD_DIRECTORY REPORT_DIRECTORY

A mistake may go unreported in one run of ten. A finding that the evidence contradicts always fails
the suite. tests/clients/run lists the environment variables.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from evidence import CONFIRM, confirm_exactly_once
from host import DRAIN_SECONDS, HERE
from samples import BUILD, EXAMPLES, build_samples

# Programs share a run only if their findings differ in kind, so each finding has one source.
# Another program's requests would hide that `one_address` uses a single node.
MISTAKE_RUNS = [
    {"retry_without_key": "duplicates", "at_most_once": "skipped"},
    {"no_idempotence": "duplicates", "no_retry": "gave-up", "commit_high_watermark": "skipped"},
    {"one_address": "one-address"},
]
MISTAKES = {name: kind for run in MISTAKE_RUNS for name, kind in run.items()}
REMEDIES = {
    "retry_without_key": "its own Idempotency-Key",
    "at_most_once": "`delivery`",
    "no_idempotence": "enable.idempotence",
    "no_retry": "Retry with",
    "commit_high_watermark": "Commit the offset after",
    "one_address": "OTTLA_URLS",
}
SAMPLES = [f"{language}-{protocol}" for language in BUILD for protocol in ("http", "kafka")] + ["python-module", "node-module"]
RUN_SECONDS_MAX = 600


@dataclass
class Run:
    """One run of `ottla chaos`, with either mistakes or samples."""

    names: list[str]
    seed: int
    missed: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    @property
    def has_mistakes(self) -> bool:
        return self.names[0] in MISTAKES

    def topics(self) -> dict[str, str]:
        """Returns each topic with the program that uses it."""
        return {name: name for name in self.names} | {f"{name}-out": name for name in self.names if name.endswith("-module")}

    def command(self, ottla: str, build: Path) -> list[str]:
        options = ["--for", "60s", "--seed", str(self.seed), "--report", "report", "--stop-within", f"{2 * DRAIN_SECONDS + 10}s"]
        for topic in self.topics():
            options += ["--feed" if MISTAKES.get(topic) == "skipped" else "--topic", topic]
        check = shlex.join([sys.executable, "-B", f"{HERE}/evidence.py", ottla, *self.topics()])
        mode = ["mistakes"] if self.has_mistakes else ["samples", str(build)]
        return [ottla, "chaos", *options, "--check", check, "--", sys.executable, "-B", f"{HERE}/host.py", *mode, *self.names]

    def judge(self, directory: Path, status: int, report: Any) -> None:
        findings = report["findings"]
        expected = {MISTAKES[name]: name for name in self.names if name in MISTAKES}
        unexpected = [finding for finding in findings if finding["kind"] not in expected]
        self.errors += [finding["summary"] for finding in unexpected + report["violations"]] + report["unchecked"]
        if (status, report["outcome"]) != ((1, "program-failed") if findings else (0, "passed")):
            self.errors.append(f"exit status {status} with the outcome {report['outcome']}")
        for kind, name in expected.items():
            # A kind has one finding for each remedy.
            own = [finding for finding in findings if finding["kind"] == kind]
            if not own:
                self.missed.append(name)
                continue
            assert any(REMEDIES[name] in finding["remedy"] for finding in own), f"{name} got the wrong remedy"
            examples = [example["text"] for finding in own for example in finding["examples"]]
            assert examples, f"{kind} has no examples"
            CONFIRM[kind](directory, name, sum(finding["count"] for finding in own), examples)
        if not self.has_mistakes and not self.errors:
            for topic, name in self.topics().items():
                confirm_exactly_once(directory, name, topic)

    def execute(self, ottla: str, build: Path, reports: Path) -> None:
        label = "+".join(self.names) if self.has_mistakes or self.names[0] not in SAMPLES else "samples"
        directory = Path(tempfile.mkdtemp(prefix=f"{label}-{self.seed}-", dir=reports))
        began, facts = time.monotonic(), []
        try:
            with open(directory / "chaos.log", "wb") as log:
                status = subprocess.call(
                    self.command(ottla, build), cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=RUN_SECONDS_MAX
                )
            report = json.loads((directory / "report/report.json").read_text())
            facts = [f"{len(report['faults'])} faults", f"{report['acknowledged']} acknowledged"]
            facts += [f"{finding['kind']} {finding['count']}" for finding in report["findings"]]
            self.judge(directory, status, report)
        except (AssertionError, OSError, KeyError, ValueError, subprocess.TimeoutExpired) as error:
            self.errors.append(f"{type(error).__name__}: {error}")
        details = self.errors + [f"{name} was not reported" for name in self.missed]
        if details or os.environ.get("CHAOS_KEEP"):
            details.append(f"see {directory}")
        else:
            shutil.rmtree(directory)
        result = "FAILED" if self.errors else "missed" if self.missed else "ok"
        headline = f"{result:6} seed {self.seed:<3} {time.monotonic() - began:3.0f} s  {label}: {', '.join(facts)}"
        sys.stderr.write("\n         ".join([headline, *details]) + "\n")


def plan() -> list[Run]:
    choices = {"mistakes": list(MISTAKES), "samples": SAMPLES} | {name: [name] for name in [*MISTAKES, *SAMPLES]}
    words = os.environ.get("CHAOS_PROGRAMS", "").split() or ["mistakes", "samples"]
    if unknown := [word for word in words if word not in choices]:
        sys.exit(f"CHAOS_PROGRAMS: there is no {unknown[0]}; there are {' '.join(choices)}")
    selected = {name for word in words for name in choices[word]}
    seeds = [int(seed) for seed in os.environ.get("CHAOS_SEEDS", "").split()]
    runs = []
    for group in [SAMPLES, *MISTAKE_RUNS]:
        if names := [name for name in group if name in selected]:
            chosen = seeds or range(1, 21 if group is SAMPLES else 11)
            runs += [(index / len(chosen), Run(names, seed)) for index, seed in enumerate(chosen)]
    # The samples need the most CPU time, so their runs are spread among the others.
    return [run for _, run in sorted(runs, key=lambda entry: entry[0])]


def main() -> None:
    ottla, build, reports = (Path(argument).resolve() for argument in sys.argv[1:])
    os.environ["PYTHONPATH"] = f"{HERE.parent}:{EXAMPLES}/python"
    runs = plan()
    names = sorted({name for run in runs for name in run.names})
    for language in BUILD:
        if {f"{language}-http", f"{language}-kafka"}.intersection(names):
            build_samples(build, language)
    reports.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(int(os.environ.get("CHAOS_JOBS", "3"))) as pool:
        list(pool.map(lambda run: run.execute(str(ottla), build, reports), runs))

    has_failed = any(run.errors for run in runs)
    for name in names:
        own = [run for run in runs if name in run.names]
        good = sum(not run.errors and name not in run.missed for run in own)
        has_failed |= 10 * good < 9 * len(own)
        result = f"{'reported' if name in MISTAKES else 'passed'} in {good} of {len(own)} runs"
        print(f"chaos: {name.replace('-', '_')}\nmeasured: {name} {result}")
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
