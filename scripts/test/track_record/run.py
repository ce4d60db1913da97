"""Runs `quorate torture` on programs with known bugs, and on correct ones. Prints how often each finding occurs.

It fails if a planted bug is never found, or if a correct program is blamed.
"""

import argparse
import functools
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from cases import ALL, PLANTED, Case
from rig import Cluster, local_addresses

OUT = Path("target/track-record").absolute()
BUGGY_ETCD = OUT / "buggy_etcd"
# The release of etcd in which bugs are planted, except in short runs.
HOST_RELEASE = "3.7.5"
# A busy machine can keep a fault from meeting a request, so a short run that misses its bug gets further seeds.
SHORT_ATTEMPTS = 3


@dataclass
class Result:
    verdict: str
    reasons: list[str]

    def anomalies(self) -> set[str]:
        """Returns the names of the violations. A violation without a name is `other`."""
        if self.verdict != "violated":
            return set()
        matches = (re.match(r"([a-zA-Z0-9-]+): ", reason) for reason in self.reasons)
        return {found[1] for found in matches if found} or {"other"}

    def is_right(self, case: Case) -> bool:
        if case.finding:
            return self.verdict == "violated" and any(re.search(case.finding, reason) for reason in self.reasons)
        return self.verdict == "ok"


def skip(case: Case, need: str) -> None:
    """Records a skip for scripts/skips.sh."""
    line = f"the track record of {case.name}: needs {need}"
    if log := os.environ.get("SKIP_LOG"):
        with open(log, "a") as file:
            print(line, file=file)
    else:
        print(f"skipped {line}", file=sys.stderr)


@functools.cache
def build_etcd(release: str) -> str:
    """Returns the path of a release of etcd, which is built as for the benchmarks unless ETCD_BIN is that release."""
    given = shutil.which(os.environ.get("ETCD_BIN", "etcd"))
    if given and f"etcd Version: {release}\n" in subprocess.check_output([given, "--version"], text=True):
        return os.path.abspath(given)

    script = ". scripts/lib.sh; . scripts/bench/lib/programs.sh; ETCD_RELEASE=$1 ETCD_BIN=; need_etcd; echo $ETCD_BIN"
    path = subprocess.check_output(["bash", "-ec", script, "bash", release], text=True)
    return os.path.abspath(path.strip())


class Runner:
    def __init__(self, quorate: str, is_short: bool, clients_on_etcd: bool) -> None:
        self.quorate, self.is_short, self.clients_on_etcd = os.path.abspath(quorate), is_short, clients_on_etcd
        # The etcd of each case that has one.
        self.etcds: dict[Case, str] = {}

    def prepare(self, case: Case) -> bool:
        """Builds what a case needs. Returns false if this machine cannot run it."""
        has_client = case.kind == "client" or "--client" in case.options
        if case.kind != "store" and not case.release and not (has_client and self.clients_on_etcd):
            return True
        if not shutil.which("go"):
            skip(case, "go")
            return False
        if case.name == "no-fsync" and os.geteuid() != 0:
            skip(case, "root")
            return False

        if case.kind == "store":
            build = ["go", "build", "-trimpath", "-buildvcs=false", "-o", str(BUGGY_ETCD)]
            subprocess.run(build, cwd="examples/torture/buggy_etcd", check=True)
        if self.is_short:
            etcd = shutil.which(os.environ.get("ETCD_BIN", "etcd"))
        else:
            etcd = build_etcd(case.release or HOST_RELEASE)
        if not etcd:
            skip(case, "etcd")
            return False
        self.etcds[case] = etcd
        return True

    def options(self, case: Case, stack: ExitStack) -> list[str]:
        options = shlex.split(case.options)
        if self.is_short:
            options += shlex.split(f"--rate 200 {case.short}")
        # The etcd on the PATH may lose events by itself, which would pass for the planted bug.
        if self.is_short and "watch" in case.finding:
            options += ["--store", "etcd", "--endpoints", self.start_buggy_proxy(case, stack)]
        elif case in self.etcds:
            options += ["--store", "etcd", "--program", str(BUGGY_ETCD) if case.kind == "store" else self.etcds[case]]
        if case.kind == "client":
            client = [sys.executable, "-B", "examples/torture/buggy_client.py", case.name]
            if case.name == "other-store":
                client += self.start_member(stack).endpoints
            options += ["--client", shlex.join(client)]
        return options

    def start_member(self, stack: ExitStack) -> Cluster:
        return stack.enter_context(Cluster(self.quorate, Path(tempfile.mkdtemp()), addresses=local_addresses(1)))

    def start_buggy_proxy(self, case: Case, stack: ExitStack) -> str:
        """Plants a store's bug in front of one member of Quorate. Returns the address."""
        member, address = self.start_member(stack), local_addresses(1)[1].client
        command = [str(BUGGY_ETCD), "proxy", address, member.endpoint(1)]
        # The proxy prints a line once it listens, and exits when its input is closed.
        proxy = subprocess.Popen(command, env={"BUG": case.name}, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        output = stack.enter_context(proxy).stdout
        if not output or not output.readline():
            sys.exit(f"error: the proxy for {case.name} did not start")
        return address

    def run(self, case: Case, seed: int) -> Result:
        """Runs torture once, and keeps its output."""
        out = OUT / f"{case.name}-{seed}"
        shutil.rmtree(out, ignore_errors=True)
        with ExitStack() as stack:
            command = [self.quorate, "torture", "-o", "json", "--seed", str(seed), "--out", str(out)]
            command += self.options(case, stack)
            env = os.environ | {"BUG": case.name, "REAL_ETCD": self.etcds.get(case, "")}
            done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)

        if (out / "summary.json").exists():
            summary = json.loads((out / "summary.json").read_text())
            result = Result(summary["verdict"], summary.get("reasons", []))
        else:
            result = Result("error", done.stderr.splitlines()[-1:] + done.stdout.splitlines())

        report = f"{case.name}, seed {seed}: {' '.join([result.verdict, *sorted(result.anomalies())])}"
        if not result.is_right(case):
            report += f"; see {out}" + "".join(f"\n    {reason[:300]}" for reason in result.reasons)
        print(report, file=sys.stderr, flush=True)
        return result

    def run_seeds(self, case: Case, seeds: range) -> list[Result]:
        results = []
        for seed in seeds:
            results.append(self.run(case, seed))
            if self.is_short and results[-1].is_right(case):
                break
        return results


