"""The programs that put a load on a running cluster. Their figures have the names that `quorate bench` gives them."""

import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import rig
from driver import Figures
from meters import SETTLE_SECONDS, cpu_seconds, wake_ups


class Load(NamedTuple):
    workload: str
    clients: int = 1
    # Calls per second. Without a rate, each client starts a call when its last one has completed.
    rate: int | None = None

    def __str__(self) -> str:
        if self.workload == "idle":
            return "idle"
        pace = f", {self.rate} per second" if self.rate else ""
        return f"{self.workload}, {self.clients:,} {'client' if self.clients == 1 else 'clients'}{pace}"


class Settings(NamedTuple):
    """What all loads of a comparison share. Times are in seconds."""

    duration: float = 3
    warmup: float = 1
    keys: int = 1000
    value_size: int = 256
    connections: int = 8


Client = Callable[[rig.Cluster, Load, Settings], Figures]


def quorate_bench(*target: str) -> Client:
    """Calls the leader, whose address follows `target`.

    QUORATE_BIN also calls the packaged build, which is optimized for this load, as a user's program is not.
    """

    def client(cluster: rig.Cluster, load: Load, settings: Settings) -> Figures:
        words = ["get", "--consistency", "eventual"] if load.workload == "local-get" else [load.workload]
        words += [*target, cluster.endpoint(cluster.leader()), "--route", "leader", "-o", "json"]
        return run([os.environ["QUORATE_BIN"], "bench", *words], cluster, load, settings)

    return client


def go_client(name: str, knows_all_members: bool = False) -> Client:
    """Runs the program in scripts/bench/load. By default, the client knows only the leader."""

    def client(cluster: rig.Cluster, load: Load, settings: Settings) -> Figures:
        endpoints = cluster.endpoints if knows_all_members else [cluster.endpoint(cluster.leader())]
        words = ["--client", name, "--endpoints", ",".join(endpoints), "--workload", load.workload]
        return run([f"{os.environ['WORK']}/load", *words], cluster, load, settings)

    return client


def run(program: Sequence[str], cluster: rig.Cluster, load: Load, settings: Settings) -> Figures:
    """Adds the options that both programs share, and returns the numbers in the report."""
    command = [*program, f"--clients={load.clients}", f"--connections={settings.connections}"]
    command += [f"--keys={settings.keys}", f"--value-size={settings.value_size}"]
    command += [f"--warmup={settings.warmup:g}s", f"--duration={settings.duration:g}s"]
    command += [f"--server-pids={','.join(map(str, cluster.pids()))}", *([f"--rate={load.rate}"] if load.rate else [])]

    done = subprocess.run(command, env=rig.default_environment(), capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: {' '.join(command)} has failed: {done.stdout}{done.stderr}")

    # A load that only writes the keys prints no report.
    if not done.stdout:
        return {}

    report = json.loads(done.stdout)
    return {name: value for name, value in report.items() if type(value) in (int, float)} | {
        "total_cpu_us_per_op": report["server_cpu_us_per_op"] + report["client_cpu_us_per_op"],
        "memory_mib": max(cluster.memory_mib()),
        "errors": sum(report.get("errors", {}).values()),
    }


def floor_client(cluster: rig.Cluster, _load: Load, settings: Settings) -> Figures:
    before = cpu_seconds(cluster.pids())
    puts = int(subprocess.check_output([cluster.program, "client", cluster.endpoints[-1], str(settings.duration)]))

    # The members have ended by now, but their clocks remain until they are awaited.
    cpu = cpu_seconds(cluster.pids()) - before
    return {"ops_per_s": puts / settings.duration, "server_cpu_us_per_op": 1e6 * cpu / puts}


def idle(cluster: rig.Cluster, _load: Load, settings: Settings) -> Figures:
    """Measures a cluster that has no clients. All figures but `cpu_percent` are means of the members."""
    time.sleep(SETTLE_SECONDS)
    pids, seconds = cluster.pids(), settings.duration
    cpu, woken = cpu_seconds(pids), sum(map(wake_ups, pids))

    time.sleep(seconds)
    cpu_percent = 100 * (cpu_seconds(pids) - cpu) / seconds
    return {
        "cpu_percent": cpu_percent,
        "member_cpu_percent": cpu_percent / len(pids),
        "wake_ups_per_s": (sum(map(wake_ups, pids)) - woken) / seconds / len(pids),
        "threads": statistics.mean(len(list(Path(f"/proc/{pid}/task").iterdir())) for pid in pids),
        "member_mib": statistics.mean(cluster.memory_mib()),
        "member_anonymous_mib": statistics.mean(cluster.memory_mib("RssAnon")),
        "binary_mib": Path(f"/proc/{pids[0]}/exe").stat().st_size / 2**20,
    }
