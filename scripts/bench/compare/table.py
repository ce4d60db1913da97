"""The sides, and the comparisons between them. scripts/bench/NAME.sh builds the programs for the comparison NAME."""

import os
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from clusters import Floor, Nats, ZooKeeper
from driver import NewCluster, members
from loads import Client, Load, Settings, floor_client, go_client, idle, quorate_bench
from meters import Hosts


class Side(NamedTuple):
    """A store, and the client that calls it."""

    title: str
    cluster: NewCluster
    client: Client
    # The workloads that first write the keys. `quorate bench` writes its own.
    setup: Sequence[str] = ()
    can_run: Callable[[Load], bool] = lambda _: True
    # Each load first runs unmeasured for this long, so that Java compiles the code that runs often.
    compile_seconds: float = 0


class Comparison(NamedTuple):
    about: str
    sides: Sequence[str]
    loads: Sequence[Load]
    figures: Sequence[str]
    # Each pair of sides is a dividend and a divisor.
    ratios: Sequence[tuple[str, str]] = ()
    settings: Settings = Settings()
    rounds: int = 3
    # These run only if --sides names them.
    optional_sides: Sequence[str] = ()
    # Whether the sides are the rows, and the figures the columns.
    is_side_per_row: bool = False


def each(workloads: str, *clients: int, rate: int | None = None) -> list[Load]:
    return [Load(workload, count, rate) for workload in workloads.split() for count in clients]


# A comparison has only the programs of its own sides.
ENV = defaultdict(str, os.environ)
QUORATE = partial(members, ENV["QUORATE_BIN"])
ETCD = members(ENV["ETCD_BIN"], is_etcd=True)
HOSTS = partial(members, f"{ENV['YARDSTICKS']}/host", kind=Hosts)
FLOOR = members(f"{ENV['YARDSTICKS']}/floor", kind=Floor)
ZOOKEEPER = partial(ZooKeeper, Path(ENV["ZOOKEEPER_DIR"]))
NATS = partial(Nats, f"{ENV['NATS_DIR']}/nats-server")

ETCD_API = quorate_bench("--etcd")
RUST_WITH_RETRIES = quorate_bench("--retry", "--endpoints")
GO_MODULE = go_client("quorate", knows_all_members=True)
GO_ETCD = go_client("etcd", knows_all_members=True)
GO_SETUP = ["create", "fill"]

IDLE = Load("idle")


def needs_no_semaphore(load: Load) -> bool:
    return not load.workload.startswith("handover-")


SIDES = {
    "etcd": Side("etcd", ETCD, ETCD_API),
    "quorate": Side("Quorate", QUORATE(), ETCD_API),
    "native": Side("Quorate's API", QUORATE(), quorate_bench("--plain", "--endpoints")),
    "rust": Side("Rust client", QUORATE(), quorate_bench("--endpoints")),

    "wal": Side("wal", QUORATE("--log-store=wal"), ETCD_API),
    "sled": Side("sled", QUORATE("--log-store=sled"), ETCD_API),
    "threads-1": Side("1 thread", QUORATE("--threads=1"), RUST_WITH_RETRIES),
    "threads-4": Side("4 threads", QUORATE("--threads=4"), RUST_WITH_RETRIES),

    "packaged": Side("Quorate, package", members(ENV["PACKAGED_BIN"]), RUST_WITH_RETRIES),
    "installed": Side("Quorate, `cargo install`", QUORATE(), RUST_WITH_RETRIES),
    "etcd-leader": Side("etcd", ETCD, go_client("etcd"), ["create"]),
    "zookeeper": Side("ZooKeeper", ZOOKEEPER, go_client("zookeeper"), ["create"], compile_seconds=6),
    "nats": Side("NATS", NATS, go_client("nats"), ["create"], lambda load: load.workload != "lock"),

    "go-module": Side("Go module", QUORATE(), GO_MODULE, GO_SETUP),
    "go-on-quorate": Side("etcd's client on Quorate", QUORATE(), GO_ETCD, GO_SETUP, needs_no_semaphore),
    "go-on-etcd": Side("etcd's client on etcd", ETCD, GO_ETCD, GO_SETUP, needs_no_semaphore),

    "floor": Side("floor", FLOOR, floor_client, can_run=lambda load: load == Load("put")),
    "embedded-1": Side("embedded, alone", HOSTS(size=1), idle, can_run=lambda load: load == IDLE),
    "embedded-3": Side("embedded, one of three", HOSTS(size=3), idle, can_run=lambda load: load == IDLE),
}

