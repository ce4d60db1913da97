"""Starts one cluster on distant test hosts, and measures some cells of a table.

table.py runs this file in namespaces of its own, which end all its processes. It passes a `Job` and reads the samples,
both as JSON.
"""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from apart import enter
from network import CLIENTS, Network
from rig import Addresses, Cluster
from rows import ROWS, Row

MEMBER_TRIP, CLIENT_TRIP = "round trip between members", "round trip from the client"
# A cluster that takes longer for one cell is stuck, and the job fails.
CELL_SECONDS_MAX = 300


class Job(NamedTuple):
    store: str
    server: str
    command: str
    # These programs generate the load for every store.
    quorate: str
    timer: str
    members: int
    round_trip_ms: float
    samples: int
    # Each cell is "leader" or "follower", a space, and a key of ROWS.
    cells: list[str]


@contextlib.contextmanager
def real_time_priority() -> Iterator[None]:
    """Threads and processes that start in this block do not wait for busy members, if the system permits that."""
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    yield
    os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


class DistantCluster(Cluster):
    def __init__(self, job: Job) -> None:
        self.job, self.network = job, Network(Path.cwd(), ipv6=False)
        hosts = {member: self.network.address(member) for member in range(1, job.members + 1)}
        addresses = {member: Addresses(f"{host}:7501", f"{host}:7401") for member, host in hosts.items()}
        super().__init__(job.server, Path("cluster"), job.store == "etcd", addresses)
        for member in self.ids:
            self.network.boot(member)
        self.delay_links()

    def delay_links(self) -> None:
        """Only what members send is delayed: twice in a round trip between members, and once in a client's."""
        with real_time_priority():
            for member in self.ids:
                self.network.delay(member, self.job.round_trip_ms / 2, inbound=False)

    def start(self, member: int, flags: Sequence[str] = (), env: Mapping[str, str] | None = None) -> None:
        self.wrapper = self.network.on(member)
        super().start(member, flags, env)

    def probe(self, host: int, name: str) -> None:
        """Measures the round trip from a host to member 1 until the cluster stops, into the file `name`."""
        words = [self.job.timer, "-samples=10000", "-pause=400ms", "round-trip", f"{self.network.address(1)}:9"]
        with open(name, "w") as samples, real_time_priority():
            self.helpers.append(subprocess.Popen(self.network.on(host, *words), stdout=samples))


def output_of(*words: str) -> str:
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=CELL_SECONDS_MAX).stdout


def time_calls(job: Job, row: Row, endpoint: str) -> list[float]:
    words = [*row.words.split(), endpoint]
    if row.driver == "command":
        words = ["command", job.command, f"--endpoints={endpoint}", *row.words.split()]
    # The pause spreads the calls over Quorate's heartbeat interval, or over a round trip if that is longer. On fast
    # links it is shorter, so that the calls of eight callers still overlap.
    pause_ms = min(max(50, job.round_trip_ms), 10 * job.round_trip_ms)
    return list(map(float, output_of(job.timer, f"-samples={job.samples}", f"-pause={pause_ms}ms", *words).split()))


def time_locks(job: Job, row: Row, endpoint: str) -> list[float]:
    """Returns only the median, because `quorate bench` does not print its samples."""
    cycle_ms = 1.25 * row.least_ms(job.members, True, job.round_trip_ms, job.round_trip_ms / 2)
    target = f"--etcd={endpoint}" if job.store == "etcd" else f"--endpoints={endpoint}"
    times = f"--warmup={200 + 15 * job.round_trip_ms:.0f}ms", f"--duration={500 + job.samples * cycle_ms:.0f}ms"
    report = json.loads(output_of(job.quorate, "-o", "json", "bench", "lock", target, row.words, *times))
    if any(report["errors"].values()) or not report["ops"]:
        sys.exit(f"error: `quorate bench lock` has {report['ops']} successes, and these failures: {report['errors']}")
    return [report["p50_ms"]]


def time_cell(cluster: DistantCluster, cell: str) -> list[float]:
    """Measures again if the leader has changed, because the client may then have called the wrong member."""
    place, name = cell.split()
    time_row = time_locks if ROWS[name].driver == "bench" else time_calls
    for _ in range(3):
        leader = cluster.leader()
        member = leader if place == "leader" else leader % len(cluster.ids) + 1
        samples = time_row(cluster.job, ROWS[name], cluster.endpoint(member))
        if cluster.leads(leader):
            return samples
    sys.exit(f"error: the leader keeps changing during `{cell}`: lower --jobs, or use a quieter machine")


def measure(job: Job) -> dict[str, list[float]]:
    cluster = DistantCluster(job)
    with cluster:
        cluster.call(cluster.leader(), "kv/put", {"key": "a2V5"})
        cluster.probe(2, MEMBER_TRIP)
        cluster.probe(CLIENTS, CLIENT_TRIP)
        samples = {cell: time_cell(cluster, cell) for cell in job.cells}
    return samples | {name: list(map(float, Path(name).read_text().split())) for name in (MEMBER_TRIP, CLIENT_TRIP)}


if __name__ == "__main__":
    print(json.dumps(measure(Job(*enter()))), flush=True)
