"""Prints the results, with the worst ratio first."""

import json
from dataclasses import asdict

from demo_cluster import MIB

from .rows import Result
from .trial import Variant

HEADINGS = ["ratio", "small", "target", "row", "input", "cost", "of baseline", "measure", "baseline"]
LEFT_ALIGNED = {"row", "measure", "baseline"}
LEGEND = "The figures are for the large input, except `small`, which is the ratio with a tenth of it. `!` marks a missed target."


def ranked(results: list[Result]) -> list[Result]:
    # With the small input, fixed costs such as the start of a command would decide the order.
    return sorted(results, key=lambda it: it.large.ratio, reverse=True)


def cells(result: Result) -> list[str]:
    row, large = result.row, result.large
    factor, measure = (1 / MIB, "MiB") if row.measure == "memory" else (1e6, f"{row.measure} µs/{large.unit}")
    target = "" if row.target is None else f"{'! ' if result.misses_target else ''}{row.target:g}"
    costs = [f"{cost * factor:,.{2 if cost * factor < 100 else 0}f}" for cost in (large.cost, large.baseline_cost)]
    return [f"{large.ratio:.2f}", f"{result.small.ratio:.2f}", target, row.name, f"{large.size:,}", *costs, measure, row.baseline.label]


def as_text(results: list[Result], failures: dict[str, str]) -> str:
    table = [HEADINGS, *map(cells, ranked(results))]
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    formats = [f"{'<' if heading in LEFT_ALIGNED else '>'}{width}" for heading, width in zip(HEADINGS, widths, strict=True)]
    lines = ["  ".join(map(format, line, formats)).rstrip() for line in table]
    return "\n".join([*lines, "", LEGEND, *(f"FAILED {name}: {error}" for name, error in failures.items())])


def as_json(results: list[Result], failures: dict[str, str], variant: Variant, scale: float) -> str:
    rows = [
        {
            "name": it.row.name,
            "baseline": it.row.baseline.label,
            "measure": it.row.measure,
            "target": it.row.target,
            "misses_target": it.misses_target,
            "small": asdict(it.small),
            "large": asdict(it.large),
        }
        for it in ranked(results)
    ]
    return json.dumps({"variant": asdict(variant), "scale": scale, "rows": rows, "failures": failures}, indent=1)