CALL_FIGURES = {
    "ops_per_s": "per second",
    "p50_ms": "median, ms",
    "p99_ms": "p99, ms",
    "server_cpu_us_per_op": "servers' CPU, µs",
    "client_cpu_us_per_op": "client's CPU, µs",
    "memory_mib": "memory, MiB",
}
IDLE_FIGURES = {
    "cpu_percent": "CPU, % of a core",
    "member_cpu_percent": "CPU of a member, % of a core",
    "wake_ups_per_s": "wake-ups per second",
    "threads": "threads",
    "member_mib": "memory, MiB",
    "member_anonymous_mib": "memory without mapped files, MiB",
    "binary_mib": "binary, MiB",
}
FIGURES = CALL_FIGURES | IDLE_FIGURES | {"total_cpu_us_per_op": "CPU of both, µs", "errors": "errors"}

# scripts/bench/load/calls_*.go define these for both Go clients.
GO_CALLS = """
    lease-and-revoke register-and-end first-of-20000 count-20000 last-10-of-1000 names-of-100 stream-1000
    put-and-delete-range leader-read follower-read member-read nearest-eventual-read shared-lock semaphore
    election-term update txn-with-ttl open-mirror-of-1000 put-until-mirrored put-until-watched status-of-all
"""

# scripts/bench/load/crowds_*.go define these. Each has its own number of callers.
GO_CROWDS = "handover-at-10-permits handover-at-500-permits shared-lock-of-1000 standby-of-1000-observers"

COMPARISONS = {
    "etcd": Comparison(
        """Both stores get the same calls of etcd's API from the same program. The side `native` makes plain gRPC calls
        to Quorate's own API, which shows the cost of etcd's, and `rust` uses the Rust client.""",
        sides=["etcd", "quorate"],
        optional_sides=["native", "rust"],
        loads=each("put get local-get mixed txn", 1, 64, 256),
        figures=[*CALL_FIGURES, "errors"],
        ratios=[("quorate", "etcd"), ("quorate", "native"), ("quorate", "rust")],
        settings=Settings(duration=10, warmup=2, keys=10_000, connections=16),
        rounds=5,
        is_side_per_row=True,
    ),
    "logs": Comparison(
        "Both sides are called through etcd's API.",
        sides=["wal", "sled"],
        loads=each("put", 1, 64),
        figures=["ops_per_s", "server_cpu_us_per_op"],
        settings=Settings(duration=5, keys=10_000, connections=16),
        is_side_per_row=True,
    ),
    "threads": Comparison(
        "Both sides are called through the Rust client, with exactly-once sessions.",
        sides=["threads-1", "threads-4"],
        loads=each("put get", 1, 64),
        figures=["ops_per_s", "server_cpu_us_per_op"],
        ratios=[("threads-4", "threads-1")],
        settings=Settings(duration=2),
        is_side_per_row=True,
    ),
    "peers": Comparison(
        """Quorate is called through its Rust client, with exactly-once sessions, and the others through their Go
        clients. The gets of ZooKeeper and NATS are not linearizable: the first is a sync and then a read, and the
        second asks the stream's leader. The client of NATS has no lock. QUORATE_BIN names the build of `cargo install`,
        and PACKAGED_BIN that of `make optimized`.""",
        sides=["packaged", "installed", "etcd-leader", "zookeeper", "nats"],
        loads=[*each("put", 1, 64, 1000), *each("get", 1, 64), Load("local-get", 64), Load("lock")],
        figures=list(CALL_FIGURES),
    ),
    "go-speed": Comparison(
        """The callers share one client, which knows all members. etcd's client makes the nearest equivalent of each of
        the module's calls. `own-lock` gives each caller a lock, and `lock` has one for all.""",
        sides=["go-module", "go-on-quorate", "go-on-etcd"],
        loads=[
            *each("put get own-lock", 1, 64),
            Load("lock", 64),
            *each(GO_CALLS, 1, 16),
            *each(GO_CROWDS, 1),
            Load("second-with-1000-mirrors"),
        ],
        figures=["ops_per_s", "client_cpu_us_per_op", "total_cpu_us_per_op"],
        ratios=[("go-module", "go-on-quorate"), ("go-module", "go-on-etcd")],
        settings=Settings(duration=1, warmup=0.25, value_size=100, connections=1),
    ),
    "light": Comparison(
        """The stores are called through etcd's API. The floor is what three processes need that only send, write and
        sync. The embedded sides are a small program with an idle member.""",
        sides=["floor", "etcd", "quorate", "embedded-1", "embedded-3"],
        loads=[IDLE, *each("put get lock", 1), *each("put get", 1, rate=100), *each("put get", 64)],
        figures=[*IDLE_FIGURES, "ops_per_s", "server_cpu_us_per_op"],
        ratios=[("quorate", "etcd")],
        settings=Settings(warmup=0.5, keys=100, connections=16),
    ),
}
