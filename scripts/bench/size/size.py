"""Compares three members of Quorate and of etcd at the sizes that large users bring.

Both have their default settings, except that etcd's quota is 8 GiB. CPU time is the sum over all members, and memory
is that of the largest.
"""

import argparse
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from driver import compare, members
from rig import Cluster, within

Figures = Iterator[tuple[str, float]]
MIB = 1 << 20
ROUND_SECONDS = 30
CALM_CPU_PERCENT = 10


def written_mib(folder: Path) -> float:
    """Counts at the device, because the kernel's count per process is several times too high."""
    os.sync()
    device = folder.stat().st_dev
    return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) * 512 / MIB


def seconds_until(condition: Callable[[], object], limit: float = 60) -> float:
    began = time.monotonic()
    return time.monotonic() - began if within(limit, condition, 0.02) else float("inf")


def bench(cluster: Cluster, options: argparse.Namespace, *words: str) -> Any:
    targets = [f"--etcd={','.join(cluster.endpoints)}", f"--server-pids={','.join(map(str, cluster.pids()))}"]
    return json.loads(subprocess.check_output([options.quorate, "-o", "json", "bench", *words, *targets]))


def idle(cluster: Cluster, _options: argparse.Namespace) -> Figures:
    time.sleep(1)
    yield "CPU, % of a core", cluster.cpu_percent(10)
    yield "memory, MiB", max(cluster.memory_mib("VmHWM"))


def steady(cluster: Cluster, options: argparse.Namespace) -> Figures:
    """Puts 1,000 values of 1 KiB per second, for a minute."""
    puts = bench(cluster, options, "put", "--rate=1000", "--value-size=1024", "--duration=60s")

    yield "puts per second", puts["ops_per_s"]
    yield "CPU per put, µs", puts["server_cpu_us_per_op"]
    yield "heap, MiB", max(cluster.memory_mib("RssAnon"))
    yield "memory, MiB", max(cluster.memory_mib("VmHWM"))
    yield "disk used per member, MiB", cluster.disk_bytes() / 2**20


def fleet(cluster: Cluster, program: str, size: int) -> Figures:
    pipe, endpoints = subprocess.PIPE, ",".join(cluster.endpoints)
    programs = subprocess.Popen([program, endpoints, str(size)], stdin=pipe, stdout=pipe, bufsize=0)
    cluster.helpers.append(programs)

    def count(what: str) -> int:
        assert programs.stdin and programs.stdout
        programs.stdin.write(b"\n")
        return int(programs.stdout.readline().split()[["registered", "lost", "events"].index(what)])

    def spread_news(member: int) -> float:
        expected = count("events") + size
        cluster.call(member, "kv/put", {"key": "bmV3cw=="})
        return seconds_until(lambda: count("events") >= expected, 10)

    yield "until all have registered, s", seconds_until(lambda: count("registered") == size)
    time.sleep(2)
    yield "CPU, % of a core", cluster.cpu_percent(10)
    yield "memory, MiB", max(cluster.memory_mib("VmHWM"))
    leader = cluster.leader()
    yield "until a change reaches all, s", spread_news(leader)
    cluster.kill(leader)
    time.sleep(15)
    survivor, keys = leader % len(cluster.ids) + 1, {"key": "ZmxlZXQv", "range_end": "ZmxlZXQw", "count_only": True}
    left = int(cluster.call(survivor, "kv/range", keys, 10).get("count", 0))
    yield "leases lost after the leader is killed", max(count("lost"), size - left)
    yield "until a change reaches all after that, s", spread_news(survivor)


