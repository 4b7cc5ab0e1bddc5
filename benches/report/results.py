"""The results file: the latest result of each measurement, by part and name."""

import json
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from plan import PARTS

Json = dict[str, Any]
CHECKS = {
    "plateaued": "no plateau",
    "tier_proven": "tier not proven",
    "delay_proven": "delay not proven",
    "backlog_lasted": "backlog ran dry",
}


@dataclass
class Row:
    """The rounds of one load on one system."""

    name: str
    tier: str
    rounds: list[Json]

    def value(self, key: str) -> float | None:
        values = [float(one[key]) for one in self.rounds if one.get(key) is not None]
        return median(values) if values else None

    def caveats(self) -> list[str]:
        misses = {text: sum(not one.get(key, True) for one in self.rounds) for key, text in CHECKS.items()}
        total = len(self.rounds)
        # If most rounds are level, the median lies between two of those, whatever the others measured.
        if 2 * misses[CHECKS["plateaued"]] < total:
            del misses[CHECKS["plateaued"]]
        caveats = [text if count == total else f"{text} in {count} of {total}" for text, count in misses.items() if count]
        return caveats + (["failed requests"] if any(one.get("failed") for one in self.rounds) else [])


class Results:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.parts: dict[str, dict[str, Json]] = json.loads(path.read_text()) if path.exists() else {}

    def save(self, part: str, name: str, result: Json) -> None:
        self.parts.setdefault(part, {})[name] = result
        partial = self.path.with_suffix(".partial")
        partial.write_text(json.dumps(self.parts, indent=1) + "\n")
        partial.replace(self.path)

    def row(self, part: str, name: str, tier: str = "", cell: str = "") -> Row:
        rounds = self.parts.get(part, {}).get(name, {}).get("rows", [])
        return Row(name, tier, [one for one in rounds if (one.get("tier", ""), one.get("cell", "")) == (tier, cell)])

    def rows(self, part: str, tier: str = "", cell: str = "") -> list[Row]:
        """Returns the rows that have been measured, in the order of the plan."""
        rows = (self.row(part, measurement.name, tier, cell) for measurement in PARTS[part])
        return [row for row in rows if row.rounds]
