"""Runs three members at full load, and fails if that causes an election.

Each minute, it prints the rate, the memory and the disk space, and compacts the history that is older than a minute.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import rig

COLUMNS = ["minute", "puts/s", "p99 ms", "µs/put", "MiB per member", "disk MB per member", "term", "errors"]


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def run(cluster: rig.Cluster, *words: str, check: bool = True) -> str:
    """Runs a command of `quorate` on the cluster, and returns its output, which is JSON."""
    command = [str(cluster.program), *words, "--endpoints", ",".join(cluster.endpoints), "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if check and done.returncode:
        sys.exit(f"error: quorate {words[0]} has failed: {done.stdout}{done.stderr}")
    return done.stdout


def leader_status(cluster: rig.Cluster) -> dict[str, Any]:
    for member in json.loads(run(cluster, "status", check=False) or "[]"):
        if member.get("role") == "leader":
            return dict(member)
    sys.exit("error: the cluster has no leader")


def soak(cluster: rig.Cluster, minutes: int) -> None:
    load = ["bench", "put", "--plain", "--clients=256", "--duration=58s", "--warmup=1s"]
    load += [f"--server-pids={','.join(map(str, cluster.pids()))}"]
    first = status = leader_status(cluster)

    print_row(*COLUMNS)
    print_row(*["---"] * len(COLUMNS))
    for minute in range(1, minutes + 1):
        old_revision = status["revision"]
        report = json.loads(run(cluster, *load))
        status = leader_status(cluster)
        if old_revision:
            run(cluster, "compact", str(old_revision))

        speed = round(report["ops_per_s"]), f"{report['p99_ms']:.1f}", round(report["server_cpu_us_per_op"])
        memory = "/".join(str(round(size / 2**20)) for size in report["server_rss_bytes"])
        print_row(minute, *speed, memory, round(cluster.disk_bytes() / 1e6), status["term"], report["errors"] or 0)

    if status["term"] != first["term"]:
        sys.exit(f"error: there were elections under load: the term rose from {first['term']} to {status['term']}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "--quorate", "--dir":
        parser.add_argument(name, type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--minutes", type=int, default=30, help="default: %(default)s")
    options = parser.parse_args()

    with rig.Cluster(options.quorate, options.dir / "soak") as cluster:
        soak(cluster, options.minutes)


if __name__ == "__main__":
    main()
