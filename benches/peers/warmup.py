"""Decides when a system has warmed up: its speed has stopped improving, and its JIT compilers are nearly idle."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import mean, median

# A gain of less than this factor is no improvement.
GAIN_MIN = 1.03
# A JVM runs at a steady but low speed while methods wait to be compiled, so speed alone would end the warm-up early.
COMPILER_CORES_MAX = 0.1
SAMPLES_MIN = 6
FIXED_RATE_CELLS = ("end-to-end", "keyed-steady-288", "keyed-slow-288")
# Limits the disk space of a warm-up to about 20 GB for three replicas.
WRITTEN_RECORDS_MAX = 60_000_000


def has_plateaued(speeds: Sequence[float], compiler_cores: Sequence[float]) -> bool:
    """Compares the last third of the samples with the third before it.

    >>> has_plateaued([1, 5, 9, 9, 9, 9], [0] * 6)
    True
    >>> has_plateaued([1, 2, 3, 4, 5, 6], [0] * 6)
    False
    >>> has_plateaued([9] * 6, [0.8] * 6)
    False
    >>> has_plateaued([0] * 6, [0] * 6)
    False
    """
    if len(speeds) < SAMPLES_MIN:
        return False
    third = len(speeds) // 3
    earlier, recent = median(speeds[-2 * third : -third]), median(speeds[-third:])
    return 0 < recent < earlier * GAIN_MIN and mean(compiler_cores[-third:]) <= COMPILER_CORES_MAX


def compiler_seconds(pids: Sequence[int]) -> float:
    """Returns the CPU time of the HotSpot compiler threads in these processes."""
    ticks = 0
    for pid in pids:
        # A thread may exit at any time.
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):
                name, _, fields = (thread / "stat").read_text().rpartition(")")
                if "CompilerThre" in name:
                    ticks += sum(map(int, fields.split()[11:13]))
    return ticks / os.sysconf("SC_CLK_TCK")


@dataclass
class WarmUp:
    """The warm-up of one cell."""

    cell: str
    pids: Sequence[int]
    seconds_min: float
    seconds_max: float
    seconds: float = 0
    records: float = 0
    plateaued: bool = False
    speeds: list[float] = field(default_factory=list)
    compiler_cores: list[float] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.compiled = compiler_seconds(self.pids)

    def should_continue(self, progress: Mapping[str, float]) -> bool:
        """Adds a progress event of the load program."""
        self.seconds += progress["seconds"]
        self.records += progress["records"]
        # At a fixed rate, only the latency can improve.
        cost = max(progress["latency_sum_us"], 1) if self.cell in FIXED_RATE_CELLS else progress["seconds"]
        self.speeds.append(progress["records"] / cost)
        before, self.compiled = self.compiled, compiler_seconds(self.pids)
        self.compiler_cores.append(max(self.compiled - before, 0) / progress["seconds"])
        self.plateaued = self.seconds >= self.seconds_min and has_plateaued(self.speeds, self.compiler_cores)
        is_full = self.cell != "catch-up" and self.records >= WRITTEN_RECORDS_MAX
        return not (self.plateaued or is_full or self.seconds >= self.seconds_max)
