#!/usr/bin/env python3
"""Prints the medians and ratios of the runs of scripts/bench/run.sh etcd.

  scripts/bench/etcd/bench-etcd-report.py RESULTS table|json ETCD_VERSION

Each line of RESULTS has a side, a workload and the JSON of one run, separated by tabs.
"""
import json, statistics, sys

SIDES = ["etcd", "quorate", "native"]
# The name of each set of ratios, and the side that the `quorate` figures are divided by.
BASELINES = {"ratios": "etcd", "ratios_to_native": "native"}
# The name of each ratio and the field that it compares, in the order of the columns.
RATIOS = {"throughput": "ops_per_s", "p50": "p50_ms", "p99": "p99_ms", "server_cpu": "server_cpu_us_per_op"}
DIGITS = {"ops_per_s": 0, "p50_ms": 2, "p99_ms": 2, "server_cpu_us_per_op": 1, "client_cpu_us_per_op": 1}
HEAD = ["workload", "clients", "side", "ops/s", "p50 ms", "p99 ms", "server µs/op", "client µs/op", "MiB/member", "errors"]


def read_runs(path):
    """Groups the runs by workload and number of clients, and then by side."""
    runs = {}
    with open(path, encoding="utf-8") as results:
        for line in results:
            side, workload, text = line.split("\t", 2)
            run = json.loads(text)
            runs.setdefault((workload, run["clients"]), {}).setdefault(side, []).append(run)
    return runs


def median(values):
    if any(value is None for value in values):
        return None
    if all(value == values[0] for value in values):
        return values[0]
    if isinstance(values[0], list):
        return [round(statistics.median(column)) for column in zip(*values)]
    if isinstance(values[0], (int, float)):
        return round(statistics.median(values), 3)
    return values[-1]


def summarize(runs):
    """Returns the median of each field, and the sum of the errors."""
    medians = {field: median([run[field] for run in runs]) for field in runs[0] if field != "errors"}
    errors = {}
    for run in runs:
        for kind, count in run["errors"].items():
            errors[kind] = errors.get(kind, 0) + count
    return medians | {"errors": errors, "runs": len(runs), "ops_per_s_of_runs": [run["ops_per_s"] for run in runs]}


def ratio(value, baseline):
    return round(value / baseline, 3) if value is not None and baseline else None


def compare(runs_by_side):
    row = {side: summarize(runs) for side, runs in runs_by_side.items()}
    for name, side in BASELINES.items():
        if side in row:
            row[name] = {of: ratio(row["quorate"][field], row[side][field]) for of, field in RATIOS.items()}
    return row


def cell(value, digits):
    return "-" if value is None else f"{value:.{digits}f}"


def table_lines(row):
    for side in SIDES:
        if figures := row.get(side):
            numbers = [cell(figures[field], digits) for field, digits in DIGITS.items()]
            memory = "/".join(str(round(size / 2**20)) for size in figures["server_rss_bytes"])
            yield [row["workload"], str(row["clients"]), side, *numbers, memory, str(sum(figures["errors"].values()))]
    for name, side in BASELINES.items():
        if name in row:
            yield ["", "", f"quorate/{side}", *(cell(value, 2) for value in row[name].values()), "", "", ""]


def print_table(rows):
    lines = [HEAD] + [line for row in rows for line in table_lines(row)]
    widths = [max(map(len, column)) for column in zip(*lines)]
    for line in lines:
        print("  ".join(text.ljust(width) for text, width in zip(line, widths)).rstrip())


def main(path, form, etcd_version):
    rows = [
        {"workload": workload, "clients": clients, "etcd_version": etcd_version} | compare(runs_by_side)
        for (workload, clients), runs_by_side in read_runs(path).items()
    ]
    if form == "json":
        print(json.dumps(rows, indent=1))
    else:
        print(f"etcd {etcd_version}")
        print_table(rows)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__.strip())
    main(*sys.argv[1:])
