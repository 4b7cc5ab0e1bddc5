"""Replaces the text between `<!-- generated: NAME -->` and `<!-- end -->` in the benchmarks page."""

import re
from pathlib import Path
from typing import NamedTuple

import plan
from ratios import Ratio, ratios
from results import Results, Row

from charts import draw_bars

PAGE = "reference/benchmarks.md"
SECTION = re.compile(r"<!-- generated: ([a-z0-9-]+) -->\n.*?<!-- end -->", re.DOTALL)
NODES = 3


class Column(NamedTuple):
    title: str
    key: str
    number_format: str = ",.1f"

    def text(self, row: Row) -> str:
        value = row.value(self.key)
        return "" if value is None else format(value, self.number_format)


RECORDS = Column("records/s", "records_per_second", ",.0f")
TRANSACTIONS = Column("transactions/s", "transactions_per_second", ",.0f")
P50, P99 = Column("p50 ms", "p50_ms"), Column("p99 ms", "p99_ms")
BROKER_CPU = Column("broker CPU s/M", "broker_cpu_per_million", ",.2f")
BENCH_COLUMNS = (RECORDS, Column("MB/s", "megabytes_per_second"), P50, P99, BROKER_CPU)
PEER_COLUMNS = (
    TRANSACTIONS,
    RECORDS,
    P50,
    P99,
    BROKER_CPU,
    Column("client CPU s/M", "client_cpu_per_million", ",.2f"),
)
# For each cell of the comparison: its part, and the column and title of its chart.
CELLS = {
    "single": ("peers", RECORDS, "Single records per second"),
    "batched": ("peers", RECORDS, "Batched records per second"),
    "live": ("peers", RECORDS, "Records per second to live consumers"),
    "catch-up": ("peers", RECORDS, "Records per second from a backlog"),
    "transactional": ("peers", RECORDS, "Records per second with a commit every 100 ms"),
    "small-transactions": ("peers", TRANSACTIONS, "Small transactions per second"),
    "end-to-end": ("end-to-end", P99, "End-to-end p99 in ms (lower is better)"),
    "queue-1": ("queues", RECORDS, "Records processed per second, one per receive"),
    "queue-10": ("queues", RECORDS, "Records processed per second, 10 per receive"),
}
# For each part whose cells share one table: those cells, and the column of their rate.
LOADS = {
    "keyed": (plan.KEYED_CELLS, RECORDS),
    "by-key": (plan.BY_KEY_CELLS, RECORDS._replace(title="requests/s")),
}
# The pairs of the summary: the other system, Ottla's interface, and the tiers of Ottla and of the other system.
RIVALS = (
    ("kafka", "ottla-kafka", plan.FSYNC, plan.CACHE),
    ("nats", "ottla", plan.FSYNC, plan.FSYNC),
    ("nats", "ottla-kafka", plan.FSYNC, plan.FSYNC),
    ("nats", "ottla-kafka", plan.CACHE, plan.CACHE),
)


def table(titles: list[str], alignment: str, rows: list[list[str]]) -> str:
    """Formats a table. `alignment` has an `l` or an `r` for each column."""
    if not rows:
        return "Not measured."
    header, *body = ("| " + " | ".join(cells) + " |" for cells in (titles, *rows))
    rule = "|" + "".join("---:|" if side == "r" else "---|" for side in alignment)
    return "\n".join([header, rule, *body])


def label(row: Row) -> str:
    return row.name + "".join(f" ({caveat})" for caveat in row.caveats())


def ratio_table(results: Results) -> str:
    """Formats the project's own targets, which are printed after a run and are not part of the manual."""
    return table(["figure", "ratio", "target", "status"], "lrll", [ratio.cells() for ratio in ratios(results)])


def run_table(results: Results) -> str:
    runs = [run for measured in results.parts.values() for run in measured.values()]
    facts = [(run["time"][:10], run["plan"], run["machine"], run["version"]) for run in runs]
    row = [", ".join(dict.fromkeys(values)) for values in zip(*facts, strict=True)]
    return table(["date", "plan", "machine", "versions"], "llll", [row] if row else [])


def sizing_table(results: Results) -> str:
    rows = []
    for load, measurement, records in (
        ("1 MB/s in batches of 64 KiB", plan.BATCHES, 10_000),
        ("1 MB/s as JSON, 1,000 records per request", plan.JSON, 10_000),
        ("100 records/s, one per request, at half of the maximum rate", plan.HALF_RATE, 100),
    ):
        if micros := results.row("throughput", measurement.name).value(BROKER_CPU.key):
            rows.append([load, f"{100 * micros * records / 1e6 / NODES:.1f} %"])
    return table(["load", "share of one core"], "lr", rows)


