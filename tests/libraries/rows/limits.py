"""A full limit never silences anything that lasts. test_limits.py checks that this table covers all of the member's limits."""

import time
from typing import NamedTuple

from harness import limits
from harness.lasting import THINGS, TTL, expect_all_work, start_all, wait_for_each
from harness.table import row


class Cells(NamedTuple):
    """What may happen while a limit is full. Things that are not named must work as usual."""

    # These may end with the limit's error.
    may_fail: str = ""
    # These may report the trouble instead of working. They must not end, and must catch up once there is room.
    may_report: str = ""


class Line(NamedTuple):
    limit: type[limits.Limit]
    # The limit is full before the things start.
    at_start: Cells
    # The limit fills while the things run, and then their member dies.
    after_failover: Cells


NO_NEW_ENTRY = Cells(may_fail="holder waiter registration", may_report="candidate")
NO_WATCH = Cells(may_fail="watch", may_report="observer mirror")
NO_PUT = Cells(may_report="registration")

TABLE = {
    "watches": Line(limits.Watches, NO_WATCH, NO_WATCH),
    "streams": Line(limits.Streams, NO_WATCH, NO_WATCH),
    "connections": Line(
        limits.Connections, Cells("holder waiter registration watch", "candidate observer mirror"), NO_WATCH
    ),
    "leases": Line(limits.Leases, NO_NEW_ENTRY, Cells()),
    "lease_memory": Line(limits.LeaseMemory, NO_NEW_ENTRY, Cells()),
    "sessions": Line(limits.Sessions, NO_NEW_ENTRY, Cells()),
    "stored_responses": Line(limits.StoredResponses, Cells(), Cells()),
    "index": Line(limits.Index, NO_NEW_ENTRY, NO_PUT),
    "disk": Line(limits.Disk, NO_NEW_ENTRY, NO_PUT),
}

# The line for each variant of `Capacity` in crates/types/src/capacity.rs. The disk is not among those.
FILLED = {
    "Watches": "watches",
    "ClientBytes": "streams",
    "Connections": "connections",
    "Leases": "leases",
    "LeaseBytes": "lease_memory",
    "Sessions": "sessions",
    "ResponseMemory": "stored_responses",
    "IndexBytes": "index",
}

# Limits that refuse the same request as a filled one, with the same kind, so that a client cannot treat them differently.
SAME_AS = {
    "WatchBytes": "Watches",
    "WatchKeyBytes": "Watches",
    "WatchesPerStream": "Watches",
    "SessionBytes": "Sessions",
    "SessionResponses": "ResponseMemory",
    "SessionResponseBytes": "ResponseMemory",
    "AllResponseBytes": "ResponseMemory",
}

# Why each other limit needs no line.
EXEMPT = {
    "InflightReads": "It cannot stay full, because each read ends by its deadline. Watches and renewals do not count.",
    "InflightWrites": "It cannot stay full, because each write ends by its deadline. Watches and renewals do not count.",
    "PasswordHashes": "It cannot stay full, and delays only a login.",
    "FailedLogins": "Only wrong passwords from the client's own address fill it, and it delays only a login.",
    "PeerBytes": "It cannot stay full, and applies to the calls between members.",
    "ProbeBytes": "The libraries do not use the port for probes.",
    "Backups": "It refuses only backups.",
    "Alarms": "It refuses only etcd's request to raise an alarm.",
    "Claims": "The libraries wait for locks themselves, and never ask a member to wait.",
    "WaiterBytes": "The libraries wait for locks themselves, and never ask a member to wait.",
}


def at_start(cluster, library, name):
    """A limit is full before anything starts. Each thing works or says that it cannot, and all work once there is room."""
    client = library.connect()
    things = [kind(cluster, library, client) for kind in THINGS]

    limit = yield lambda: TABLE[name].limit.fill(cluster)
    for thing in things:
        thing.start()
    expect_no_silence(things, limit, TABLE[name].at_start)

    yield limit.free
    expect_recovery(things)


def after_failover(cluster, library, name):
    """A limit fills, and the leader dies. Each thing on it works or says that it cannot, and all work once there is room."""
    victim = yield cluster.leader
    endpoints = yield lambda: cluster.confine_libraries(victim)
    client = library.connect(endpoints)
    things = [kind(cluster, library, client) for kind in THINGS]
    start_all(things)
    # A holder begins to watch its key only after a few seconds.
    time.sleep(3)

    limit = yield lambda: TABLE[name].limit.fill(cluster)
    yield lambda: (cluster.inflict("killed", victim), cluster.network.heal())
    expect_no_silence(things, limit, TABLE[name].after_failover)

    yield limit.free
    expect_recovery(things)


for name, line in TABLE.items():
    row(name, flags=line.limit.flags, long=True)(at_start)
    row(name, flags=line.limit.flags, size=3, long=True)(after_failover)


def expect_no_silence(things, limit, cells):
    def has_told(thing):
        if failure := thing.failure():
            assert str(thing) in cells.may_fail and failure.reason == limit.reason, f"the {thing} has ended: {failure}"
            return True
        return str(thing) in cells.may_report and thing.has_reported()

    wait_for_each(things, lambda thing: has_told(thing) or thing.has_started(), "has started, or told why not")
    # By now, only a lease that was renewed is alive, and no read that belongs to a start can find the change.
    time.sleep(TTL)

    running = [thing for thing in things if not thing.failure() and thing.has_started()]
    for thing in running:
        thing.change()
    wait_for_each(
        things,
        lambda thing: has_told(thing) or (thing in running and thing.has_seen()),
        "has seen its change, or told why not",
    )


def expect_recovery(things):
    """Checks that the things which have not failed catch up and continue, and that the others work in a new attempt."""
    survivors = [thing for thing in things if not thing.failure()]
    wait_for_each(survivors, lambda thing: thing.has_seen() if thing.changes else thing.has_started(), "has caught up")

    running = [thing for thing in survivors if not (thing.changes and thing.changes_once)]
    new = [type(old)(old.cluster, old.library, old.client) for old in things if old not in running]
    start_all(new)
    expect_all_work(running + new)
