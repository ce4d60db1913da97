"""Measures a member's CPU time for the reads of a work queue, in a small prefix and in a large one.

Each round reads both prefixes, and then deletes their first keys. Every read therefore has a new revision, and deleted keys
before its start.
"""

import argparse
import base64
import contextlib
import http.client
import json
import statistics
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

import rig
from meters import cpu_seconds
from tables import print_table, rounded

SIZES = (1_000, 100_000)
TXN_PUTS = 1_000

# A route, and a body unless the request is a GET.
Request = tuple[str, dict[str, Any] | None]


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def job(size: int, number: int) -> str:
    return encoded(f"jobs{size}/{number:08}")


def reads(size: int) -> dict[str, Request]:
    prefix = {"key": encoded(f"jobs{size}/"), "range_end": encoded(f"jobs{size}0")}
    return {
        "first key, HTTP API": (f"/v1/list/jobs{size}/?limit=1", None),
        "first key, etcd's API": ("/v3/kv/range", prefix | {"limit": 1}),
        "last key, etcd's API": ("/v3/kv/range", prefix | {"limit": 1, "sort_order": "DESCEND"}),
        "count, etcd's API": ("/v3/kv/range", prefix | {"count_only": True}),
    }


def send(connection: http.client.HTTPConnection, request: Request) -> None:
    route, body = request
    connection.request("POST" if body else "GET", route, json.dumps(body) if body else None)
    response = connection.getresponse()
    text = response.read().decode()
    if response.status != 200:
        sys.exit(f"error: {route} has failed: {text}")


def fill(connection: http.client.HTTPConnection, size: int) -> None:
    for first in range(0, size, TXN_PUTS):
        puts = [{"request_put": {"key": job(size, first + number), "value": encoded("job")}} for number in range(TXN_PUTS)]
        send(connection, ("/v3/kv/txn", {"success": puts}))


def measure(connection: http.client.HTTPConnection, pids: list[int], rounds: int) -> dict[str, list[float]]:
    """Returns the median CPU time of each read in each prefix, in microseconds."""
    times: dict[tuple[str, int], list[float]] = defaultdict(list)
    for number in range(rounds):
        for size in SIZES:
            for name, request in reads(size).items():
                before = cpu_seconds(pids)
                send(connection, request)
                times[name, size].append((cpu_seconds(pids) - before) * 1e6)

            send(connection, ("/v3/kv/deleterange", {"key": job(size, number)}))
    return {name: [statistics.median(times[name, size]) for size in SIZES] for name, _ in times}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True)
    parser.add_argument("--dir", type=Path, required=True)
    parser.add_argument("--rounds", type=int, default=200, help="the number of jobs to take from each queue")
    args = parser.parse_args()

    flags = [f"--txn-ops-max={TXN_PUTS}"]
    with (
        rig.Cluster(args.quorate, args.dir / "queue", addresses=rig.local_addresses(1), flags=flags) as cluster,
        contextlib.closing(http.client.HTTPConnection(cluster.endpoint(1), timeout=60)) as connection,
    ):
        for size in SIZES:
            fill(connection, size)
        medians = measure(connection, cluster.pids(), args.rounds)

    rows = [[name, rounded(small), rounded(large), rounded(large / small)] for name, (small, large) in medians.items()]
    print_table(["read", *(f"CPU µs with {size:,} keys" for size in SIZES), "ratio"], rows)


if __name__ == "__main__":
    main()
