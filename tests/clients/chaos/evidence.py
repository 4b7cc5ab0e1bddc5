"""Establishes what happened in a run from the final logs and the programs' output alone.

    evidence.py OTTLA TOPIC…

As the `--check` of a run, this saves each topic and the offsets of the group with its name.
"""

import json
import os
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

from samples import send


def save(ottla: str, topic: str) -> None:
    with open(f"{topic}.records", "wb") as file:
        subprocess.run([ottla, "consume", topic, "--no-follow", "--output", "%p %o %v\\n"], stdout=file, check=True)
    status, body = send(os.environ["OTTLA_URL"].removeprefix("http://"), "GET", f"/v1/groups/{topic}/offsets", None, {})
    assert status in (200, 404), (status, body)
    Path(f"{topic}.offsets").write_bytes(body)


def lines(path: Path) -> list[str]:
    return path.read_text().splitlines()


def stored(run: Path, topic: str) -> dict[tuple[int, int], str]:
    """Returns the value at each partition and offset."""
    rows = (line.split(" ", 2) for line in lines(run / f"{topic}.records"))
    return {(int(partition), int(offset)): value for partition, offset, value in rows}


def places(topic: str, example: str) -> set[tuple[int, int]]:
    """Returns the partitions and offsets that an example of a finding names."""
    spans = re.findall(rf"{topic}-(\d+) offsets? (\d+)(?: to (\d+))?", example)
    assert spans, f"{example}: no offset of {topic}"
    return {(int(partition), offset) for partition, first, last in spans for offset in range(int(first), int(last or first) + 1)}


def confirm_duplicates(run: Path, name: str, count: int, examples: list[str]) -> None:
    records = stored(run, name)
    repeated = {value for value, copies in Counter(records.values()).items() if copies > 1}
    assert count == len(repeated), f"the topic has {len(repeated)} repeated records"
    for example in examples:
        values = [records[place] for place in places(name, example)]
        assert len(values) > 1 and all(example.endswith(f": {value}") for value in values), f"{example}: the topic has {values}"


def confirm_gave_up(run: Path, name: str, count: int, examples: list[str]) -> None:
    missing = set(lines(run / f"{name}.out")) - set(stored(run, name).values())
    assert count == len(missing), f"the topic lacks {sorted(missing)}"
    for example in examples:
        assert example.rpartition(": ")[2] in missing, f"{example}: the record is not missing"


def confirm_skipped(run: Path, name: str, count: int, examples: list[str]) -> None:
    commits = json.loads((run / f"{name}.offsets").read_text())["offsets"]
    committed = {(commit["partition"], offset) for commit in commits for offset in range(commit["offset"])}
    skipped = committed - {tuple(map(int, line.split())) for line in lines(run / f"{name}.out")}
    # librdkafka fetches ahead, and no proxy can see which of those records it discards.
    least = 1 if name == "commit_high_watermark" else len(skipped)
    assert least <= count <= len(skipped), f"the program skipped {len(skipped)} records"
    for example in examples:
        assert places(name, example) <= skipped, f"{example}: the program did not skip these"


def confirm_one_address(run: Path, name: str, count: int, examples: list[str]) -> None:
    failures = len(lines(run / f"{name}.out"))
    reported = sum(int(example.split()[0]) for example in examples)
    assert count <= reported <= failures, f"the program saw {failures} failures"
    assert all("to node 1 failed" in example for example in examples), f"{examples}: the program used node 1"


def confirm_exactly_once(run: Path, name: str, topic: str) -> None:
    sent, found = Counter(lines(run / f"{name}.sent")), Counter(stored(run, topic).values())
    assert sent and sent == found, f"{topic} lacks {(sent - found).total()} records and has {(found - sent).total()} too many"


CONFIRM = {"duplicates": confirm_duplicates, "gave-up": confirm_gave_up, "skipped": confirm_skipped, "one-address": confirm_one_address}

if __name__ == "__main__":
    for argument in sys.argv[2:]:
        save(sys.argv[1], argument)