def row(case: Case, results: list[Result]) -> str:
    right = sum(result.is_right(case) for result in results)
    findings = Counter(anomaly for result in results for anomaly in result.anomalies())
    findings.update(result.verdict for result in results if result.verdict not in ("ok", "violated"))
    listed = ", ".join(f"{name} {count}" for name, count in findings.most_common())
    return f"{case.name:26}{'found' if case.finding else 'passed':7}{right:2} of {len(results):<4}{listed}"


def has_failed(case: Case, results: list[Result], is_on_etcd: bool) -> bool:
    if case.kind == "correct":
        # etcd does end leases early. The verdict then blames the store, and not the client.
        judged = [result for result in results if not (is_on_etcd and "lease-early" in result.anomalies())]
        return any(result.verdict == "violated" for result in judged)
    return case.kind != "release" and not any(result.is_right(case) for result in results)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    names = ", ".join(case.name for case in ALL)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all of {names}")
    parser.add_argument("--quorate", required=True, metavar="PROGRAM")
    parser.add_argument("--runs", type=int, help="runs of each case; default: as in cases.py")
    parser.add_argument("--first-seed", type=int, default=1, metavar="N")
    parser.add_argument("--jobs", type=int, metavar="N", help="cases at a time; default: 1, or 2 with --tier")
    parser.add_argument(
        "--tier",
        choices=["ci", "long"],
        help="find each planted bug of this tier, or each named one, in a short run with the etcd on the PATH",
    )
    parser.add_argument("--clients-on-etcd", action="store_true", help="test the clients on etcd instead of Quorate")
    args = parser.parse_args()

    is_short = args.tier is not None
    known = {case.name: case for case in (PLANTED if is_short else ALL)}
    if unknown := [name for name in args.cases if name not in known]:
        parser.error(f"unknown case {unknown[0]}: choose from {', '.join(known)}")
    OUT.mkdir(parents=True, exist_ok=True)
    runner = Runner(args.quorate, is_short, args.clients_on_etcd)
    chosen = args.cases or [name for name, case in known.items() if args.tier in (None, case.tier)]
    cases = [known[name] for name in chosen if runner.prepare(known[name])]

    def run_case(case: Case) -> list[Result]:
        usual = SHORT_ATTEMPTS if is_short else case.runs
        return runner.run_seeds(case, range(args.first_seed, args.first_seed + (args.runs or usual)))

    with ThreadPoolExecutor(args.jobs or (2 if is_short else 1)) as pool:
        results = dict(zip(cases, pool.map(run_case, cases), strict=True))
    for case in cases:
        print(row(case, results[case]))
    if failed := [case.name for case in cases if has_failed(case, results[case], case in runner.etcds)]:
        sys.exit(f"error: torture misjudged {', '.join(failed)}")


main()
