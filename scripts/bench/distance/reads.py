"""Prints the median time of each kind of read, for one client of three distant members: `reads.py PROGRAM FOLDER`.

For each distance, this file runs itself again in namespaces of its own.
"""

import json
import os
import sys
from pathlib import Path

from apart import enter, run_apart
from hosts import DistantCluster, Job, output_of

READS = {
    "linearizable, at the leader": "--route=leader",
    "leader lease": "--route=leader --consistency=lease",
    "follower": "--route=follower",
    "follower, eventual": "--route=follower --consistency=eventual",
}
ROUND_TRIPS_MS = [2, 40]


def median_ms(cluster: DistantCluster, options: str) -> float:
    load = ["--clients=1", "--connections=1", "--keys=1", "--duration=5s", f"--endpoints={','.join(cluster.endpoints)}"]
    report = json.loads(output_of(cluster.job.quorate, "-o", "json", "bench", "get", *load, *options.split()))
    if any(report["errors"].values()):
        sys.exit(f"error: reads with {options} have failed: {report['errors']}")
    return float(report["p50_ms"])


def measure(job: Job) -> dict[str, float]:
    cluster = DistantCluster(job)
    with cluster:
        return {read: median_ms(cluster, READS[read]) for read in job.cells}


def print_table(program: str, folder: str) -> None:
    print(f"\n| round trip between members, and from the client | {' | '.join(READS)} |\n|---|{'---|' * len(READS)}")
    for trip in ROUND_TRIPS_MS:
        job = Job("Quorate", program, program, program, timer="", members=3, round_trip_ms=trip, samples=0, cells=[*READS])
        medians = run_apart(Path(__file__), job, folder, f"reads at {trip} ms")
        print(f"| {trip} and {trip / 2:g} ms | {' | '.join(f'{medians[read]:.1f} ms' for read in READS)} |", flush=True)


if os.getpid() == 1:
    print(json.dumps(measure(Job(*enter()))))
else:
    print_table(*sys.argv[1:])
