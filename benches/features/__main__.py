"""Times each feature through each interface, with a small and a ten times larger input, and ranks the ratios to their baselines.

The run fails if a row fails or returns a wrong result. A missed target is only marked. Needs Linux.
docs/reference/benchmarks.md describes the method.
"""

import argparse
import itertools
import os
import re
import shutil
import sys
import time
import traceback
from contextlib import closing

from . import ranking
from .cluster import Clusters
from .rows import Result, Row, measure
from .table import ROWS
from .trial import Variant


def parse_options() -> tuple[argparse.Namespace, list[Row]]:
    parser = argparse.ArgumentParser("benches/features/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", nargs="?", default="target/release/ottla", help="the binary to measure [%(default)s]")
    parser.add_argument("--rows", type=re.compile, default="", metavar="REGEX", help="run only the rows whose names contain a match")
    parser.add_argument("--targets", action="store_true", help="run only the rows that have a target")
    parser.add_argument("--list", action="store_true", help="print the selected rows with their baselines, and run nothing")
    parser.add_argument("--scale", type=float, default=1.0, help="the factor for the size of every input [1]")
    parser.add_argument("--rounds", type=int, metavar="N", help="the runs of each side and input [1 to 5, by their duration]")
    parser.add_argument("--format", choices=["text", "json"], default="text", help="json has costs in seconds or bytes [text]")
    variants = parser.add_argument_group("variants", "Each applies to both sides of every row, unless the row itself sets it.")
    variants.add_argument("--codec", choices=["none", "gzip", "snappy", "lz4", "zstd"], default=Variant.codec, help="[%(default)s]")
    variants.add_argument("--partitions", type=int, default=Variant.partitions, metavar="N", help="of each topic [%(default)s]")
    variants.add_argument("--engine", choices=["segment", "sled"], default=Variant.engine, help="[%(default)s]")
    variants.add_argument("--tls", action="store_true", help="use TLS and a password")
    variants.add_argument("--tier", action="store_true", help="tier topics to a local directory, and evict backlogs before reading them")
    options = parser.parse_args()
    for name in ["scale", "rounds", "partitions"]:
        if (value := getattr(options, name)) is not None and not value > 0:
            parser.error(f"--{name} must be positive")
    rows = [row for row in ROWS if options.rows.search(row.name) and (row.target or not options.targets)]
    if not rows:
        parser.error("no row is selected; --list prints all")
    if not options.list and not shutil.which(options.ottla):
        parser.error(f"{options.ottla} is not a program")
    return options, rows


def main() -> int:
    options, rows = parse_options()
    if options.list:
        for row in rows:
            print(f"{row.name:40} against {row.baseline.label}" + (f"; target {row.target:g}" if row.target else ""))
        return 0
    # These would change the nodes' settings, or send the commands to another cluster.
    for name in [name for name in os.environ if name.startswith("OTTLA_")]:
        del os.environ[name]
    variant = Variant(options.codec, options.partitions, options.engine, options.tls, options.tier)
    results: list[Result] = []
    failures: dict[str, str] = {}
    # Each section has new clusters, so that the inputs of the others add nothing to its idle cost.
    for _, section in itertools.groupby(rows, lambda it: it.section):
        with closing(Clusters(options.ottla)) as clusters:
            for row in section:
                began = time.monotonic()
                try:
                    results.append(measure(row, clusters, variant, options.scale, options.rounds))
                    outcome = f"{results[-1].large.ratio:.2f}"
                except Exception as error:  # noqa: BLE001 - any failure of one row must leave the results of the others.
                    traceback.print_exc()
                    failures[row.name], outcome = f"{type(error).__name__}: {error}", "FAILED"
                    clusters.close()
                print(f"{row.name}: {outcome} ({time.monotonic() - began:.1f} s)", file=sys.stderr)
    print(ranking.as_json(results, failures, variant, options.scale) if options.format == "json" else ranking.as_text(results, failures))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
