"""Runs a comparison: starts a new cluster for each side in each round, and computes the medians of the rounds."""

import os
import statistics
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

import rig
from tables import rounded

Figures = dict[str, float]
# Returns a cluster that will run in this folder.
NewCluster = Callable[[Path], rig.Cluster]


def members(
    program: str, *flags: str, is_etcd: bool = False, size: int = 3, kind: type[rig.Cluster] = rig.Cluster
) -> NewCluster:
    """Describes members that have their default settings, apart from these flags."""

    def new_cluster(folder: Path) -> rig.Cluster:
        addresses = rig.local_addresses(size, int(os.environ.get("BASE_PORT") or 0))
        return kind(program, folder, is_etcd, addresses, flags, rig.default_environment())

    return new_cluster


def compare[Load](
    sides: Mapping[str, NewCluster],
    measure: Callable[[str, rig.Cluster], Iterable[tuple[Load, Figures]]],
    rounds: int,
    folder: Path,
) -> dict[Load, dict[str, Figures]]:
    """Returns the medians by load and side. `measure` runs the loads of one side on its cluster."""
    runs: dict[Load, dict[str, list[Figures]]] = {}
    names = list(sides)

    for number in range(1, rounds + 1):
        for side in names:
            with sides[side](folder / side) as cluster:
                for load, figures in measure(side, cluster):
                    runs.setdefault(load, {}).setdefault(side, []).append(figures)

                    rate = f": {rounded(figures['ops_per_s'])} per second" if "ops_per_s" in figures else ""
                    print(f"round {number} of {rounds}: {side}: {load}{rate}", file=sys.stderr)

        # The order rotates, so that no side always runs first.
        names.append(names.pop(0))

    return {load: {side: medians(own) for side, own in by_side.items()} for load, by_side in runs.items()}


def medians(runs: Sequence[Figures]) -> Figures:
    """Returns the median of each figure. Errors are added up, because a median would hide a bad round."""
    return {name: (sum if name == "errors" else statistics.median)([run[name] for run in runs]) for name in runs[0]}
