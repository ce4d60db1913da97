"""What waiters, holders, observers and mirrors cost. Each row counts at two sizes, to show how a cost grows."""

import time
from concurrent.futures import FIRST_COMPLETED, wait
from typing import NamedTuple

from harness.lasting import TTL
from harness.library import expect_success, outcomes
from harness.table import row
from harness.waiting import PATIENCE, eventually

# The larger size exceeds the 64 entries of a queue that a waiter reads first.
SIZES = (10, 100)
# With this TTL, no renewal falls into a measurement.
HOUR = 3600
ROUNDS = 5
# A cluster for each library keeps their counts apart.
COST = {"apart": True, "long": True}


class Cost(NamedTuple):
    # The calls, without the lasting streams that carry renewals, watches and pipelined calls.
    calls: float
    # The bytes on the client's link, in both directions.
    bytes: float
    # The watches that are open at the end.
    watches: int


def read_totals(cluster, client):
    calls = cluster.calls() - cluster.metric("grpc_server_started_total", "quorate.v1", "bidi_stream")
    return Cost(calls, client.traffic("upload") + client.traffic("download"), cluster.watches())


def wait_until_quiet(cluster, client):
    def is_quiet():
        before = read_totals(cluster, client)
        time.sleep(1)
        after = read_totals(cluster, client)
        return (after.calls, after.watches) == (before.calls, before.watches)

    eventually(is_quiet, "the client has stopped making calls")


def cost_of(cluster, client, action, per=1):
    """Returns the cost of an action and its after-effects. The calls and bytes are divided by `per`."""
    wait_until_quiet(cluster, client)
    before = read_totals(cluster, client)
    action()
    wait_until_quiet(cluster, client)
    return cost_since(before, cluster, client, per)


def cost_since(before, cluster, client, per=1):
    after = read_totals(cluster, client)
    return Cost((after.calls - before.calls) / per, (after.bytes - before.bytes) / per, after.watches)


def at_both_sizes(cluster, library, measure):
    """Calls `measure` with a new client, a name and each size. Returns the two results."""
    results = []
    for size in SIZES:
        results.append(measure(library.connect(), f"size{size}", size))
        library.end()
        eventually(lambda: not cluster.watches(), "the client's watches have ended")
    return results


def expect_no_growth(small, large, *fields):
    """Checks that a cost has at most tripled with ten times the size."""
    for field in fields:
        assert getattr(large, field) <= 3 * getattr(small, field), f"the {field} grow from {small} to {large}"


def begin_all(count, begin, count_started):
    """Begins calls a few at a time, so that none times out on a busy machine."""
    calls = []
    while len(calls) < count:
        calls.extend(map(begin, range(len(calls), len(calls) + 10)))
        eventually(lambda: count_started(calls) == len(calls), lambda: f"all have started: {dict(outcomes(calls))}")
    return calls


def count_with_items(calls):
    return sum(bool(call.items) for call in calls)


def take_locks(cluster, client, names, ttl=HOUR, **mode):
    """Returns the calls, once each holder watches its key."""
    locks = begin_all(
        len(names),
        lambda number: client.begin_lock(names[number], ttl, PATIENCE, **mode),
        lambda calls: outcomes(calls)["ok"],
    )
    eventually(lambda: cluster.watches() >= len(names), "all holders watch their keys")
    return locks


