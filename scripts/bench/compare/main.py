"""Runs one comparison of table.py: `main.py NAME [OPTION…]`."""

import argparse
import os
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import rig
from driver import Figures, compare
from loads import Load, Settings, idle
from report import print_json, print_markdown, with_ratios
from table import COMPARISONS, IDLE, SIDES, Comparison

METHOD = """Each round starts a new cluster for each side, in rotating order, and the results are the medians of the
rounds. Every store syncs its writes. `get` is a store's strongest read, and `local-get` may be stale. The servers' CPU
time is the sum of the members. Memory after a load is that of the largest member, with what earlier loads have left."""


def measure(comparison: Comparison, name: str, cluster: rig.Cluster) -> Iterator[tuple[Load, Figures]]:
    side, settings = SIDES[name], comparison.settings
    loads = list(filter(side.can_run, comparison.loads))

    for workload in side.setup:
        side.client(cluster, Load(workload), settings)
    if side.compile_seconds:
        for load in loads:
            side.client(cluster, load, settings._replace(duration=side.compile_seconds))

    for load in loads:
        figures = (idle if load == IDLE else side.client)(cluster, load, settings)

        # A failure can be quicker than a success, so a table that does not show errors must have none.
        if figures.get("errors") and "errors" not in comparison.figures:
            sys.exit(f"error: {figures['errors']} calls to {side.title} have failed under {load}")
        yield load, figures


def seconds(text: str) -> float:
    """Parses a time such as 30, 30s or 500ms."""
    return float(text.removesuffix("ms")) / 1000 if text.endswith("ms") else float(text.removesuffix("s"))


def parse_options(name: str, words: list[str]) -> tuple[Comparison, str]:
    """Returns the comparison as the options change it, and the form of the output."""
    usual = COMPARISONS[name]
    workloads = list(dict.fromkeys(load.workload for load in usual.loads))

    parser = argparse.ArgumentParser(f"scripts/bench/run.sh {name}", description=usual.about, epilog=METHOD)
    parser.add_argument("--sides", nargs="+", choices=[*usual.sides, *usual.optional_sides], default=usual.sides)
    parser.add_argument("--workloads", nargs="+", choices=workloads, default=workloads, metavar="NAME", help="%(choices)s")
    parser.add_argument("--clients", nargs="+", type=int, metavar="N", help="instead of each load's own numbers")
    parser.add_argument("--rounds", type=int, default=usual.rounds, help="default: %(default)s")
    parser.add_argument("--duration", "--seconds", type=seconds, help="of each measurement (default: %(default)s s)")
    parser.add_argument("--warmup", type=seconds, help="before each measurement (default: %(default)s s)")
    parser.add_argument("--keys", type=int, help="default: %(default)s")
    parser.add_argument("--value-size", type=int, help="default: %(default)s bytes")
    parser.add_argument("-o", choices=["table", "json"], default="table", dest="form")
    parser.set_defaults(**usual.settings._asdict())

    # A list may also be a single argument, as in --clients "1 64".
    options = parser.parse_args(" ".join(words).split())
    if min(options.rounds, options.duration, options.keys, *options.clients or []) <= 0:
        parser.error("--rounds, --duration, --keys and --clients must be positive")

    loads = [load for load in usual.loads if load.workload in options.workloads]
    if options.clients:
        loads = [load if load == IDLE else load._replace(clients=count) for load in loads for count in options.clients]

    sides = [side for side in dict.fromkeys(options.sides) if any(map(SIDES[side].can_run, loads))]
    if not sides:
        parser.error("none of these sides can run these workloads")

    settings = Settings(*(getattr(options, field) for field in Settings._fields))
    chosen = usual._replace(sides=sides, loads=list(dict.fromkeys(loads)), settings=settings, rounds=options.rounds)
    return chosen, options.form


def main(name: str, words: list[str]) -> None:
    comparison, form = parse_options(name, words)

    clusters = {side: SIDES[side].cluster for side in comparison.sides}
    medians = compare(clusters, partial(measure, comparison), comparison.rounds, Path(os.environ["WORK"]))
    results = {load: with_ratios(medians[load], comparison) for load in comparison.loads if load in medians}

    if form == "json":
        print_json(results)
    else:
        print_markdown(results, comparison)


if __name__ == "__main__":
    try:
        main(sys.argv[1], sys.argv[2:])
    except KeyboardInterrupt:
        sys.exit(130)
