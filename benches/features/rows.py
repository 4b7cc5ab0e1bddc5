"""The form of a row, and how its two sides are measured."""

import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import Any, Concatenate, Literal

from .cluster import Clusters
from .trial import Sample, Trial, Variant

LARGE_FACTOR = 10
ROUNDS_MAX = 5
ROUNDS_MIN_WITH_TARGET = 3
# No further round starts after this time, which bounds a full run however slow single rows are.
INPUT_SECONDS = 0.4

Measure = Literal["cpu", "elapsed", "memory"]


@dataclass(frozen=True)
class Side:
    """An operation with its arguments. A baseline also has a label."""

    operation: Callable[[Trial], None]
    label: str = ""
    overrides: dict[str, Any] = field(default_factory=dict)
    size: int | None = None

    def named(self, label: str) -> Side:
        return replace(self, label=label)

    def on(self, **overrides: Any) -> Side:
        """Fixes fields of the `Variant`, whatever the options say."""
        return replace(self, overrides=self.overrides | overrides)

    def sized(self, size: int) -> Side:
        """Fixes the input, so that the ratio shows how the cost of a unit grows."""
        return replace(self, size=size)

    def run(self, clusters: Clusters, variant: Variant, size: int) -> Sample:
        with ExitStack() as cleanup:
            trial = Trial(clusters, replace(variant, **self.overrides), self.size or size, cleanup)
            self.operation(trial)
        assert trial.sample, "the operation has no timed block"
        return trial.sample


def side[**P](operation: Callable[Concatenate[Trial, P], None], /, *args: P.args, **kwargs: P.kwargs) -> Side:
    return Side(lambda trial: operation(trial, *args, **kwargs))


@dataclass(frozen=True)
class Row:
    """A comparison. `size` is the small input, and `target` the highest acceptable ratio with the large one."""

    name: str
    size: int
    measured: Side
    baseline: Side
    target: float | None = None
    measure: Measure = "cpu"

    def __post_init__(self) -> None:
        assert self.baseline.label, f"the baseline of {self.name} has no label"

    @property
    def section(self) -> str:
        return self.name.partition("/")[0]


@dataclass(frozen=True)
class Comparison:
    """The medians for one input. Costs are seconds for a unit, or bytes of memory."""

    size: int
    unit: str
    rounds: int
    cost: float
    baseline_cost: float
    ratio: float


def compare(row: Row, clusters: Clusters, variant: Variant, size: int, rounds: int | None) -> Comparison:
    """Runs both sides in turns, because the speed of a shared machine drifts. The side that begins alternates too."""
    rounds_min = rounds or (ROUNDS_MIN_WITH_TARGET if row.target else 1)
    deadline = time.monotonic() + INPUT_SECONDS
    pairs: list[tuple[float, float]] = []
    while len(pairs) < rounds_min or (not rounds and len(pairs) < ROUNDS_MAX and time.monotonic() < deadline):
        order = 1 if len(pairs) % 2 else -1
        measured, baseline = [it.run(clusters, variant, size) for it in [row.measured, row.baseline][::order]][::order]
        pairs.append((measured.costs[row.measure], baseline.costs[row.measure]))
    cost, baseline_cost = map(statistics.median, zip(*pairs, strict=True))
    return Comparison(size, measured.unit, len(pairs), cost, baseline_cost, statistics.median(a / b for a, b in pairs))


@dataclass(frozen=True)
class Result:
    row: Row
    small: Comparison
    large: Comparison

    @property
    def misses_target(self) -> bool:
        return self.row.target is not None and self.large.ratio > self.row.target


def measure(row: Row, clusters: Clusters, variant: Variant, scale: float, rounds: int | None) -> Result:
    size = max(1, round(row.size * scale))
    return Result(row, compare(row, clusters, variant, size, rounds), compare(row, clusters, variant, size * LARGE_FACTOR, rounds))
