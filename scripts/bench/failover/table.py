"""Gives one member of three a lasting fault, and prints how Quorate and etcd serve: `make failover`.

Each cell has three figures: the longest time without an acknowledged put, the median latency of puts from 5 s
after the fault on (and before the fault), and whether a holder with a time to live of 10 s has lost its lease.
Both stores get the same calls through etcd's JSON gateway, at the two other members. The last column is Quorate
with its Rust client, which knows all three members.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import cycle, pairwise
from pathlib import Path

from faults import FaultyCluster
from rig import Cluster, default_environment

FAULTS = {
    "killed": "is killed",
    "paused": "is paused",
    "disk-hangs": "its disk hangs",
    "disk-slow": "each sync takes 300 ms",
    "starved": "gets 3 % of a processor",
    "cut-off": "is cut off",
    "deaf": "can send but not receive",
    "one-peer": "reaches only one member",
}
NETWORK_FAULTS = ("cut-off", "deaf", "one-peer")
VICTIMS = {"leader": "the leader", "follower": "a follower", "local": "a follower, with local reads"}

# In seconds.
HEALTHY, SETTLING, FAULTY, TTL, PUT_INTERVAL = 1.5, 5, 11, 10, 0.02


@dataclass
class Outcome:
    pause_s: float
    healthy_ms: float | None
    later_ms: float | None
    is_lease_kept: bool
    # The number of puts that the Rust client gave up, by error.
    errors: dict[str, int] = field(default_factory=dict)

    def __str__(self) -> str:
        later, healthy = ("none" if ms is None else f"{ms:.1f}" for ms in (self.later_ms, self.healthy_ms))
        lease = "kept" if self.is_lease_kept else "**lost**"
        return f"{self.pause_s:.2f} s · {later} ms ({healthy}) · {lease}"


def hold_lease(cluster: Cluster, members: list[int], until: float) -> bool:
    """Renews a lease every third of its time to live. Returns whether its holder could trust it throughout."""
    renewed, targets = time.monotonic(), cycle(members)
    cluster.call(members[0], "lease/grant", {"ID": 7, "TTL": TTL})
    while (sent := time.monotonic()) < until:
        if sent > renewed + TTL:
            return False
        answer = cluster.call(next(targets), "lease/keepalive", {"ID": 7}) if sent > renewed + TTL / 3 else None
        if answer and int(answer.get("result", {}).get("TTL", 0)) > 0:
            renewed = sent
        time.sleep(0.05)
    return True


def through_gateway(cluster: FaultyCluster, fault: str, victim: int, others: list[int]) -> Outcome:
    """Starts a put at a fixed rate, whether or not the earlier ones are answered."""
    acknowledged: list[tuple[float, float]] = []

    def put(member: int) -> None:
        sent = time.monotonic()
        if cluster.call(member, "kv/put", {"key": "aw==", "value": "dg=="}):
            acknowledged.append((sent, time.monotonic()))

    def put_until(until: float) -> None:
        for member in cycle(others):
            if time.monotonic() >= until:
                return
            pool.submit(put, member)
            time.sleep(PUT_INTERVAL)

    def median_ms(since: float, until: float) -> float | None:
        times = [1000 * (done - sent) for sent, done in acknowledged if since <= sent and done < until]
        return statistics.median(times) if times else None

    struck = time.monotonic() + HEALTHY
    ended = struck + FAULTY
    with ThreadPoolExecutor(128) as pool:
        holder = pool.submit(hold_lease, cluster, others, ended)
        put_until(struck)
        cluster.inject(fault, victim, others)
        put_until(ended)
    moments = sorted([struck, ended, *(done for _, done in acknowledged if struck < done < ended)])
    pause = max(later - earlier for earlier, later in pairwise(moments))
    return Outcome(pause, median_ms(0, struck), median_ms(struck + SETTLING, ended + 2), holder.result())


def with_rust_client(cluster: FaultyCluster, fault: str, victim: int, others: list[int]) -> Outcome:
    """Here the pause is the longest time that one put took, with its retries."""

    def start(*words: str) -> subprocess.Popen[bytes]:
        endpoints = ",".join(cluster.endpoints)
        command = [str(cluster.program), "--endpoints", endpoints, "-o", "json", *words]
        cluster.helpers.append(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        return cluster.helpers[-1]

    def bench(warmup: float, duration: float) -> subprocess.Popen[bytes]:
        load = ["--retry", "--clients", "1", "--connections", "1", "--keys", "1", "--rate", "25"]
        return start("bench", "put", *load, "--warmup", f"{warmup}s", "--duration", f"{duration}s")

    holder = start("lock", "job")
    runs = [bench(0.3, HEALTHY - 0.6), bench(0.3, HEALTHY + FAULTY), bench(HEALTHY + SETTLING, FAULTY - SETTLING)]
    time.sleep(HEALTHY)
    cluster.inject(fault, victim, others)
    healthy, whole, later = (json.loads(run.communicate()[0] or "{}") for run in runs)
    errors = whole.get("errors", {})
    pause = FAULTY if errors else whole.get("max_ms", 1000 * FAULTY) / 1000
    return Outcome(pause, healthy.get("p50_ms"), later.get("p50_ms"), holder.poll() is None, errors)


def trial(program: Path, side: str, victim_kind: str, fault: str, work: Path, env: dict[str, str]) -> Outcome:
    """Measures one fault on a new cluster."""
    folder = Path(tempfile.mkdtemp(prefix="failover-", dir=work)).resolve()
    flags = ["--local-reads"] if victim_kind == "local" else []
    cluster = FaultyCluster(program, folder, side == "etcd", flags=flags, env=env)
    if fault in NETWORK_FAULTS:
        cluster.add_proxies()
    with cluster:
        leader = cluster.leader()
        victim = leader if victim_kind == "leader" else leader % len(cluster.ids) + 1
        # A follower that reaches only one member loses the first of these, which is the leader.
        others = sorted((member for member in cluster.ids if member != victim), key=lambda member: member != leader)
        return (with_rust_client if side == "rust" else through_gateway)(cluster, fault, victim, others)


def cell(program: Path, side: str, victim_kind: str, fault: str, work: Path) -> str:
    if side == "etcd" and (victim_kind == "local" or fault.startswith("disk") and not shutil.which("strace")):
        return "" if victim_kind == "local" else "needs strace"
    return str(trial(program, side, victim_kind, fault, work, default_environment()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, help="the program")
    parser.add_argument("--etcd", type=Path, required=True, help="the program")
    parser.add_argument("--dir", type=Path, default="target", help="the directory for the data of the members")
    parser.add_argument("--members", nargs="+", choices=VICTIMS, default=list(VICTIMS))
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    options = parser.parse_args()
    sides = {"etcd": options.etcd, "gateway": options.quorate, "rust": options.quorate}
    print("| member | fault | etcd | Quorate | Quorate, Rust client |\n|---|---|---|---|---|")
    for victim in options.members:
        for fault in options.faults:
            cells = [cell(program, side, victim, fault, options.dir) for side, program in sides.items()]
            print("| " + " | ".join([VICTIMS[victim], FAULTS[fault], *cells]) + " |", flush=True)


if __name__ == "__main__":
    main()
