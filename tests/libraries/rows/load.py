"""A client has much to do, or the cluster can do little. These rows judge by counts of calls and bytes."""

import os
import time
from collections import Counter
from concurrent.futures import FIRST_COMPLETED, wait

from harness.library import Call, expect_success, outcomes
from harness.network import THROTTLED_BYTES_PER_SECOND
from harness.stalls import Stalls
from harness.table import meet, row
from harness.waiting import eventually
from network import background
from rig import within

MEGABYTE = 1_000_000
MANY = 5000
HOUR = 3600
# The reasons with which a call may fail if its client has too many.
EXCESS = ("overloaded", "deadline")


@row("holders", "waiters", size=3, apart=True, long=True)
def outage(cluster, library, role):
    """Without a quorum, a client with 100 holders or waiters makes fewer than 20 calls a second."""
    names = [f"shards/{number}" for number in range(100)]
    rivals = len(names) if role == "waiters" and cluster.enqueue(*names) else 0
    client = library.connect()
    locks = [client.begin_lock(name) for name in names]
    eventually(lambda: cluster.count("shards/") == rivals + len(names), "all callers are in their queues")
    if role == "holders":
        expect_success(locks)
        # A holder reads its key once, up to 2 s after the grant. That is a cost of acquiring, not of the outage.
        time.sleep(3)
    assert cluster.calls() > 0, "the metrics count no calls"

    cluster.lose_quorum()
    # The leases run out at the end of the first period.
    rates = []
    for _ in range(2):
        before, began = cluster.calls(), time.monotonic()
        time.sleep(10)
        rates.append(round((cluster.calls() - before) / (time.monotonic() - began)))
    assert max(rates) < 20, f"the client has made {rates} calls a second"


@row(apart=True, long=True)
def abandoned_waiter(cluster, library):
    """One of 100 waiters gives up in an outage. The calls that remove its entry do not grow with the other waiters."""
    client = library.connect()
    cluster.enqueue("busy")
    waiters = [client.begin_lock("busy", HOUR) for _ in range(99)]
    eventually(lambda: cluster.count("busy/") == 1 + len(waiters), "the waiters are in the queue")
    impatient = client.begin_lock("busy", HOUR, timeout=10)
    eventually(lambda: cluster.count("busy/") == 2 + len(waiters), "the impatient waiter is in the queue")

    cluster.network.isolate(library.host)
    assert impatient.failure(), "a waiter has got the lock of a rival"
    # This outlasts the default timeout of the first revocation.
    time.sleep(8)

    cluster.network.heal()
    eventually(lambda: cluster.count("busy/") == 1 + len(waiters), "the abandoned entry is gone")
    # Nothing shows when the client has made its last attempt.
    time.sleep(5)
    assert 0 < cluster.calls("Revoke") < 20, f"the client has revoked one lease with {cluster.calls('Revoke')} calls"
    expect_only(waiters, "pending")


@row(size=3, apart=True, long=True)
def starved_members(cluster, library):
    """500 callers contend for a lock on members with a quarter of a core. The lock keeps changing hands."""
    client = library.connect()
    client.do("put", key="session")
    cluster.starve(0.25)

    # The limit is the members' CPU time, of which a busy machine takes nothing away.
    handovers, limit, deadline = 0, cluster.cpu_seconds() + 10, time.monotonic() + 300
    waiters, failures = {client.begin_lock("contended") for _ in range(500)}, Counter()
    while handovers < 100:
        has_time = cluster.cpu_seconds() < limit and time.monotonic() < deadline
        assert has_time and waiters, (
            f"{handovers} hand-overs after {cluster.calls()} calls, and these errors: {dict(failures)}"
        )
        ended, waiters = wait(waiters, 0.5, FIRST_COMPLETED)
        for call in ended:
            if call.failure():
                failures[call.reason()] += 1
            else:
                client.begin("unlock", lock=call.number)
                handovers += 1


