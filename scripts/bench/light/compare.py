"""Measures what a light load costs on Quorate and on etcd, and what an idle embedded member costs its program.

Each figure is the median of several alternating rounds. CPU time is the sum of the three members. The floor is what
three processes need that only send, write and sync.
"""

import argparse
import contextlib
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

import rig
from meters import SETTLE_SECONDS, Hosts, bench, cpu_seconds, wake_ups
from tables import print_table, rounded

Figures = dict[str, float]

LOADS = {
    "one client's puts": ["put"],
    "one client's gets": ["get"],
    "one client's lock cycles": ["lock"],
    "100 puts per second": ["put", "--rate", "100"],
    "100 gets per second": ["get", "--rate", "100"],
    "64 clients' puts": ["put", "--clients", "64"],
    "64 clients' gets": ["get", "--clients", "64"],
}


def idle(cluster: rig.Cluster, seconds: float) -> Figures:
    """Measures a cluster that has no clients. All figures but the CPU time are means of the members."""
    time.sleep(SETTLE_SECONDS)
    pids = cluster.pids()
    cpu, woken = cpu_seconds(pids), sum(map(wake_ups, pids))
    time.sleep(seconds)
    return {
        "idle: CPU, % of a core": 100 * (cpu_seconds(pids) - cpu) / seconds,
        "idle: wake-ups per second": (sum(map(wake_ups, pids)) - woken) / seconds / len(pids),
        "idle: threads": statistics.mean(len(list(Path(f"/proc/{pid}/task").iterdir())) for pid in pids),
        "idle: memory, MiB": statistics.mean(cluster.memory_mib()),
        "idle: memory without mapped files, MiB": statistics.mean(cluster.memory_mib("RssAnon")),
    }


def store(options: argparse.Namespace, program: Path, is_etcd: bool) -> Figures:
    with rig.Cluster(program, options.dir / "store", is_etcd, env=rig.default_environment()) as cluster:
        figures = idle(cluster, options.seconds)
        for name, words in LOADS.items():
            report = bench(options.quorate, cluster, options.seconds, [*words, "--warmup", "500ms"])
            if "--rate" not in words:
                figures[f"{name}: per second"] = report["ops_per_s"]
            figures[f"{name}: CPU for each, µs"] = report["server_cpu_us_per_op"]
    return figures


def floor(options: argparse.Namespace) -> Figures:
    program, pids = options.yardsticks / "floor", list[int]()
    with contextlib.ExitStack() as members:

        def start(*followers: str) -> str:
            command = [program, "member", options.dir / f"floor{len(pids)}", *followers]
            member = members.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            members.callback(member.kill)
            pids.append(member.pid)
            assert member.stdout
            return member.stdout.readline().strip()

        leader = start(start(), start())
        cpu = cpu_seconds(pids)
        puts = int(subprocess.check_output([program, "client", leader, str(options.seconds)]))
        # The members have ended by now, but their clocks remain until they are awaited.
        cpu = cpu_seconds(pids) - cpu
    return {"one client's puts: per second": puts / options.seconds, "one client's puts: CPU for each, µs": 1e6 * cpu / puts}


def embedded(options: argparse.Namespace, size: int) -> Figures:
    program = options.yardsticks / "host"
    with Hosts(program, options.dir / "hosts", addresses=rig.local_addresses(size)) as cluster:
        figures = idle(cluster, options.seconds)
    figures["idle: CPU, % of a core"] /= size
    return figures | {"binary, MiB": program.stat().st_size / 2**20}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "--quorate", "--etcd", "--yardsticks", "--dir":
        parser.add_argument(name, type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="the length of each measurement")
    options = parser.parse_args()
    found: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for number in range(1, options.rounds + 1):
        print(f"round {number} of {options.rounds}", file=sys.stderr)
        subjects = {
            "floor": floor(options),
            "etcd": store(options, options.etcd, is_etcd=True),
            "Quorate": store(options, options.quorate, is_etcd=False),
            "alone": embedded(options, 1),
            "one of three": embedded(options, 3),
        }
        for subject, figures in subjects.items():
            for name, value in figures.items():
                found[subject][name].append(value)

    def cells(name: str, *subjects: str) -> list[str]:
        return [name, *(rounded(statistics.median(found[it][name])) if name in found[it] else "" for it in subjects)]

    def ratio(name: str) -> str:
        return f"{statistics.median(found['Quorate'][name]) / statistics.median(found['etcd'][name]):.2f}"

    stores, hosts = ("floor", "etcd", "Quorate"), ("alone", "one of three")
    print_table(["", *stores, "Quorate / etcd"], ([*cells(name, *stores), ratio(name)] for name in found["etcd"]))
    print_table(["a program with an embedded member", *hosts], (cells(name, *hosts) for name in found["alone"]))


if __name__ == "__main__":
    main()
