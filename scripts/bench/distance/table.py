"""Compares the latency of Quorate and etcd over slow links.

Each member has its own test host, default settings, and its data in memory. The client is half as far from any member
as the members are from each other. Figures are medians in milliseconds. "Least" counts the round trips that a call's
guarantee needs, at their measured length.
"""

import argparse
import os
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from apart import run_apart
from hosts import CLIENT_TRIP, MEMBER_TRIP, Job
from rows import ROWS

PLACES = {"leader": "the leader", "follower": "a follower"}
# The cells of one store are divided among at most this many clusters, because each takes seconds to start.
SHARES_MAX = 4
# The samples by store, and then by cell or round trip.
Samples = dict[str, dict[str, list[float]]]


def stores_of(options: argparse.Namespace) -> dict[str, tuple[str, str]]:
    """Returns the server and the command of each store."""
    stores = {"Quorate": (options.quorate, options.quorate)}
    if options.baseline:
        stores["baseline"] = options.baseline, options.baseline
    return stores if options.without_etcd else stores | {"etcd": (options.etcd, options.etcdctl)}


def cells_of(options: argparse.Namespace) -> list[str]:
    """Returns the selected cells, slowest first. `quorate bench` calls only the leader, as the Rust client does."""
    pairs = [(at, name) for at in options.at for name in options.rows if at == "leader" or ROWS[name].driver != "bench"]
    pairs.sort(key=lambda pair: -ROWS[pair[1]].least_ms(5, pair[0] == "leader", 2, 1))
    return [" ".join(pair) for pair in pairs]


def run_job(job: Job, folder: str) -> dict[str, list[float]]:
    description = f"{job.members} members of {job.store} at {job.round_trip_ms:g} ms"
    return run_apart(Path(__file__).with_name("hosts.py"), job, folder, description)


def measure(members: int, round_trip_ms: float, options: argparse.Namespace) -> Samples:
    """A cluster measures one cell at a time, so that no call waits for those of another cell.

    The longer the round trip, the more a cluster waits, and the more clusters can run at once.
    """
    at_once, cells = options.jobs or max(1, min(8, int(round_trip_ms // 10))), cells_of(options)
    shares = min(at_once, SHARES_MAX, len(cells))
    common = options.quorate, options.timer, members, round_trip_ms, options.samples
    jobs = [
        Job(store, server, command, *common, cells[share::shares])
        for share in range(shares)
        for store, (server, command) in stores_of(options).items()
    ]
    samples: Samples = {store: defaultdict(list) for store in stores_of(options)}
    with ThreadPoolExecutor(at_once) as pool:
        for job, result in zip(jobs, pool.map(lambda job: run_job(job, options.dir), jobs), strict=True):
            for name, values in result.items():
                samples[job.store][name] += values
    return samples


def print_table(members: int, round_trip_ms: float, samples: Samples, options: argparse.Namespace) -> None:
    def line(title: str, least: str, name: str) -> None:
        figures = " | ".join(f"{median(own[name]):.1f}" for own in samples.values())
        print(f"| {title} | {least} | {figures} |")

    trips = [median(value for own in samples.values() for value in own[name]) for name in (MEMBER_TRIP, CLIENT_TRIP)]
    print(f"\n## {members} members, {round_trip_ms:g} ms apart\n")
    print(f"| median, ms | least | {' | '.join(samples)} |\n|---|---|{'---|' * len(samples)}")
    for name in MEMBER_TRIP, CLIENT_TRIP:
        line(f"measured {name}", "", name)
    for place in options.at:
        for name in options.rows:
            if (cell := f"{place} {name}") in cells_of(options):
                least_ms = ROWS[name].least_ms(members, place == "leader", *trips)
                line(f"at {PLACES[place]}: {ROWS[name].title}", f"{least_ms:.1f}", cell)
    sys.stdout.flush()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    for path in "--quorate", "--timer", "--dir", "--etcd", "--etcdctl":
        parser.add_argument(path, type=os.path.abspath, help=argparse.SUPPRESS)
    parser.add_argument("--members", nargs="+", type=int, choices=[3, 5], default=[3, 5])
    parser.add_argument("--round-trips", nargs="+", type=float, default=[2, 40, 100], help="in ms (default: 2 40 100)")
    parser.add_argument("--at", nargs="+", choices=PLACES, default=list(PLACES), help="where the client calls")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS), metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--samples", type=int, default=20, help="for each cell and caller (default: 20)")
    parser.add_argument("--jobs", type=int, help="how many clusters run at once (default: 1 to 8, by the round trip)")
    parser.add_argument("--baseline", type=os.path.abspath, metavar="PROGRAM", help="also measure this Quorate binary")
    parser.add_argument("--without-etcd", action="store_true")
    options = parser.parse_args()
    if min(options.samples, 1 if options.jobs is None else options.jobs, *options.round_trips) <= 0:
        parser.error("--samples, --jobs and --round-trips must be positive")
    if options.baseline and not os.access(options.baseline, os.X_OK):
        parser.error(f"{options.baseline} is not a program: check --baseline")
    if not cells_of(options):
        parser.error("these rows are measured only at the leader: leave out --at")
    for round_trip_ms in options.round_trips:
        for members in options.members:
            print_table(members, round_trip_ms, measure(members, round_trip_ms, options), options)


if __name__ == "__main__":
    main()