@row("lock", "semaphore", **COST)
def waiters(cluster, library, kind):
    """A waiter has at most two watches. The calls of a handover grow with neither the waiters nor the permits."""

    def measure(client, name, size):
        if kind == "semaphore":
            mode, holders = {"permits": size}, take_locks(cluster, client, [name] * size, permits=size)
        else:
            mode, holders = {}, [client.begin_lock(name, HOUR, PATIENCE)]
            expect_success(holders)
        waiting = begin_all(
            size,
            lambda _: client.begin_lock(name, HOUR, HOUR, **mode),
            lambda _: cluster.count(f"{name}/") - len(holders),
        )

        def hand_over():
            for _ in range(ROUNDS):
                # The holders of a semaphore leave in any order.
                client.do("unlock", lock=holders.pop(len(holders) // 2).number)
                admitted = wait(waiting, PATIENCE, FIRST_COMPLETED).done
                assert outcomes(admitted) == {"ok": 1}, f"a release has ended these waits: {outcomes(admitted)}"
                holders.extend(admitted)
                waiting.remove(holders[-1])

        cost = cost_of(cluster, client, hand_over, per=ROUNDS)
        assert cost.watches <= len(holders) + 2 * len(waiting), f"{len(waiting)} waiters and their holders have {cost}"
        # A semaphore's waiters count deletions, so each may get the event of a release.
        return cost._replace(bytes=cost.bytes / len(holders))

    expect_no_growth(*at_both_sizes(cluster, library, measure), "calls", "bytes")


@row(**COST)
def idle_holders(cluster, library):
    """A holder has one watch, and makes no calls while that is live. Its renewals cost no more among many holders."""

    def measure(client, name, size):
        locks = take_locks(cluster, client, [f"{name}/{number}" for number in range(size)], TTL)
        cost = cost_of(cluster, client, lambda: time.sleep(TTL), per=size)

        assert all(client.do("held", lock=lock.number) for lock in locks), "a lock is lost"
        assert cost.watches == size and cost.calls < 0.5, f"each of {size} idle holders has {cost}"
        return cost

    expect_no_growth(*at_both_sizes(cluster, library, measure), "bytes")


@row(**COST)
def shared_holders(cluster, library):
    """The calls to take a shared lock do not grow with its holders. Only Rust and Python read all of their keys."""
    # Both queues are longer than a waiter's first read.
    holders = dict(zip(SIZES, (70, 340), strict=True))

    def measure(client, name, size):
        take_locks(cluster, client, [name] * holders[size], shared=True)

        def join():
            for _ in range(ROUNDS):
                client.begin_lock(name, HOUR, PATIENCE, shared=True).value()

        return cost_of(cluster, client, join, per=ROUNDS)

    small, large = at_both_sizes(cluster, library, measure)
    expect_no_growth(small, large, "calls")
    bytes_per_holder = (large.bytes - small.bytes) / (holders[SIZES[1]] - holders[SIZES[0]])
    assert bytes_per_holder < (15 if str(library) == "go" else 100), f"the bytes grow from {small} to {large}"


@row(**COST)
def observers(cluster, library):
    """An observer has one watch, and reads only when the leader can have changed."""

    def measure(client, name, size):
        leader = cluster.enqueue(name)
        cluster.enqueue(name)
        calls = begin_all(size, lambda _: client.begin("observe", key=name, timeout=None), count_with_items)

        def restart_standbys():
            for _ in range(ROUNDS):
                cluster.revoke(cluster.enqueue(name))

        def change_leader():
            cluster.revoke(leader)
            eventually(lambda: all(len(call.items) == 2 for call in calls), "all observers know the new leader")

        restart = cost_of(cluster, client, restart_standbys, per=ROUNDS)
        assert restart.calls < 1 and restart.watches <= size, f"a standby's restart costs {size} observers {restart}"
        change = cost_of(cluster, client, change_leader, per=size)
        assert change.calls <= 2, f"a new leader costs each of {size} observers {change}"
        return change

    expect_no_growth(*at_both_sizes(cluster, library, measure), "bytes")


@row(**COST)
def idle_mirrors(cluster, library):
    """Idle mirrors read once a second: all together in Go, and each in Rust and Python. Each reports lost contact."""

    def measure(client, name, size):
        mirrors = begin_all(size, lambda number: client.begin("mirror", key=f"{name}/{number}/"), count_with_items)

        def expect_contact(state):
            eventually(lambda: all(call.items[-1] is state for call in mirrors), f"each mirror reports {state}")

        expect_contact(True)
        eventually(lambda: cluster.watches() == size, "each mirror has a watch")
        began, before = time.monotonic(), read_totals(cluster, client)
        time.sleep(6)
        cost = cost_since(before, cluster, client)
        calls_max = (1 if str(library) == "go" else size) * (time.monotonic() - began + 1)
        assert cost.calls <= calls_max and cost.watches == size, f"{size} idle mirrors have {cost}"

        if size == SIZES[-1]:
            cluster.network.isolate(library.host)
            expect_contact(False)
            cluster.network.heal()
            expect_contact(True)
        return cost if str(library) == "go" else cost._replace(bytes=cost.bytes / size)

    expect_no_growth(*at_both_sizes(cluster, library, measure), "bytes")
