#!/usr/bin/env python3
"""Measurements of a local cluster that need more than one run of `quorate bench`.

  failover [--trials 20] [--signal KILL|TERM]
      Repeats the row of `make failover` in which the Rust client's leader is killed or stopped.
  cold
      Startup, restart, idle memory, binary size.
  growth [--quick] [--of log …]
      The cost of puts and gets by number of keys, size of values, and number of clients, watchers,
      leases and log entries. --of selects which of these to vary.
  beside
      The latency of puts during a snapshot, a compaction, a follower's catch-up, and other work.
  backup [--keys 5000000]
      The latency of puts under full load before, during and after a backup, and how long a restore
      takes. Fails if the restored state has a different hash.
  tls [--turns 3]
      The cost of puts and gets with and without mutual TLS, in alternating runs.
  auth [--turns 15]
      The cost of puts and gets with and without authentication, in alternating runs, and the latency
      of a round of heartbeats during a flood of logins.
  overload [--clients N]
      Goodput of puts with a deadline of 300 ms: at its peak, with ten times the clients, and a second
      after the extra clients stop. --clients sets the load at the peak instead of searching for it.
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
import argparse, http.client, json, os, signal, statistics, subprocess, sys, tempfile, time
from concurrent.futures import ThreadPoolExecutor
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

    def __init__(self, tls=False, **settings):
        folder = Path(tempfile.mkdtemp(dir=WORK))
        env = os.environ | {f"QUORATE_{k.upper()}": v for k, v in settings.items()}
        certificates = rig.generate_certificates(BIN, folder / "certs", "127.0.0.1") if tls else None
        super().__init__(BIN, folder, env=env, tls=certificates)
        files = {"ca": "ca", "cert": "admin", "key": "admin-key"} if tls else {}
        self.client_options = ["--endpoints", ",".join(self.endpoints), "-o", "json"]
        self.client_options += [f"--tls-{option}={folder}/certs/{file}.pem" for option, file in files.items()]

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

    def wait_until_idle(self):
        """Waits until the members use almost no CPU time, for at most two minutes."""
        if not rig.within(120, lambda: self.cpu_percent(2) < 10):
            log("the members are still busy")


def result(process):
    out = process.communicate()[0]
    report = json.loads(out) if out else {"error": {"message": f"exit code {process.returncode}"}}
    return report if "error" not in report else sys.exit(f"error: `quorate bench` failed: {report['error']['message']}")


def failover(options):
    faults = [{"KILL": "leader-killed", "TERM": "leader-terminated"}[options.signal]] * options.trials
    os.execvp("make", ["make", "-sC", str(ROOT), "failover", f"ARGS=--through client --seconds 5 --faults {' '.join(faults)}"])


def cold(_):
    with Cluster() as cluster:
        idle = list(map(round, cluster.memory_mib()))
        cluster.measured("put", "--clients", 256, "--duration", "15s", "--warmup", "0s")
        loaded = list(map(round, cluster.memory_mib()))
        starts, follower = [], 1 + cluster.status()[0] % 3
        for _ in range(5):
            cluster.kill(follower)
            began = time.time()
            cluster.restart(follower)
            starts.append((time.time() - began) * 1000)
    begun = []
    for _ in range(3):
        began = time.time()
        with Cluster():
            begun.append((time.time() - began) * 1000)
    row("measurement", "result")
    row("---", "---")
    row("a new cluster of three until it is ready (ms, median of 3)", round(statistics.median(begun)))
    row("a killed member after 15 s of puts until it is ready again (ms, median of 5)", round(statistics.median(starts)))
    row("idle memory (MiB)", idle)
    row("memory after 15 s of puts by 256 clients (MiB)", loaded)
    row("binary size (MiB; stripped)", f"{BIN.stat().st_size / 2**20:.0f}; {stripped():.0f}")


def stripped():
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["strip", "-o", out.name, BIN], check=False)
        return os.stat(out.name).st_size / 2**20


def growth_row(what, put, get):
    cells = [what]
    for one in (put, get):
        cells += ["-"] * 3 if one is None else [round(one["ops_per_s"]), f"{one['p99_ms']:.1f}", round(one["server_cpu_us_per_op"])]
    row(*cells, memory_of(get or put))


def memory_of(measured):
    return "/".join(str(round(size / 2**20)) for size in measured["server_rss_bytes"])


def pair(cluster, *words):
    seconds = ["--duration", "5s", "--warmup", "1s"]
    put = cluster.measured("put", "--plain", *words, *seconds)
    return put, cluster.measured("get", "--plain", "--route", "leader", *words, *seconds)


def growth_of_keys(options):
    for keys in [10_000, 100_000] if options.quick else [10_000, 100_000, 1_000_000, 5_000_000]:
        with Cluster() as cluster:
            get = cluster.measured("get", "--plain", "--route", "leader", "--keys", keys, "--duration", "5s")
            put = cluster.measured("put", "--plain", "--keys", keys, "--duration", "5s", "--loaded")
            growth_row(f"{keys:,} keys", put, get)


def growth_of_values(_):
    with Cluster() as cluster:
        for size in ["16", "256", "4KiB", "64KiB"]:
            growth_row(f"values of {size}", *pair(cluster, "--value-size", size, "--keys", 1000))


def growth_of_clients(_):
    with Cluster() as cluster:
        for clients in [1, 16, 64, 256, 1000, 2000]:
            connections = min(64, clients)
            growth_row(f"{clients} clients", *pair(cluster, "--clients", clients, "--connections", connections, "--keys", 1000))


def growth_of_watchers(_):
    with Cluster() as cluster:
        for count in [0, 100, 1000]:
            watchers = cluster.bench("watch", "--clients", count, "--rate", 1, "--duration", "16s") if count else None
            time.sleep(3 if count else 0)
            growth_row(f"{count} watchers of another key", *pair(cluster, "--keys", 1000))
            if watchers:
                watchers.communicate()


def growth_of_leases(_):
    with Cluster() as cluster:
        leases = 0
        for seconds in [0, 2, 12]:
            if seconds:
                granting = ["--clients", 256, "--warmup", "0s", "--duration", f"{seconds}s"]
                leases += cluster.measured("lease", *granting)["ops"]
            growth_row(f"{leases:,} leases", *pair(cluster, "--keys", 1000))


def growth_of_log(_):
    """Prevents snapshots, so that the log grows. Compaction keeps the size of the state constant."""
    with Cluster(snapshot_log_bytes="16GiB") as cluster:
        for seconds in [2, 15, 30]:
            filling = ["--plain", "--clients", 1000, "--connections", 4, "--keys", 1000, "--duration", f"{seconds}s"]
            cluster.measured("pipeline", *filling)
            cluster.run("compact", cluster.status()[2])
            cluster.wait_until_idle()
            length = cluster.run("status")[0]["last_log_index"]
            growth_row(f"a log of {length:,} entries", *pair(cluster, "--keys", 1000))


GROWTH = {
    "keys": growth_of_keys,
    "values": growth_of_values,
    "clients": growth_of_clients,
    "watchers": growth_of_watchers,
    "leases": growth_of_leases,
    "log": growth_of_log,
}


def growth(options):
    row("variable", "puts/s", "p99 ms", "µs/put", "gets/s", "p99 ms", "µs/get", "MiB per member")
    row(*["---"] * 8)
    for what in options.of or GROWTH:
        GROWTH[what](options)


def beside(_):
    load = ["put", "--plain", "--clients", 64, "--rate", 3000, "--duration", "8s", "--warmup", "2s"]
    p99s = []

    def report(what, measured):
        p99s.append(measured["p99_ms"])
        ratio = measured["p99_ms"] / p99s[0]
        row(what, f"{measured['p50_ms']:.2f}", f"{measured['p99_ms']:.2f}", f"{measured['max_ms']:.0f}", f"{ratio:.2f}")

    row("concurrent work", "p50 ms", "p99 ms", "max ms", "p99, relative")
    row(*["---"] * 5)
    with Cluster(snapshot_log_bytes="1GiB") as cluster:
        cluster.measured("put", "--plain", "--clients", 256, "--duration", "10s", "--keys", 50_000)
        report("none", cluster.measured(*load))
        leader, _, revision = cluster.status()
        run = cluster.bench(*load)
        time.sleep(3)
        cluster.run("compact", revision)
        report(f"a compaction of {revision:,} revisions", result(run))
        report("none, again", cluster.measured(*load))
        # A control for the next row: the effect of unrelated CPU load.
        computing = subprocess.Popen(["timeout", "30", sys.executable, "-c", "while True: pass"])
        report("an unrelated CPU-bound process", cluster.measured(*load))
        computing.terminate()
        computing.wait()
        follower = 1 + leader % 3
        cluster.kill(follower)
        cluster.measured("put", "--plain", "--clients", 256, "--duration", "8s", "--keys", 50_000)
        run = cluster.bench(*load)
        time.sleep(3)
        cluster.restart(follower)
        report("a follower catches up with 8 s of full load", result(run))
        watch = subprocess.Popen([BIN, "--endpoints", ",".join(cluster.endpoints), "watch", "bench/", "--prefix"], stdout=subprocess.PIPE)
        time.sleep(1)
        watch.send_signal(signal.SIGSTOP)
        report("a watcher that does not read its events", cluster.measured(*load))
        watch.kill()
        watch.wait()
        cluster.kill(follower)
        report("a dead follower", cluster.measured(*load))
    with Cluster(snapshot_log_bytes="4MiB") as cluster:
        cluster.measured("put", "--plain", "--clients", 256, "--duration", "10s", "--keys", 50_000)
        report("continuous snapshots (after every 4 MiB, or the size of the last one)", cluster.measured(*load))
    with Cluster(snapshot_log_bytes="1GiB") as cluster:
        cluster.measured("put", "--plain", "--clients", 256, "--duration", "10s", "--keys", 50_000)
        report("none, control for the previous row", cluster.measured(*load))


def backup(options):
    with Cluster() as cluster, ThreadPoolExecutor() as background:
        file = cluster.folder / "backup"

        def p99():
            load = ["put", "--plain", "--clients", 256, "--keys", options.keys, "--duration", "8s", "--warmup", "200ms"]
            return cluster.measured(*load)["p99_ms"]

        log(f"loading {options.keys:,} keys")
        cluster.measured("get", "--keys", options.keys, "--duration", "1s")
        cluster.wait_until_idle()
        os.sync()
        before, beside, began = [p99() for _ in range(3)], [], time.time()
        saving = background.submit(cluster.run, "--timeout", "60s", "--route", "follower", "backup", "save", file)
        while not beside or not saving.done():
            beside.append(p99())
        saved, seconds = saving.result(), time.time() - began
        after = [p99() for _ in range(3)]
        row("puts", "median p99 ms", "p99 ms of each 8 s run")
        row(*["---"] * 3)
        for name, p99s in [("before", before), (f"during the backup, {seconds:.0f} s", beside), ("after", after)]:
            row(name, f"{statistics.median(p99s):.1f}", " ".join(f"{ms:.0f}" for ms in p99s))
        ratio = statistics.median(beside) / statistics.median(before + after)
        expected = cluster.run("--timeout", "60s", "hash", "--revision", saved["revision"])[0]["hash"]
        cluster.stop()
        os.sync()
        restored, took = restored_hash(cluster, file)
    print(f"\nRatio of the medians: {ratio:.2f}. The backup has {saved['keys']:,} keys and {saved['bytes'] / 1e6:,.0f} MB. "
          f"The new cluster was ready after {took:.1f} s, of which `restore` took {restored['seconds']:.1f} s.")
    if restored["hash"] != expected:
        sys.exit(f"error: the restored state has the hash {restored['hash']}, not {expected}")


def restored_hash(cluster, file):
    """Restores a backup as a cluster of one member. Returns its hash, and the time until it was ready."""
    single = rig.Cluster(BIN, cluster.folder / "restored", addresses=rig.local_addresses(1))
    began = time.time()
    subprocess.run([BIN, "restore", file, *single.bootstrap_flags(1)], check=True, stdout=subprocess.DEVNULL)
    restored = {"seconds": time.time() - began}
    with single:
        took = time.time() - began
        command = [BIN, "--endpoints", single.endpoint(1), "-o", "json", "--timeout", "60s", "hash"]
        hashed = subprocess.run(command, capture_output=True, check=True)
        return restored | {"hash": json.loads(hashed.stdout)[0]["hash"]}, took


def tls(options):
    runs = {False: [], True: []}
    for turn in range(options.turns):
        for encrypted in (turn % 2 == 1, turn % 2 == 0):
            log(f"turn {turn + 1}: {'with' if encrypted else 'without'} TLS")
            with Cluster(tls=encrypted) as cluster:
                seconds = ["--duration", "3s", "--warmup", "1s"]
                runs[encrypted].append([cluster.measured("put", *seconds), cluster.measured("get", "--route", "leader", *seconds)])
    row("operation", "ops/s, plain", "ops/s, TLS", "CPU µs, plain", "CPU µs, TLS", "CPU ratio")
    row(*["---"] * 6)
    for at, name in enumerate(["put", "get"]):
        rates, cpu = ([statistics.median(run[at][field] for run in side) for side in runs.values()]
                      for field in ("ops_per_s", "server_cpu_us_per_op"))
        row(name, *map(round, rates), *(f"{us:.1f}" for us in cpu), f"{cpu[1] / cpu[0]:.2f}")


def auth(options: argparse.Namespace) -> None:
    # Credentials are ignored while authentication is off, and each command reads them from these variables.
    os.environ["QUORATE_PASSWORD"] = os.environ["QUORATE_NEW_PASSWORD"] = os.urandom(16).hex()
    workloads = {"put": ["put"], "get": ["get", "--route", "leader"]}
    costs: dict[str, list[dict[str, float]]] = {name: [] for name in workloads}
    with Cluster() as cluster:
        for command in ["user add root", "role add bench", "role grant bench readwrite bench/ --prefix",
                        "user add bench --role bench"]:
            cluster.run(*command.split())
        for turn in range(options.turns):
            log(f"turn {turn + 1}")
            for name, workload in workloads.items():
                costs[name].append({})
                for switch in ("enable", "disable")[::1 if turn % 2 else -1]:
                    cluster.run("--user", "root", "auth", switch, check=False)
                    assert cluster.run("auth", "status")["enabled"] == (switch == "enable")
                    run = cluster.measured(*workload, "--plain", "--user", "bench", "--duration", "1s", "--warmup", "300ms")
                    costs[name][-1][switch] = run["server_cpu_us_per_op"]
        row("operation", "CPU µs, off", "CPU µs, on", "median of the ratios")
        row(*["---"] * 4)
        for name, turns in costs.items():
            off, on = (statistics.median(turn[switch] for turn in turns) for switch in ("disable", "enable"))
            row(name, f"{off:.1f}", f"{on:.1f}", f"{statistics.median(t['enable'] / t['disable'] for t in turns):.2f}")
        cluster.run("--user", "root", "auth", "enable", check=False)
        print()
        login_flood(cluster)


def login_flood(cluster: Cluster, guessers: int = 64, seconds: int = 10) -> None:
    """Times linearizable gets at the leader, one at a time: each waits for a round of heartbeats."""
    cluster.client_options += ["--user", "bench"]
    leader, term, _ = cluster.status()

    def guess(guesser: int, until: float) -> int:
        # With an address for each guesser and a name for each guess, no limit spares the member a hash.
        connection = http.client.HTTPConnection(cluster.endpoint(leader), source_address=(f"127.0.1.{guesser}", 0))
        guesses = 0
        while time.time() < until:
            connection.request("POST", "/v3/auth/authenticate", json.dumps({"name": f"u{guesses}", "password": str(guesser)}))
            connection.getresponse().read()
            guesses += 1
        return guesses

    row("guessers", "logins/s", "get p50 ms", "p99 ms", "max ms", "elections")
    row(*["---"] * 6)
    for count in (0, guessers):
        load = cluster.bench("get", "--route", "leader", "--clients", 1, "--rate", 200, "--keys", 1, "--duration", f"{seconds}s")
        began = time.time()
        with ThreadPoolExecutor(guessers) as pool:
            guesses = sum(pool.map(guess, range(1, count + 1), [began + seconds + 3] * count))
        rate, gets = guesses / (time.time() - began), result(load)
        row(count, round(rate), *(f"{gets[field]:.2f}" for field in ("p50_ms", "p99_ms", "max_ms")), cluster.status()[1] - term)


def overload(options):
    with Cluster() as cluster:
        def goodput(clients, warmup="1s", duration="2s"):
            return cluster.measured("put", "--timeout", "300ms", "--clients", clients, "--connections", 64,
                                    "--warmup", warmup, "--duration", duration)["ops_per_s"]

        clients = options.clients or max((500, 1000, 2000), key=goodput)
        # The loads alternate, because snapshots and the machine's own noise last for seconds.
        turns = [(goodput(clients), goodput(10 * clients, warmup="3s"), goodput(clients, duration="1s")) for _ in range(12)]
    row("load", "clients", "puts/s in time", "relative", "lowest and highest")
    row(*["---"] * 5)
    peak = statistics.mean(turn[0] for turn in turns)
    for (name, factor), rates in zip([("peak", 1), ("ten times", 10), ("a second later", 1)], zip(*turns)):
        mean = statistics.mean(rates)
        row(name, factor * clients, round(mean), f"{mean / peak:.2f}", f"{min(rates):.0f} to {max(rates):.0f}")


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
    command = commands.add_parser("failover")
    command.add_argument("--trials", type=int, default=20)
    command.add_argument("--signal", choices=["KILL", "TERM"], default="KILL")
    commands.add_parser("cold")
    growing = commands.add_parser("growth")
    growing.add_argument("--quick", action="store_true")
    growing.add_argument("--of", nargs="+", choices=GROWTH)
    commands.add_parser("beside")
    saving = commands.add_parser("backup")
    saving.add_argument("--keys", type=int, default=5_000_000)
    commands.add_parser("tls").add_argument("--turns", type=int, default=3)
    commands.add_parser("auth").add_argument("--turns", type=int, default=15)
    commands.add_parser("overload").add_argument("--clients", type=int)
    commands.add_parser("soak").add_argument("--minutes", type=int, default=30)
    commands.add_parser("check").add_argument("--record", action="store_true")
    options = parser.parse_args()
    if not os.access(BIN, os.X_OK):
        sys.exit(f"error: {BIN} does not exist: run `make build`, or set QUORATE_BIN")
    WORK.mkdir(parents=True, exist_ok=True)
    globals()[options.command](options)


if __name__ == "__main__":
    main()
