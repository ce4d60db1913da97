"""Checks that the heap of a small store stays small while it serves many ordinary requests.

Three members keep under 1 MB of live data and 30 s of history. Each call to the JSON gateway opens a new connection.
A round makes 25 puts of up to 2 kB on 500 keys, puts 5 new keys on new leases of 5 s, increments a counter 5 times by
compare-and-set, opens and closes 2 watches, and runs `quorate lock` on a new name. The heap is `RssAnon`.

The allocator returns freed pages at once, so that its reserves cannot hide a leak. To measure its default instead, set
MIMALLOC_PURGE_DELAY=1000.
"""

import argparse
import base64
import os
import random
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import rig

HEAP_MIB_MAX = 64
REQUESTS_PER_ROUND = 50
CLIENTS = 16
ROWS = 10


def encoded(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def make_round(cluster: rig.Cluster, number: int) -> None:
    def call(route: str, **body: object) -> dict[str, Any]:
        answer = cluster.call(random.choice(cluster.ids), route, body, timeout=10)
        return answer or sys.exit(f"error: {route} has failed in round {number}")

    for _ in range(25):
        call("kv/put", key=encoded(f"keys/{random.randrange(500)}"), value=encoded(os.urandom(random.randrange(2000))))
    for index in range(5):
        call("kv/put", key=encoded(f"leased/{number}/{index}"), lease=call("lease/grant", TTL=5)["ID"])
    for _ in range(5):
        key = encoded("counter")
        old = call("kv/range", key=key).get("kvs", [{}])[0]
        unchanged = {"key": key, "target": "MOD", "mod_revision": old.get("mod_revision", 0)}
        value = encoded(str(int(base64.b64decode(old.get("value", "")) or 0) + 1))
        call("kv/txn", compare=[unchanged], success=[{"request_put": {"key": key, "value": value}}])
    for _ in range(2):
        call("watch", create_request={"key": encoded("counter")})
    endpoint = random.choice(cluster.endpoints)
    lock = [str(cluster.program), f"--endpoints={endpoint}", "lock", f"locks/{number}", "--", "true"]
    subprocess.run(lock, check=True, stdin=subprocess.DEVNULL, env=rig.default_environment())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=Path, required=True, help="the binary")
    parser.add_argument("--dir", type=Path, required=True, help="where the members keep their data")
    parser.add_argument("--requests", type=int, default=1_000_000)
    args = parser.parse_args()
    rounds_per_row = max(args.requests // REQUESTS_PER_ROUND // ROWS, 1)
    print("| requests | seconds | heap of each member, MiB |\n|---|---|---|", flush=True)
    env = {"MIMALLOC_PURGE_DELAY": "0"} | os.environ
    cluster = rig.Cluster(args.quorate, args.dir / "heap", flags=["--history-kept=30s"], env=env)
    with cluster, ThreadPoolExecutor(CLIENTS) as clients:
        began, highest = time.monotonic(), 0.0
        for row in range(ROWS):
            rounds = range(row * rounds_per_row, (row + 1) * rounds_per_row)
            list(clients.map(lambda number: make_round(cluster, number), rounds))
            heaps = cluster.memory_mib("RssAnon")
            highest = max(highest, *heaps)
            cells = f"{rounds.stop * REQUESTS_PER_ROUND:,}", f"{time.monotonic() - began:.0f}"
            print("|", " | ".join(cells), "|", ", ".join(f"{heap:.0f}" for heap in heaps), "|", flush=True)
    if highest > HEAP_MIB_MAX:
        sys.exit(f"error: a heap has reached {highest:.0f} MiB, which is more than {HEAP_MIB_MAX} MiB")


if __name__ == "__main__":
    main()
