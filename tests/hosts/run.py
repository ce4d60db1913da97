"""Runs members and clients on separate hosts, under faults: `make hosts`.

Each result has the longest pause between acknowledged puts, the time from the end of the fault until all members
serve, and what went wrong for the onlookers. A case fails only because of what went wrong, never because of its times.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "scripts"))

from cases import CASES
from cluster import Cluster
from network import Network
from onlookers import Onlookers
from rig import within

NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
LOCK_LOST = "lock lost"


def play(name, quorate, etcd):
    """Runs one case in the current directory. Returns its figures and its problems."""
    case, network = CASES[name], Network(Path.cwd(), CASES[name].ipv6)
    cluster = Cluster(network, quorate, etcd, case.size, case.tls)
    cluster.power_on_all()
    cluster.make_first_lead()
    if case.balancer is not None:
        cluster.start_balancer(case.balancer)
    if case.endpoint:
        cluster.endpoints = [cluster.endpoint(case.endpoint)]
    onlookers = Onlookers(cluster)
    remark = case.run(cluster)
    checks = {"watch stalled": not case.stays_up or onlookers.watch_is_complete()}
    network.heal()
    healed = time.monotonic()
    checks["a member stays out"] = within(30, cluster.all_serve)
    rejoined = time.monotonic() - healed
    count = len(onlookers.acknowledged)
    checks["no writes"] = within(30, lambda: len(onlookers.acknowledged) > count + 25)
    figures = f"pause {onlookers.longest_pause():.1f} s, all serve after {rejoined:.1f} s"
    checks["watch incomplete"] = onlookers.watch_is_complete()
    checks[LOCK_LOST] = onlookers.lock_is_kept()
    checks["waiter stranded"] = onlookers.waiter_takes_over()
    return remark or figures, [problem for problem, has_passed in checks.items() if not has_passed]


def play_apart(name, quorate, etcd):
    """Runs one case in namespaces of its own. Returns its result as text, and whether it has passed."""
    if etcd and not CASES[name].suits_etcd:
        return "", True
    with tempfile.TemporaryDirectory(prefix="quorate-hosts-") as folder:
        command = [*NAMESPACES, sys.executable, "-B", Path(__file__).resolve(), "--inside", name, quorate, etcd]
        env = {key: os.environ[key] for key in ("PATH", "MINUTES") if key in os.environ}
        done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
        figures, problems = json.loads(done.stdout) if done.stdout else ("failed", done.stderr.splitlines()[-1:])
        allowed = set() if CASES[name].keeps_lock else {LOCK_LOST}
        has_passed = bool(etcd) or bool(done.stdout) and set(problems) <= allowed
        if not has_passed:
            logs = subprocess.run("tail -n 8 *.log", shell=True, cwd=folder, capture_output=True, text=True, check=False)
            print(f"FAILED {name}\n{done.stderr}{logs.stdout}", file=sys.stderr)
    return ", ".join([figures, *problems]), has_passed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=os.path.abspath, required=True, help="the program")
    parser.add_argument("--etcd", type=os.path.abspath, help="also run the cases with this etcd")
    parser.add_argument("--tier", choices=["ci", "long"], help="run the cases of this tier, unless some are named")
    parser.add_argument("--jobs", type=int, default=4, help="how many cases run at once")
    parser.add_argument("cases", nargs="*", help=", ".join(CASES).replace("%", "%%"))
    options = parser.parse_args()
    names = options.cases or [name for name, case in CASES.items() if options.tier in (None, case.tier)]
    if unknown := set(names) - set(CASES):
        parser.error(f"unknown cases: {', '.join(unknown)}")
    stores = {"Quorate": ""} | ({"etcd": options.etcd} if options.etcd else {})
    print(f"| case | {' | '.join(stores)} |\n|---|{'---|' * len(stores)}")
    pool, failed = ThreadPoolExecutor(options.jobs), 0
    try:
        rows = [[pool.submit(play_apart, name, options.quorate, etcd) for etcd in stores.values()] for name in names]
        for name, cells in zip(names, rows, strict=True):
            print(f"| {name} | {' | '.join(cell.result()[0] for cell in cells)} |", flush=True)
            failed += not cells[0].result()[1]
    finally:
        pool.shutdown(cancel_futures=True)
    print(f"\nCases on separate hosts: {len(names) - failed} passed; {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--inside"]:
        print(json.dumps(play(*sys.argv[2:])), flush=True)
    else:
        main()
