"""Prints what programs feel when one member of three fails.

Each member has its own test host, default settings, and its data in memory. Each kind of call has three callers, which
call every 50 ms. A cell has the slowest call, and then the part of its healthy rate that the call keeps from 20 s into
the fault. Each figure is followed by the number of failed calls in its time, if there are any.
"""

import argparse
import os
import shutil
from pathlib import Path

from apart import run_apart
from faults import FAULTS, MISHAPS, VICTIMS
from trial import SIDES, Figures, Trial

KINDS = {
    "Put": "put",
    "Get": "linearizable get",
    "Lease": "`lease` get",
    "Bounded": "`bounded` get",
    "Eventual": "`eventual` get",
    "Renewal": "renewal",
    "Lock": "lock and release",
    "Event": "put and its event",
}
USUAL_FAULTS = ["none", "restarts", "killed", "vanishes", "paused", "cut-off", "link", "loss"]


def full_names(faults: list[str], victims: list[str]) -> list[str]:
    """Gives a fault that names no member to each of the victims."""
    names = []
    for fault in faults:
        mishap = "link" if fault == "one-peer" else fault
        names += [f"{victim}-{mishap}" for victim in victims] if mishap in MISHAPS else [fault]
    return names


def failed(count: int) -> str:
    return f" (**{count} failed**)" if count else ""


def cell(figures: Figures) -> str:
    slowest = f"{figures.slowest_ms:,} ms{failed(figures.failures)}"
    if figures.late_share is None:
        return slowest
    return f"{slowest}; {figures.late_share:.2f}{failed(figures.late_failures)}"


def print_table(side: str, options: argparse.Namespace) -> None:
    server = options.etcd if side == "etcd" else options.quorate
    callers = options.go_callers if side in ("go", "etcd") else options.callers

    print(f"\n## Through {SIDES[side]}\n")
    print(f"| fault | {' | '.join(KINDS.values())} |\n|---|{'---|' * len(KINDS)}")
    for fault in options.faults:
        # No program survives a rolling restart of embedded members.
        if side == "node" and fault == "restarts":
            continue
        if side in ("node", "etcd") and fault.startswith("local-"):
            continue
        if "disk" in fault and not shutil.which("strace"):
            print(f"| {FAULTS[fault]} | needs strace |")
            continue

        trial = Trial(side, fault, options.seconds, server, callers)
        figures = run_apart(Path(__file__).with_name("trial.py"), trial, options.dir, f"{SIDES[side]} ({fault})")
        cells = [cell(Figures(*figures[kind])) if kind in figures else "not offered" for kind in KINDS]
        print(f"| {FAULTS[fault]} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    for path in "--quorate", "--etcd", "--callers", "--go-callers", "--dir":
        parser.add_argument(path, type=os.path.abspath, help=argparse.SUPPRESS)
    parser.add_argument("--through", nargs="+", choices=SIDES, default=list(SIDES), help="the kinds of program")
    parser.add_argument("--members", nargs="+", choices=VICTIMS, default=["leader", "follower"], help="who gets the faults")
    known = f"none, restarts, {', '.join(MISHAPS)}; or with a member, as in leader-killed"
    parser.add_argument("--faults", nargs="+", default=USUAL_FAULTS, metavar="FAULT", help=known)
    parser.add_argument("--seconds", type=float, default=40, help="how long each fault lasts (default: 40)")
    options = parser.parse_args()

    options.faults = full_names(options.faults, options.members)
    if unknown := [fault for fault in options.faults if fault not in FAULTS]:
        parser.error(f"there is no fault {unknown[0]}: choose from {known}")
    if options.seconds <= 0:
        parser.error("--seconds must be positive")

    for side in options.through:
        print_table(side, options)


if __name__ == "__main__":
    main()
