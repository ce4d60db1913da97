"""Compares both builds of Quorate with etcd, ZooKeeper and NATS, and prints the medians of alternating rounds.

Each store has three members, syncs its writes, and is called at its leader. Quorate is called through its Rust client,
with exactly-once sessions, and the others through their Go clients. The servers' CPU time is the sum of the members.
Memory is the resident size of the largest member after a load, and includes what the earlier loads have left.

"get" is the strongest read that a store offers, and only those of Quorate and etcd are linearizable. ZooKeeper's is a
sync and then a read, and that of NATS asks the stream's leader. The client of NATS has no lock.

QUORATE_BIN names the build of `cargo install`, and PACKAGED_BIN that of `make optimized`.
"""

import argparse
import json
import statistics
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import rig
from clusters import Nats, ZooKeeper
from tables import print_table, rounded

Figures = dict[str, float]


class Load(NamedTuple):
    workload: str
    clients: int

    def __str__(self) -> str:
        return f"{self.workload}, {self.clients:,} {'client' if self.clients == 1 else 'clients'}"


LOADS = [
    Load("put", 1),
    Load("put", 64),
    Load("put", 1000),
    Load("get", 1),
    Load("get", 64),
    Load("local-get", 64),
    Load("lock", 1),
]

BUILDS = {"packaged": "Quorate, package", "installed": "Quorate, `cargo install`"}
STORES = BUILDS | {"etcd": "etcd", "zookeeper": "ZooKeeper", "nats": "NATS"}

FIGURES = {
    "ops_per_s": "per second",
    "p50_ms": "median, ms",
    "p99_ms": "p99, ms",
    "server_cpu_us_per_op": "servers' CPU, µs",
    "client_cpu_us_per_op": "client's CPU, µs",
    "memory_mib": "memory, MiB",
}

# Java compiles the code that runs often, so ZooKeeper first runs each load for this long, unmeasured.
JAVA_WARMUP_SECONDS = 6


def new_cluster(store: str, options: argparse.Namespace) -> rig.Cluster:
    program = getattr(options, store)
    folder = options.dir / store

    if store == "zookeeper":
        return ZooKeeper(program, folder)
    if store == "nats":
        return Nats(program, folder)
    return rig.Cluster(program, folder, is_etcd=store == "etcd", env=rig.default_environment())


def client_words(store: str, cluster: rig.Cluster, workload: str, options: argparse.Namespace) -> list[str]:
    """Returns the start of the command that runs a workload."""
    leader = cluster.endpoint(cluster.leader())
    if store not in BUILDS:
        return [str(options.load), "--store", store, "--endpoint", leader, "--workload", workload]

    words = ["get", "--consistency", "eventual"] if workload == "local-get" else [workload]

    # Both builds get the same client. The packaged one is optimized for this load, which a user's program is not.
    return [str(options.installed), "bench", *words, "--retry", "--route", "leader", "--endpoints", leader, "-o", "json"]


def run(store: str, cluster: rig.Cluster, load: Load, seconds: float, options: argparse.Namespace) -> Figures:
    """Runs one load. The benchmark ends if an operation fails, because a failure can be quicker than a success."""
    command = client_words(store, cluster, load.workload, options)
    command += ["--clients", str(load.clients), "--connections", "8", "--keys", "1000", "--value-size", "256"]
    command += ["--warmup", "1s", "--duration", f"{seconds}s", "--server-pids", ",".join(map(str, cluster.pids()))]

    done = subprocess.run(command, env=rig.default_environment(), capture_output=True, text=True, check=False)
    report = json.loads(done.stdout or "{}")
    if done.returncode or report.get("errors"):
        sys.exit(f"error: {STORES[store]} has failed under {load}: {done.stdout}{done.stderr}")

    return dict(report, memory_mib=max(cluster.memory_mib()))


def measure(store: str, options: argparse.Namespace) -> Iterator[tuple[Load, Figures]]:
    """Runs all loads on a new cluster."""
    loads = [load for load in LOADS if load.workload in options.workloads]
    if store == "nats":
        loads = [load for load in loads if load.workload != "lock"]

    with new_cluster(store, options) as cluster:
        # `quorate bench` creates its keys itself.
        if store not in BUILDS:
            run(store, cluster, Load("create", 1), 0, options)

        if store == "zookeeper":
            for load in loads:
                run(store, cluster, load, JAVA_WARMUP_SECONDS, options)

        for load in loads:
            yield load, run(store, cluster, load, options.seconds, options)


def print_results(results: dict[tuple[Load, str], list[Figures]], stores: list[str]) -> None:
    def cell(load: Load, store: str, figure: str) -> str:
        values = [figures[figure] for figures in results.get((load, store), [])]
        return rounded(statistics.median(values)) if values else ""

    rows = []
    for load in LOADS:
        for figure, name in FIGURES.items():
            cells = [cell(load, store, figure) for store in stores]
            if any(cells):
                rows.append([str(load), name, *cells])

    print_table(["load", "figure", *(STORES[store] for store in stores)], rows)


def parse_options() -> argparse.Namespace:
    as_written = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser("scripts/bench/run.sh peers", description=__doc__, formatter_class=as_written)
    for name in *STORES, "load", "dir":
        parser.add_argument(f"--{name}", type=Path, required=True, help=argparse.SUPPRESS)

    workloads = list(dict.fromkeys(load.workload for load in LOADS))
    parser.add_argument("--stores", nargs="+", choices=list(STORES), default=list(STORES))
    parser.add_argument("--workloads", nargs="+", choices=workloads, default=workloads)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="the length of each measurement")

    options = parser.parse_args()
    if options.rounds < 1 or options.seconds < 1:
        parser.error("--rounds and --seconds must be at least 1")
    if set(options.stores) == {"nats"} and set(options.workloads) == {"lock"}:
        parser.error("the client of NATS has no lock")

    options.stores = list(dict.fromkeys(options.stores))
    return options


def main() -> None:
    options = parse_options()
    results: dict[tuple[Load, str], list[Figures]] = defaultdict(list)

    for number in range(options.rounds):
        # The order rotates, so that no store always follows the same other.
        first = number % len(options.stores)
        for store in options.stores[first:] + options.stores[:first]:
            for load, figures in measure(store, options):
                results[load, store].append(figures)

                rate, cpu = rounded(figures["ops_per_s"]), rounded(figures["server_cpu_us_per_op"])
                print(f"round {number + 1}: {STORES[store]}: {load}: {rate} per second, {cpu} µs", file=sys.stderr)

    print_results(results, options.stores)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
