"""Compares three members of Quorate and of etcd at the sizes that large users bring: `make bench-size`.

Both have their default settings, except that etcd's quota is 8 GiB. CPU time is the sum over all members, and memory
is that of the largest.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from cluster import IDS, Cluster

Figures = Iterator[tuple[str, float]]
MIB = 1 << 20


def endpoints(cluster: Cluster) -> str:
    return ",".join(map(cluster.endpoint, IDS))


def cpu_percent(cluster: Cluster) -> float:
    def seconds() -> float:
        stats = [Path(f"/proc/{member.pid}/stat").read_text().split() for member in cluster.members.values()]
        return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    before = seconds()
    time.sleep(10)
    return (seconds() - before) * 10


def peak_mib(cluster: Cluster) -> float:
    statuses = [Path(f"/proc/{member.pid}/status").read_text() for member in cluster.members.values()]
    return max(int(status.split("VmHWM:")[1].split()[0]) for status in statuses) / 1024


def written_mib(folder: Path) -> float:
    """Counts at the device, because the kernel's count per process is several times too high."""
    os.sync()
    device = folder.stat().st_dev
    return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) * 512 / MIB


def seconds_until(condition: Callable[[], object], limit: float = 60) -> float:
    began = time.monotonic()
    while not condition():
        if time.monotonic() > began + limit:
            return float("inf")
        time.sleep(0.02)
    return time.monotonic() - began


def idle(cluster: Cluster, _options: argparse.Namespace) -> Figures:
    time.sleep(1)
    yield "CPU, % of a core", cpu_percent(cluster)
    yield "memory, MiB", peak_mib(cluster)


def fleet(cluster: Cluster, program: str, size: int) -> Figures:
    pipe = subprocess.PIPE
    programs = subprocess.Popen([program, endpoints(cluster), str(size)], stdin=pipe, stdout=pipe, bufsize=0)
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
    yield "CPU, % of a core", cpu_percent(cluster)
    yield "memory, MiB", peak_mib(cluster)
    leader = cluster.leader()
    yield "until a change reaches all, s", spread_news(leader)
    cluster.members[leader].kill()
    time.sleep(15)
    survivor, keys = leader % len(IDS) + 1, {"key": "ZmxlZXQv", "range_end": "ZmxlZXQw", "count_only": True}
    left = int((cluster.call(survivor, "kv/range", keys, 10) or {}).get("count", 0))
    yield "leases lost after the leader is killed", max(count("lost"), size - left)
    yield "until a change reaches all after that, s", spread_news(survivor)


def gigabyte(cluster: Cluster, options: argparse.Namespace) -> Figures:
    def bench(workload: str) -> Any:
        pids = ",".join(str(member.pid) for member in cluster.members.values())
        words = [f"--etcd={endpoints(cluster)}", f"--server-pids={pids}", f"--keys={options.keys}", "--value-size=4096"]
        command = [options.quorate, "-o", "json", "bench", workload, *words, "--warmup=3s", "--duration=5s"]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)

    before, gets = written_mib(cluster.folder), bench("get")
    yield "gets per second", gets["ops_per_s"]
    yield "CPU per get, µs", gets["server_cpu_us_per_op"]
    yield "memory, MiB", peak_mib(cluster)
    yield "written per member while loading, MiB", (written_mib(cluster.folder) - before) / len(IDS)
    used = sum(file.stat().st_blocks for file in cluster.folder.rglob("*")) * 512 / MIB
    yield "disk used per member, MiB", used / len(IDS)
    follower = cluster.leader() % len(IDS) + 1
    cluster.members[follower].kill()
    cluster.members[follower].wait()
    cluster.start(follower)
    yield "restart after a kill, s", seconds_until(lambda: cluster.call(follower, "kv/range", {"key": "aw=="}, 0.3))
    yield "puts per second", bench("put")["ops_per_s"]


CASES: dict[str, Callable[[Cluster, argparse.Namespace], Figures]] = {
    "idle": idle,
    "go-fleet": lambda cluster, options: fleet(cluster, options.go_fleet, options.programs),
    "rust-fleet": lambda cluster, options: fleet(cluster, options.rust_fleet, options.programs),
    "gigabyte": gigabyte,
}


def measure(case: str, is_etcd: bool, options: argparse.Namespace) -> dict[str, float]:
    if is_etcd and (case == "rust-fleet" or options.without_etcd):
        return {}
    program, flags = (options.etcd, [f"--quota-backend-bytes={8 << 30}"]) if is_etcd else (options.quorate, [])
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        cluster = Cluster(Path(program), is_etcd, Path(folder), False, flags)
        with cluster.running():
            cluster.leader()
            return dict(CASES[case](cluster, options))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for path in "--quorate", "--etcd", "--go-fleet", "--rust-fleet", "--dir":
        parser.add_argument(path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--programs", type=int, default=5000, help="the size of a fleet")
    parser.add_argument("--keys", type=int, default=250_000, help="the number of values of 4 KiB")
    parser.add_argument("--without-etcd", action="store_true")
    options = parser.parse_args()
    print("| case | figure | etcd | Quorate | ratio |\n|---|---|---|---|---|")
    for case in options.cases:
        etcd = measure(case, True, options)
        for name, ours in measure(case, False, options).items():
            theirs = f"{etcd[name]:,.1f}" if name in etcd else ""
            ratio = f"{ours / etcd[name]:.2f}" if etcd.get(name) else ""
            print(f"| {case} | {name} | {theirs} | {ours:,.1f} | {ratio} |", flush=True)


if __name__ == "__main__":
    main()
