"""The planted bugs, the correct programs and the releases of etcd that the track record runs."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Case:
    name: str
    # `client` and `store` have a bug of buggy_client.py or buggy_etcd. `release` is an unmodified etcd.
    kind: Literal["client", "store", "correct", "release"]
    # For a known bug: a regular expression for the reasons that count as finding it.
    finding: str = ""
    # For a planted bug: the options of a short run that has only what the bug needs.
    short: str = ""
    options: str = ""
    # The release of etcd to build.
    release: str = ""
    runs: int = 3


STALE = "stale-read|non-linearizable"
REPEATED = "applied-twice|aborted-read"
NO_FAULTS = "--nemesis none --duration 5s"
LOST_ANSWERS = "--nemesis lost-answer --duration 8s"
BOTH_FAULTS = "--nemesis lost-answer,partition --duration 14s"

PLANTED = [
    Case("read-cache", "client", STALE, f"--workload register {NO_FAULTS}"),
    Case("write-cache", "client", STALE, f"--workload register {NO_FAULTS}"),
    Case("serializable-reads", "client", STALE, "--workload register --nemesis partition --duration 8s"),
    Case("retry-write", "client", REPEATED, f"--workload set {LOST_ANSWERS}"),
    Case("retry-cas", "client", REPEATED, f"--workload cas {LOST_ANSWERS}"),
    Case("last-value-after-error", "client", STALE, f"--workload register {LOST_ANSWERS}"),
    Case("serializable-after-error", "client", STALE, f"--workload register {BOTH_FAULTS}"),
    Case("timeout-as-fail", "client", REPEATED, f"--workload set {LOST_ANSWERS}"),
    Case("no-fencing", "client", "stale-token-write", "--workload lock --holders 6 --nemesis none --duration 6s"),
    Case("check-then-write", "client", "stale-token-write", "--workload lock --holders 6 --nemesis none --duration 8s"),
    Case("held-after-error", "client", "split-brain-lock", "--workload lock --nemesis cut-off --duration 9s"),
    Case("other-store", "client", "ignores QUORATE_ENDPOINTS", f"--workload set {NO_FAULTS}"),
    Case("serializable-store", "store", STALE, "--workload register --nemesis partition --duration 5s"),
    Case("narrow-deletes", "store", "wrong-answer", "--workload txn --nemesis none --duration 8s"),
    Case("lossy-watches", "store", "watch-gap", "--workload register,txn,watch --nemesis none --duration 8s"),
    Case("silent-watches", "store", "watch-stalled", f"--workload register,watch {NO_FAULTS}"),
    Case("immortal-leases", "store", "lease-late", "--workload lease --nemesis none --duration 10s"),
    Case("no-fsync", "store", "lost-write", "--workload set --nemesis power-cut --duration 5s"),
]

CORRECT = [
    Case("correct-client", "correct", options="--client 'python3 -B examples/torture/http_client.py'"),
    Case("quorate", "correct", runs=20),
]

RELEASES = [
    Case("etcd-3.7.5", "release", release="3.7.5"),
    Case("etcd-3.7.5-paused", "release", "lease-early", options="--nemesis pause --duration 2m", release="3.7.5", runs=5),
    Case("etcd-3.5.1", "release", release="3.5.1", runs=10),
    Case("etcd-3.5.1-alone", "release", options="--nodes 1", release="3.5.1", runs=10),
]

ALL = PLANTED + CORRECT + RELEASES
