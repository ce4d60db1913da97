"""Gives one member on a test host a fault, and measures the calls of one kind of program.

table.py runs this file in namespaces of its own, which end all its processes. It passes a `Trial` and reads the
`Figures`, both as JSON.
"""

import json
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from apart import enter
from faults import FaultyCluster

SIDES = {
    "client": "Quorate's client",
    "patient": "Quorate's client with a timeout of 30 s",
    "node": "an embedded `Node` on each surviving member",
    "go": "etcd's Go client on Quorate",
    "etcd": "etcd's Go client on etcd",
}
# The callers first learn how long their calls usually take.
WARM_UP_SECONDS = 2
HEALTHY_SECONDS = 5
# From this time on, a fault counts as lasting.
SETTLED_SECONDS = 20
# The periods in which the callers count.
HEALTHY, EARLY, LATE = 1, 2, 3


class Figures(NamedTuple):
    """What one kind of call has felt of a fault."""

    slowest_ms: int
    failures: int
    late_share: float | None
    """The rate of successful calls once the fault has lasted, as a part of the healthy rate."""
    late_failures: int


class Tally(NamedTuple):
    """What one caller has counted in one period."""

    period: int
    slowest_ms: int
    failures: int
    calls: int


class Trial(NamedTuple):
    side: str
    fault: str
    seconds: float
    server: str
    callers: str


class Callers:
    """A running program that makes the calls."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin and process.stdout
        self.input, self.output = process.stdin, process.stdout

    def lines_before(self, last: str) -> list[str]:
        lines = []
        while (line := self.output.readline().decode().strip()) != last:
            if not line:
                sys.exit(f"error: the callers have ended without printing `{last}`")
            lines.append(line)
        return lines

    def begin_period(self) -> None:
        self.input.write(b"\n")
        self.input.flush()


class CalledCluster(FaultyCluster):
    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        super().__init__(trial.server, trial.side == "etcd", trial.fault)

    def start(self, member: int, flags: Sequence[str] = (), env: Mapping[str, str] | None = None) -> None:
        if self.trial.side != "node":
            super().start(member, flags, env)
            return

        peers = ",".join(own.peer for own in self.addresses.values())
        words = ["member", f"{self.folder}/data{member}", *self.addresses[member], peers]
        with open(self.folder / f"member{member}.log", "ab") as log:
            command = [*self.network.on(member), self.trial.callers, *words]
            self.members[member] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)

    def start_clients(self) -> Callers:
        words = {"client": ["client", "5"], "patient": ["client", "30"]}.get(self.trial.side, [])
        command = [self.trial.callers, *words, ",".join(self.endpoints)]
        self.helpers.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        return Callers(self.helpers[-1])


def summarize(tallies: list[Tally], late_seconds: float) -> Figures:
    def successes(period: int) -> int:
        return sum(tally.calls - tally.failures for tally in tallies if tally.period == period)

    faulty = [tally for tally in tallies if tally.period >= EARLY]
    expected = successes(HEALTHY) / HEALTHY_SECONDS * late_seconds
    return Figures(
        slowest_ms=max(tally.slowest_ms for tally in faulty),
        failures=sum(tally.failures for tally in faulty),
        late_share=successes(LATE) / expected if expected else None,
        late_failures=sum(tally.failures for tally in tallies if tally.period == LATE),
    )


def measure(trial: Trial) -> dict[str, Figures]:
    late_seconds = max(trial.seconds - SETTLED_SECONDS, 0)
    cluster = CalledCluster(trial)
    with cluster:
        if trial.side == "node":
            programs = {member: Callers(process) for member, process in cluster.members.items()}
        else:
            programs = {0: cluster.start_clients()}
        for program in programs.values():
            program.lines_before("ready")
        time.sleep(WARM_UP_SECONDS)

        for program in programs.values():
            program.begin_period()
        time.sleep(HEALTHY_SECONDS)

        for program in programs.values():
            program.begin_period()
        victim = cluster.inject()
        time.sleep(trial.seconds - late_seconds)

        survivors = [program for host, program in programs.items() if host != victim]
        for program in survivors:
            program.begin_period()
        time.sleep(late_seconds)

        for program in survivors:
            program.input.close()
        lines = [line for program in survivors for line in program.lines_before("done")]

    tallies: dict[str, list[Tally]] = {}
    for kind, *numbers in map(str.split, lines):
        tallies.setdefault(kind, []).append(Tally(*map(int, numbers)))
    return {kind: summarize(of_kind, late_seconds) for kind, of_kind in tallies.items()}


if __name__ == "__main__":
    print(json.dumps(measure(Trial(*enter()))), flush=True)
