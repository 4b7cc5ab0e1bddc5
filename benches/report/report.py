"""Runs the benchmarks, merges their results into a file, and regenerates the benchmarks page and its charts from it."""

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import page
from measure import REPOSITORY, build, measure
from plan import PARTS, Peer
from results import Results


def list_of(known: list[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        for name in text.split(","):
            if name not in known:
                raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(known)}")
        return text.split(",")

    return parse


def arguments() -> argparse.Namespace:
    systems = [peer.name for peer in PARTS["peers"]]
    parser = argparse.ArgumentParser(prog="benches/report/run", description=__doc__)
    add = parser.add_argument
    add("--short", action="store_true", help="short rounds on one cluster, with few cells beyond those that the ratios need")
    add("--parts", type=list_of(list(PARTS)), default=list(PARTS), help=",".join(PARTS))
    add("--only", type=list_of(systems), default=systems, help=f"the systems to compare: {','.join(systems)}")
    add("--render-only", action="store_true", help="measure nothing")
    add("--ottla", type=Path, default=os.environ.get("PEERS_OTTLA"), help="use this binary instead of building one")
    add("--cache", type=Path, default=REPOSITORY / "target/peers", help="where the other systems are installed")
    add("--results", type=Path, default=REPOSITORY / "benches/report/results.json", help="the results file")
    add("--docs", type=Path, default=REPOSITORY / "docs", help="the manual to update")
    args = parser.parse_args()
    required = [args.docs / page.PAGE, args.results if args.render_only else args.results.parent, args.ottla]
    for path in required:
        if path and not path.exists():
            parser.error(f"{path} does not exist")
    return args


def run_parts(args: argparse.Namespace, results: Results) -> list[str]:
    """Saves each result as soon as it is known, and returns the failures."""
    ottla = args.ottla.resolve() if args.ottla else build()
    failures = []
    for part in args.parts:
        for measurement in PARTS[part]:
            name = measurement.name
            if not measurement.arguments(args.short) or (isinstance(measurement, Peer) and name not in args.only):
                continue
            print(f"== {part}: {name}", file=sys.stderr)
            try:
                result = measure(measurement, args.short, ottla, args.cache)
            except RuntimeError as error:
                failures.append(f"{part}: {name}: {error}; any earlier result is kept")
                continue
            results.save(part, name, result)
            if result["failed_cells"]:
                failures.append(f"{part}: {name}: {result['failed_cells']} of its cells failed")
    return failures


def main() -> None:
    args = arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        results = Results(args.results)
    except ValueError as error:
        sys.exit(f"error: {args.results} is not a results file: {error}")
    try:
        failures = [] if args.render_only else run_parts(args, results)
        page.render(results, args.docs)
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
    print(page.ratio_table(results))
    if failures:
        sys.exit("\n".join(f"error: {failure}" for failure in failures))


if __name__ == "__main__":
    main()
