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
    # For a planted bug: the tier that has its short run. CI tries one bug in a client's writes, one in its locks, and
    # one in a store's disk. A case without a tier runs only in `make track-record`.
    tier: Literal["ci", "long"] | None = None
    options: str = ""
    # The release of etcd to build.
    release: str = ""
    runs: int = 3


STALE = "stale-read|non-linearizable"
REPEATED = "applied-twice|aborted-read"
NO_FAULTS = "--nemesis none --duration 5s"
LOST_ANSWERS = "--nemesis lost-answer --duration 8s"
BOTH_FAULTS = "--nemesis lost-answer,partition --duration 14s"
SIX_HOLDERS = "--workload lock --holders 6 --nemesis none"

PLANTED = [
    Case("read-cache", "client", STALE, f"--workload register {NO_FAULTS}", tier="long"),
    Case("write-cache", "client", STALE, f"--workload register {NO_FAULTS}", tier="long"),
    Case("serializable-reads", "client", STALE, "--workload register --nemesis partition --duration 8s", tier="long"),
    Case("retry-write", "client", REPEATED, f"--workload set {LOST_ANSWERS}", tier="ci"),
    Case("retry-cas", "client", REPEATED, f"--workload cas {LOST_ANSWERS}", tier="long"),
    Case("last-value-after-error", "client", STALE, f"--workload register {LOST_ANSWERS}", tier="long"),
    Case("serializable-after-error", "client", STALE, f"--workload register {BOTH_FAULTS}", tier="long"),
    Case("timeout-as-fail", "client", REPEATED, f"--workload set {LOST_ANSWERS}", tier="long"),
    Case("no-fencing", "client", "stale-token-write", f"{SIX_HOLDERS} --duration 6s", tier="ci"),
    Case("check-then-write", "client", "stale-token-write", f"{SIX_HOLDERS} --duration 8s", tier="long"),
    Case(
        "held-after-error", "client", "split-brain-lock", "--workload lock --nemesis cut-off --duration 9s", tier="long"
    ),
    Case("other-store", "client", "ignores QUORATE_ENDPOINTS", f"--workload set {NO_FAULTS}", tier="long"),
    Case("serializable-store", "store", STALE, "--workload register --nemesis partition --duration 5s", tier="long"),
    Case("narrow-deletes", "store", "wrong-answer", "--workload txn --nemesis none --duration 8s", tier="long"),
    Case(
        "lossy-watches", "store", "watch-gap", "--workload register,txn,watch --nemesis none --duration 8s", tier="long"
    ),
    Case("silent-watches", "store", "watch-stalled", f"--workload register,watch {NO_FAULTS}", tier="long"),
    Case("immortal-leases", "store", "lease-late", "--workload lease --nemesis none --duration 10s", tier="long"),
    Case("no-fsync", "store", "lost-write", "--workload set --nemesis power-cut --duration 5s", tier="ci"),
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
