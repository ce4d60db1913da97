"""Counts the work of a put, of a get and of an idle second, on the leader and on a follower.

Counts vary far less than times. The members are embedded in the program `host`. Requests come at a fixed rate, so each has
a commit or a round of its own, and includes a share of the idle work.
"""

import argparse
import contextlib
import json
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import rig
from meters import SETTLE_SECONDS, Hosts, wake_ups
from tables import print_table, rounded

BASELINE = Path("docs/bench-counts.json")
# How far a count may exceed its baseline.
TOLERANCE = 1.2
SECONDS = 3
RATE = 100

# Runs a load, and returns the number of its operations or seconds.
Load = Callable[[], float]
Counts = dict[str, float]


def send_requests(quorate: Path, cluster: Hosts, workload: str) -> float:
    """Calls etcd's API at the leader from one client, and returns the number of operations."""
    command = [str(quorate), "bench", workload, "--etcd", cluster.endpoint(cluster.leader()), "-o", "json"]
    command += ["--clients", "1", "--keys", "100", "--rate", str(RATE), "--warmup", "0s", "--duration", f"{SECONDS}s"]
    command += ["--loaded"] * (workload == "get")

    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: quorate bench {workload} has failed: {done.stdout}{done.stderr}")
    return float(json.loads(done.stdout)["ops"])


def own_work(cluster: Hosts, members: dict[str, int], load: Load) -> dict[str, Counts]:
    def read(member: int) -> list[int]:
        return [wake_ups(cluster.members[member].pid), *cluster.own_counts(member)]

    before = {role: read(member) for role, member in members.items()}
    units, names = load(), ("thread wake-ups", "task polls", "allocations")
    return {
        role: {name: (new - old) / units for name, old, new in zip(names, before[role], read(member), strict=True)}
        for role, member in members.items()
    }


def system_calls(cluster: Hosts, members: dict[str, int], load: Load) -> dict[str, Counts]:
    with contextlib.ExitStack() as tracers:
        for role, member in members.items():
            command = ["strace", "-fc", "-U", "name,calls", "-o", f"{cluster.folder}/{role}"]
            command += ["-p", str(cluster.members[member].pid)]
            tracer = tracers.enter_context(subprocess.Popen(command, stderr=subprocess.PIPE, text=True))
            tracers.callback(tracer.send_signal, signal.SIGINT)
            assert tracer.stderr
            if "attached" not in (line := tracer.stderr.readline()):
                sys.exit(f"error: {line}")
        units = load()
    found = {}
    for role in members:
        rows = map(str.split, (cluster.folder / role).read_text().splitlines())
        calls = {name: int(count) / units for name, count in rows if count.isdigit()}
        found[role] = {"messages sent": calls.get("sendto", 0) + calls.get("writev", 0), "system calls": calls["total"]}
    return found


def instructions(cluster: Hosts, members: dict[str, int], load: Load) -> dict[str, Counts]:
    """The members must run under Valgrind. They may then fall behind the rate. The kernel's instructions do not count."""

    def control(*words: str) -> None:
        subprocess.run(["callgrind_control", *words, *map(str, cluster.pids())], check=True, capture_output=True)

    control("--zero")
    units = load()
    control("--dump")
    found = {}
    for role, member in members.items():
        dumps = cluster.folder.glob(f"callgrind.{cluster.members[member].pid}.*")
        total = max(dumps, key=lambda dump: dump.stat().st_mtime).read_text().split("\ntotals:")[1].split()[0]
        found[role] = {"instructions, thousands": int(total) / units / 1000}
    return found


def measure(
    options: argparse.Namespace, cluster: Hosts, *meters: Callable[[Hosts, dict[str, int], Load], dict[str, Counts]]
) -> dict[str, Counts]:
    def idle() -> float:
        time.sleep(SECONDS)
        return SECONDS

    def requests(workload: str) -> Load:
        return lambda: send_requests(options.quorate, cluster, workload)

    found: dict[str, Counts] = {}
    with cluster:
        time.sleep(SETTLE_SECONDS)
        for name, load in {"idle second": idle, "put": requests("put"), "get": requests("get")}.items():
            for meter in meters:
                leader = cluster.leader()
                for role, counts in meter(cluster, {"leader": leader, "follower": leader % 3 + 1}, load).items():
                    found.setdefault(f"{name}, {role}", {}).update(counts)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "--quorate", "--yardsticks", "--dir":
        parser.add_argument(name, type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--instructions", action="store_true", help="also count instructions; needs Valgrind")
    parser.add_argument("--check", action="store_true", help=f"fail above {TOLERANCE} times a count in {BASELINE}")
    parser.add_argument("--record", action="store_true", help="write that file")
    options = parser.parse_args()
    for tool in "strace", *["valgrind"] * options.instructions:
        if not shutil.which(tool):
            sys.exit(f"error: {tool} is missing: install it")
    host, folder, env = options.yardsticks / "host", options.dir / "hosts", rig.default_environment()
    found = measure(options, Hosts(host, folder, env=env), system_calls, own_work)
    if options.instructions:
        # With prctl, rustix would find the kernel's vDSO, which Valgrind has unmapped.
        valgrind = ["strace", "-D", "-o", "/dev/null", "-e", "trace=prctl", "-e", "inject=prctl:error=EINVAL"]
        valgrind += ["valgrind", "--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={folder}/callgrind.%p"]
        for column, counts in measure(options, Hosts(host, folder, env=env, wrapper=valgrind), instructions).items():
            found[column].update(counts)
    names = next(iter(found.values()))
    print_table(["", *found], ([name, *(rounded(counts[name]) for counts in found.values())] for name in names))
    if options.record:
        recorded = {column: {name: round(it, 2) for name, it in counts.items()} for column, counts in found.items()}
        BASELINE.write_text(json.dumps(recorded, indent=1) + "\n")
    if options.check:
        known = json.loads(BASELINE.read_text())
        worse = [
            f"{column}: {rounded(count)} {name} instead of {rounded(known[column][name])}"
            for column, counts in found.items()
            for name, count in counts.items()
            if count > known[column].get(name, count) * TOLERANCE
        ]
        if worse:
            sys.exit("error: these counts have grown:\n" + "\n".join(worse))


if __name__ == "__main__":
    main()
