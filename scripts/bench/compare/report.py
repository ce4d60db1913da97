"""Prints the medians of a comparison, and their ratios."""

import json

from driver import Figures
from loads import Load
from table import FIGURES, SIDES, Comparison
from tables import print_table, rounded

# The figures by load, and then by side. A ratio counts as a side, with a name such as `quorate/etcd`.
Results = dict[Load, dict[str, Figures]]


def with_ratios(row: dict[str, Figures], comparison: Comparison) -> dict[str, Figures]:
    ratios = {
        f"{ours}/{theirs}": {
            name: row[ours][name] / row[theirs][name] for name in comparison.figures if row[theirs].get(name)
        }
        for ours, theirs in comparison.ratios
        if ours in row and theirs in row
    }
    return row | ratios


def print_json(results: Results) -> None:
    print(json.dumps([load._asdict() | row for load, row in results.items()], indent=1))


def print_markdown(results: Results, comparison: Comparison) -> None:
    def cell(load: Load, side: str, figure: str) -> str:
        value = results[load].get(side, {}).get(figure)
        if value is None:
            return ""
        return f"{value:.2f}" if "/" in side else rounded(value)

    names = [*comparison.sides, *map("/".join, comparison.ratios)]
    measured = [name for name in names if any(name in row for row in results.values())]
    sides = {name: " / ".join(SIDES[part].title for part in name.split("/")) for name in measured}
    figures = {name: FIGURES[name] for name in comparison.figures}

    if comparison.is_side_per_row:
        header = ["load", "side", *figures.values()]
        rows = [[str(load), sides[it], *(cell(load, it, name) for name in figures)] for load in results for it in sides]
    else:
        header = ["load", "figure", *sides.values()]
        rows = [[str(load), figures[it], *(cell(load, name, it) for name in sides)] for load in results for it in figures]

    print_table(header, (row for row in rows if any(row[2:])))