def gigabyte(cluster: Cluster, options: argparse.Namespace) -> Figures:
    load = [f"--keys={options.keys}", "--value-size=4096", "--warmup=3s", f"--duration={ROUND_SECONDS}s"]

    def restart(member: int) -> float:
        cluster.kill(member)
        cluster.start(member)
        return seconds_until(lambda: cluster.serves(member, 0.3))

    before, gets = written_mib(cluster.folder), bench(cluster, options, "get", *load)
    yield "gets per second", gets["ops_per_s"]
    yield "CPU per get, µs", gets["server_cpu_us_per_op"]
    yield "memory, MiB", max(cluster.memory_mib("VmHWM"))
    yield "written per member while loading, MiB", (written_mib(cluster.folder) - before) / len(cluster.ids)
    yield "disk used per member, MiB", cluster.disk_bytes() / 2**20

    follower = cluster.leader() % len(cluster.ids) + 1
    yield "restart after a kill, s", restart(follower)

    # Overwrites scatter the values of neighbouring keys over the files.
    yield "puts per second", bench(cluster, options, "put", *load)["ops_per_s"]
    yield "restart right after overwrites and a kill, s", restart(cluster.leader() % len(cluster.ids) + 1)
    yield from list_keys(cluster, options)
    yield "restart after a kill, once calm again, s", restart(cluster.leader() % len(cluster.ids) + 1)


def list_keys(cluster: Cluster, options: argparse.Namespace) -> Figures:
    """Lists a fifth of the keys, with their values, in one call."""
    endpoint = cluster.endpoints[cluster.leader() - 1]
    etcdctl = [options.etcdctl, f"--endpoints={endpoint}", "--command-timeout=2m", "--write-out=protobuf"]
    command = [*etcdctl, "get", "--prefix", "bench/", f"--limit={options.keys // 5}"]

    # Work that the overwrites have left must not count for the list.
    within(60, lambda: cluster.cpu_percent(1) < CALM_CPU_PERCENT, 0)

    began, cpu_before = time.monotonic(), cluster.cpu_seconds()
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
    yield "list of a fifth of the keys, s", time.monotonic() - began
    yield "CPU for that list, s", cluster.cpu_seconds() - cpu_before


CASES: dict[str, Callable[[Cluster, argparse.Namespace], Figures]] = {
    "idle": idle,
    "steady": steady,
    "go-fleet": lambda cluster, options: fleet(cluster, options.go_fleet, options.programs),
    "rust-fleet": lambda cluster, options: fleet(cluster, options.rust_fleet, options.programs),
    "gigabyte": gigabyte,
}


def measure(case: str, options: argparse.Namespace) -> dict[str, dict[str, float]]:
    """Returns the medians of each store. Each case gets new clusters."""
    sides = {"quorate": members(options.quorate, f"--log-store={options.log_store}")}
    if case != "rust-fleet" and not options.without_etcd:
        sides["etcd"] = members(options.etcd, f"--quota-backend-bytes={8 << 30}", is_etcd=True)

    def run(_side: str, cluster: Cluster) -> Iterator[tuple[str, dict[str, float]]]:
        yield case, dict(CASES[case](cluster, options))

    return compare(sides, run, options.rounds, Path(options.dir))[case]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for path in "--quorate", "--etcd", "--etcdctl", "--go-fleet", "--rust-fleet", "--dir":
        parser.add_argument(path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--programs", type=int, default=5000, help="the size of a fleet")
    parser.add_argument("--keys", type=int, default=250_000, help="the number of values of 4 KiB")
    parser.add_argument("--log-store", choices=["wal", "sled"], default="wal", help="where Quorate keeps its Raft log")
    parser.add_argument("--without-etcd", action="store_true")
    parser.add_argument("--rounds", type=int, default=1, help="the table shows the medians of this many rounds")
    options = parser.parse_args()

    print("| case | figure | etcd | Quorate | ratio |\n|---|---|---|---|---|")
    for case in options.cases:
        medians = measure(case, options)
        etcd = medians.get("etcd", {})
        for name, ours in medians["quorate"].items():
            theirs = f"{etcd[name]:,.1f}" if name in etcd else ""
            ratio = f"{ours / etcd[name]:.2f}" if etcd.get(name) else ""
            print(f"| {case} | {name} | {theirs} | {ours:,.1f} | {ratio} |", flush=True)


if __name__ == "__main__":
    main()