def transfer(cluster, library, client, direction, begin_large, small):
    """Checks a transfer of 20 MB, which takes longer than the TTL of a lock."""
    lock = client.lock(f"locks/{library}")
    cluster.network.throttle(library.host, direction)
    start = client.traffic(direction)
    large = begin_large()
    eventually(lambda: client.traffic(direction) > start + MEGABYTE, "the transfer has begun")

    # The link keeps running while a process waits for a core. Those bytes were not ahead of the small call.
    stalls = Stalls([os.getpid(), client.process.pid, *cluster.pids()])
    before = client.traffic(direction)
    client.do(small, key="small")
    passed = client.traffic(direction) - before - round(stalls.seconds() * THROTTLED_BYTES_PER_SECOND)

    expect_success(large, 120)
    client.expect_held(lock)
    total = client.traffic(direction) - start
    assert total < 30 * MEGABYTE, f"the link has carried {total} bytes for 20 MB"
    # This is what the link carries within the default timeout of a call.
    assert passed < 6 * MEGABYTE, f"a small {small} has waited behind {passed} bytes"


@row(long=True)
def slow_upload(cluster, library):
    """During an upload over a slow link, a client keeps its lock, sends each byte about once, and serves small calls."""
    client = library.connect([*cluster.endpoints, f"{cluster.network.address(1)}:7401"])

    def upload():
        return [client.begin("put", key=f"{library}/{number}", size=25_000, timeout=120) for number in range(800)]

    transfer(cluster, library, client, "upload", upload, "put")