def backlog_table(results: Results) -> str:
    columns = (
        Column("MiB of a new node", "at_start_mib"),
        Column("MiB with an empty queue and a full tail cache", "empty_mib"),
        Column("MiB with the backlog", "with_backlog_mib"),
        Column("MiB after the workers ran", "after_workers_mib"),
    )
    row = results.row("queues", plan.BACKLOG.name)
    return table(["figure", label(row)], "lr", [[column.title, column.text(row)] for column in columns if row.rounds])


def loads_table(results: Results, part: str, cells: tuple[str, ...], rate: Column) -> str:
    columns = (rate, P50, P99, BROKER_CPU)
    rows = [
        [f"`{cell}`", row.tier, label(row), *(column.text(row) for column in columns)]
        for cell in cells
        for tier in (plan.FSYNC, plan.CACHE)
        for row in results.rows(part, tier, cell)
    ]
    return table(["load", "tier", "system", *(column.title for column in columns)], "lllrrrr", rows)


def standings_table(results: Results) -> str:
    """Formats Ottla's throughput as a multiple of Kafka's and of NATS's, with the worst first."""
    rates = {cell: part for cell, (part, charted, _) in CELLS.items() if charted is not P99}
    rates |= {cell: part for part, (cells, _) in LOADS.items() for cell in cells if cell not in (plan.KEYED_STEADY, plan.KEYED_SLOW)}
    rows = []
    for rival, own, tier, rival_tier in RIVALS:
        pairs = {cell: (results.row(part, own, tier, cell), results.row(part, rival, rival_tier, cell)) for cell, part in rates.items()}
        values = {cell: Ratio(cell, RECORDS.key, row, [other]).value() for cell, (row, other) in pairs.items()}
        measured = sorted((value, cell) for cell, value in values.items() if value is not None)
        slower = ", ".join(f"`{cell}` {value:.2f}" for value, cell in measured if value < 1)
        faster = ", ".join(f"`{cell}` {value:.2f}" for value, cell in measured if value >= 1)
        if measured:
            rows.append([f"{own}, {tier}", f"{rival}, {rival_tier}", slower, faster])
    return table(["system", "against", "slower", "faster"], "llll", rows)


def bench_table(results: Results, part: str) -> str:
    options = {measurement.name: measurement.options for measurement in plan.PARTS[part]}
    rows = [
        [label(row), f"`{options[row.name]}`", *(column.text(row) for column in BENCH_COLUMNS)]
        for row in results.rows(part)
    ]
    titles = ["load", "options of `ottla bench`, with `--demo`", *(column.title for column in BENCH_COLUMNS)]
    return table(titles, "ll" + "r" * len(BENCH_COLUMNS), rows)


def comparison(results: Results, cell: str, docs: Path) -> str:
    part, charted, title = CELLS[cell]
    rows = [row for tier in (plan.FSYNC, plan.CACHE) for row in results.rows(part, tier, cell)]
    columns = [column for column in PEER_COLUMNS if any(column.text(row) for row in rows)]
    body = [[row.tier, label(row), *(column.text(row) for column in columns)] for row in rows]
    text = table(["tier", "system", *(column.title for column in columns)], "ll" + "r" * len(columns), body)
    picture = f"pictures/bench-{cell}.svg"
    if len(rows) < 2:
        (docs / picture).unlink(missing_ok=True)
        return text
    bars = [(f"{label(row)}, {row.tier}", row.value(charted.key) or 0, row.name.startswith("ottla")) for row in rows]
    draw_bars(docs / picture, title, bars, charted.number_format)
    return f"![{title}](../{picture})\n\n{text}"


def render(results: Results, docs: Path) -> None:
    summaries = {"runs": run_table, "sizing": sizing_table, "backlog": backlog_table, "standings": standings_table}

    def section(match: re.Match[str]) -> str:
        name = match[1]
        if name in summaries:
            text = summaries[name](results)
        elif name in LOADS:
            text = loads_table(results, name, *LOADS[name])
        elif name in CELLS:
            text = comparison(results, name, docs)
        elif name in plan.PARTS:
            text = bench_table(results, name)
        else:
            raise ValueError(f"{PAGE}: the section {name} is not a summary, a cell or a part")
        return f"<!-- generated: {name} -->\n\n{text}\n\n<!-- end -->"

    (docs / "pictures").mkdir(exist_ok=True)
    (docs / PAGE).write_text(SECTION.sub(section, (docs / PAGE).read_text("utf-8")), "utf-8")
