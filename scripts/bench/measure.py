#!/usr/bin/env python3
"""Measurements of a local cluster that need more than one run of `quorate bench`.

  soak [--minutes 30]
      Full load with periodic compaction: terms, memory, disk space.
  check [--record]
      CPU time per operation relative to a server that does nothing. Fails if a ratio exceeds 1.5
      times the one in docs/bench-baseline.json. --record writes that file.

Each command starts its own cluster of three members in target/measure, on free ports, and stops it
afterwards. Results go to standard output as a Markdown table, progress to standard error.
QUORATE_BIN selects the binary (default target/release/quorate). Needs only Python's standard
library.
"""
import argparse, json, os, subprocess, sys, tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
sys.path[:0] = [str(ROOT / "scripts")]
import rig

WORK = ROOT / "target/measure"
BIN = Path(os.environ.get("QUORATE_BIN", ROOT / "target/release/quorate"))
BASELINE = ROOT / "docs/bench-baseline.json"
TOLERANCE = 1.5


def log(text):
    print(text, file=sys.stderr, flush=True)


def row(*cells):
    print("| " + " | ".join(str(cell) for cell in cells) + " |", flush=True)


class Cluster(rig.Cluster):
    """A cluster of three members. It is deleted at the end of the `with` block."""

    def __init__(self):
        super().__init__(BIN, Path(tempfile.mkdtemp(dir=WORK)))
        self.client_options = ["--endpoints", ",".join(self.endpoints), "-o", "json"]

    def run(self, *words, check=True):
        command = [BIN, *self.client_options, *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True)
        if check and done.returncode:
            sys.exit(f"error: {' '.join(map(str, words))}: {done.stderr.strip()}")
        return json.loads(done.stdout or "null")

    def bench(self, *words):
        command = [BIN, "bench", *map(str, words), *self.client_options]
        command += ["--server-pids", ",".join(map(str, self.pids()))]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)

    def measured(self, *words):
        return result(self.bench(*words))

    def status(self):
        """Returns the id, the term and the revision of the leader."""
        for member in self.run("status", check=False) or []:
            if member.get("role") == "leader":
                return member["id"], member["term"], member["revision"]
        sys.exit("error: the cluster has no leader")


def result(process):
    out = process.communicate()[0]
    report = json.loads(out) if out else {"error": {"message": f"exit code {process.returncode}"}}
    return report if "error" not in report else sys.exit(f"error: `quorate bench` failed: {report['error']['message']}")


def memory_of(measured):
    return "/".join(str(round(size / 2**20)) for size in measured["server_rss_bytes"])


def soak(options):
    row("minute", "puts/s", "p99 ms", "µs/put", "MiB per member", "disk MB per member", "term", "errors")
    row(*["---"] * 8)
    with Cluster() as cluster:
        _, first_term, kept = cluster.status()
        for minute in range(1, options.minutes + 1):
            measured = cluster.measured("put", "--plain", "--clients", 256, "--duration", "58s", "--warmup", "1s")
            _, term, revision = cluster.status()
            # Compacts everything older than a minute.
            if kept:
                cluster.run("compact", kept)
            kept = revision
            cells = [round(measured["ops_per_s"]), f"{measured['p99_ms']:.1f}", round(measured["server_cpu_us_per_op"])]
            row(minute, *cells, memory_of(measured), round(cluster.disk_bytes() / 1e6), term, measured["errors"] or 0)
        if term != first_term:
            sys.exit(f"error: there were elections under load: the term rose from {first_term} to {term}")


def ratios():
    """Returns the CPU time per operation relative to a no-op server: the lowest of three runs."""
    found = {}
    with Cluster() as cluster:
        for turn in range(3):
            for name, words in {"put": ["put"], "get": ["get", "--route", "leader"],
                                "eventual": ["get", "--consistency", "eventual", "--route", "leader"]}.items():
                run = cluster.measured(*words, "--plain", "--against-noop", "--duration", "3s", "--warmup", "1s")
                found[name] = min(found.get(name, 1e9), run["ratios"]["server_cpu"])
                log(f"run {turn + 1}: {name} takes {run['ratios']['server_cpu']:.2f} times the CPU time of the no-op server")
    return found


def check(options):
    found = ratios()
    if options.record:
        BASELINE.write_text(json.dumps({name: round(ratio, 2) for name, ratio in found.items()}, indent=1) + "\n")
        return
    known, worse = json.loads(BASELINE.read_text()), []
    row("workload", "CPU time relative to a no-op server", "baseline")
    row("---", "---", "---")
    for name, ratio in found.items():
        row(name, f"{ratio:.2f}", known[name])
        if ratio > known[name] * TOLERANCE:
            worse.append(name)
    if worse:
        sys.exit(f"error: {', '.join(worse)}: more than {TOLERANCE} times the baseline")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("soak").add_argument("--minutes", type=int, default=30)
    commands.add_parser("check").add_argument("--record", action="store_true")
    options = parser.parse_args()
    if not os.access(BIN, os.X_OK):
        sys.exit(f"error: {BIN} does not exist: run `make build`, or set QUORATE_BIN")
    WORK.mkdir(parents=True, exist_ok=True)
    globals()[options.command](options)


if __name__ == "__main__":
    main()