@row("put 20", "get 20", "get 80", long=True)
def slow_download(cluster, library, small, count):
    """During a download over a slow link, a client keeps its lock, gets each byte about once, and serves small calls."""
    yield lambda: cluster.put("large", "x" * (20 * MEGABYTE // int(count)))
    client = library.connect()
    if small == "get":
        # A client can tell only from an earlier response that its gets are large.
        client.do("get", key="large")

    transfer(
        cluster,
        library,
        client,
        "download",
        lambda: [client.begin("get", key="large", timeout=120) for _ in range(int(count))],
        small,
    )


@row("watch", "list", "txn", long=True)
def slow_reader(cluster, library, kind):
    """20 MB arrive over a slow link by other means than gets. The client keeps its lock, and serves small gets."""
    keys = [f"large/{number:02}" for number in range(20)]
    start = yield lambda: min(cluster.put(key, "x" * MEGABYTE) for key in keys)
    client = library.connect()

    def download():
        if kind == "txn":
            return [client.begin("txn", gets=[key], timeout=120) for key in keys]
        if kind == "list":
            return [client.begin("list", key=key, timeout=120) for key in keys]
        watch, end = client.begin("watch", key="large/", revision=start, timeout=None), Call(0, "watch")
        background(lambda: within(100, lambda: keys[-1] in watch.items, 0.1) and end.set_result(None))
        return [end]

    transfer(cluster, library, client, "download", download, "get")


def expect_only(calls, *allowed):
    assert set(outcomes(calls)) <= set(allowed), f"the outcomes are {dict(outcomes(calls))}"


def begin_many(begin, count_settled):
    """Begins MANY calls, a few hundred at a time, and waits until each has taken effect or ended."""
    calls = []
    while len(calls) < MANY:
        calls.extend(map(begin, range(len(calls), len(calls) + 250)))
        eventually(
            lambda: count_settled(calls) >= len(calls), lambda: f"all calls have settled: {dict(outcomes(calls))}"
        )
    return calls


def count_failed(calls):
    return sum(call.done() and call.exception() is not None for call in calls)


# This is the default of a member with up to 1 GiB of memory. It allows a connection 4,608 lasting streams.
CROWD = {"flags": ["--client-bytes-max=128MiB"], "apart": True, "is_heavy": True}


@row(**CROWD, long=True)
def many_locks(cluster, library):
    """One client takes 5,000 locks. It keeps all that it gets, and any excess fails with a typed error."""
    client, ttl = library.connect(), 25
    own = client.lock("own")
    locks = begin_many(
        lambda number: client.begin_lock(f"shards/{number}", ttl), lambda calls: sum(call.done() for call in calls)
    )
    expect_only(locks, "ok", *EXCESS)

    time.sleep(ttl)
    held = [client.begin("held", lock=lock.number) for lock in locks if not lock.failure()]
    lost = sum(not call.value() for call in held)
    assert held and not lost, f"{lost} of {len(held)} locks are lost"
    assert cluster.count("shards/") >= len(held)
    client.expect_held(own)


@row(**CROWD, long=True)
def many_waiters(cluster, library):
    """One client has 5,000 waiters. Each is queued or fails with a typed error, and the client keeps its other lock."""
    client = library.connect()
    own, rival = client.lock("own"), cluster.enqueue("busy")

    def count_settled(calls):
        count = cluster.count("busy/") - 1 + count_failed(calls)
        # Each new waiter then scans the queue. This scan waits behind those, so that they cannot pile up.
        client.do("count", key="busy/")
        return count

    waiters = begin_many(lambda _: client.begin_lock("busy", HOUR), count_settled)

    time.sleep(10)  # The TTL of the other lock.
    client.expect_held(own)
    expect_only(waiters, "pending", *EXCESS)

    cluster.revoke(rival)
    eventually(lambda: outcomes(waiters)["ok"] == 1, "the first waiter has the lock")


@row(**CROWD, long=True)
def many_watches(cluster, library):
    """One client has 5,000 watches. Each reports its change or a typed error, and the client keeps its lock."""
    client = library.connect()
    own, start = client.lock("own"), cluster.put("start") + 1
    keys = [f"users/{number}/" for number in range(MANY)]
    watches = [client.begin("watch", key=key, revision=start, timeout=None) for key in keys]
    cluster.put_all(keys)

    def count_silent():
        return sum(key not in watch.items and not watch.done() for key, watch in zip(keys, watches, strict=True))

    eventually(lambda: not count_silent(), lambda: f"all watches have reported, but {count_silent()} are silent", 60)
    expect_only(watches, "pending", *EXCESS)
    time.sleep(10)  # The TTL of the lock.
    client.expect_held(own)


@row()
def large_transactions(cluster, library):
    """Concurrent transactions have more responses than a session can store. All finish, and each is applied once."""
    yield lambda: cluster.put("document", "x" * 200_000)
    client, txns = library.connect(), []
    for number in range(256):
        running = [call for call in txns if not call.done()]
        assert len(running) < 64 or wait(running, 20, FIRST_COMPLETED).done, (
            f"none ends any more: {dict(outcomes(txns))}"
        )
        txns.append(client.begin("txn", gets=["document"], puts=[f"{library}/{number}"], timeout=120))

    expect_success(txns)
    assert {tuple(call.value()) for call in txns} == {(200_000,)}, "a transaction has not read the document"
    assert {pair["version"] for pair in cluster.pairs(f"{library}/")} == {"1"}, "a transaction was applied twice"


@row()
def reading_transaction(cluster, library):
    """A transaction that only reads needs no session, so its response takes no room from those of writes."""
    yield lambda: cluster.put("document")
    assert library.connect().do("txn", gets=["document"]) == [1]

    yield meet
    assert cluster.calls("Txn") and not cluster.calls("Open"), "a library has opened a session"


@row("locks", "watches", flags=["--leases-max=40", "--watches-max=40"], apart=True, long=True)
def full_limit(cluster, library, kind):
    """A client's own calls keep a limit full. The excess fails with `overloaded`, even without a deadline."""
    client, start = library.connect(), cluster.put("start") + 1
    if kind == "locks":
        calls = [client.begin_lock(f"shards/{number}", HOUR) for number in range(100)]
    else:
        calls = [client.begin("watch", key=f"users/{number}", revision=start, timeout=None) for number in range(100)]

    eventually(lambda: outcomes(calls)["overloaded"] >= 60, lambda: f"the excess has failed: {dict(outcomes(calls))}")
    expect_only(calls, "ok", "pending", "overloaded")
    assert outcomes(calls)["overloaded"] < 100, "no call has succeeded"


@row(apart=True, long=True)
def refreshed_ttl(cluster, library):
    """A key that is put again and again with a long TTL leaves no leases behind."""
    client = library.connect()
    for _ in range(40):
        client.do("put", key="heartbeat", ttl=HOUR)

    def count_leases():
        return len(cluster.ask("lease/leases").get("leases", []))

    assert int(cluster.pairs("heartbeat")[0].get("lease", 0)), "the key has no lease"
    eventually(lambda: count_leases() < 5, lambda: f"few leases are left, instead of {count_leases()}")
