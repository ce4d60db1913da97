"""Waiters keep their order, and holders learn of a loss."""

import socket
import time

from harness.library import outcomes
from harness.limits import Disk, Index
from harness.proxy import StreamEndingProxy
from harness.table import row
from harness.waiting import eventually

FULL = {"disk": Disk, "index": Index}


def start_proxy(cluster):
    cluster.network.hide_members()
    return StreamEndingProxy(cluster.network, cluster.follower(), seconds=3)


@row("restart", "proxy", "signing_key", size=3, long=["proxy", "signing_key"])
def order(cluster, library, trouble):
    """Waiters keep their order through a rolling restart, a proxy that ends long streams, and a new signing key."""
    endpoints, login = None, {}
    if trouble == "proxy":
        proxy = yield lambda: start_proxy(cluster)
        endpoints = [proxy.endpoint]
    if trouble == "signing_key":
        yield lambda: cluster.enable_auth(shop="secret")
        login = {"USER": "shop", "PASSWORD": "secret"}

    name, client, waiters = f"locks/{library}", library.connect(endpoints, **login), []
    holder = cluster.enqueue(name)
    for _ in range(3):
        waiters.append(client.begin_lock(name, ttl=30))
        eventually(lambda: cluster.count(f"{name}/") == 1 + len(waiters), "the waiter is in the queue")
    # A waiter that joins again ends up behind this rival, which never leaves.
    cluster.enqueue(name)
    queue = [pair["key"] for pair in cluster.pairs(f"{name}/")]

    if trouble == "restart":
        yield cluster.restart_in_turn
    if trouble == "proxy":
        time.sleep(3 * proxy.seconds)
        assert proxy.ended, "the proxy has ended no stream"
    if trouble == "signing_key":
        yield lambda: cluster.command("auth", "rotate-key")
        # Members check the tokens of open streams only now and then.
        time.sleep(5)

    assert [pair["key"] for pair in cluster.pairs(f"{name}/")] == queue, "the queue has changed"
    cluster.revoke(holder)
    for position, waiter in enumerate(waiters):
        waiter.value()
        assert not any(later.done() for later in waiters[position + 1 :]), "a later waiter has ended too"
        client.do("unlock", lock=waiter.number)


class Semaphore:
    """The callers of one semaphore, in the order of its queue."""

    def __init__(self, cluster, client, name):
        self.cluster, self.client, self.name, self.calls = cluster, client, name, []

    def join(self, *numbers):
        for permits in numbers:
            self.calls.append(self.client.begin_lock(self.name, ttl=60, permits=permits))
            eventually(lambda: self.cluster.count(f"{self.name}/") == len(self.calls), "the caller is in the queue")

    def release_first(self):
        self.client.do("unlock", lock=self.calls.pop(0).number)

    def expect_holders(self, count):
        for call in self.calls[:count]:
            call.value()
        # Nothing shows when a waiter has read its queue.
        time.sleep(0.2)
        assert outcomes(self.calls)["ok"] == count, f"{self.name} should have {count} holders: {outcomes(self.calls)}"


@row()
def mixed_permits(cluster, library):
    """The lowest number of permits among a caller and those ahead applies, so a rolling restart can change it."""
    client = library.connect()
    low_first, high_first, pool = (Semaphore(cluster, client, f"locks/{library}/{name}") for name in "abc")

    # One release admits all the waiters that only its number kept out.
    low_first.join(1, 3, 3, 3)
    low_first.expect_holders(1)
    low_first.release_first()
    low_first.expect_holders(3)

    # A waiter's number binds those behind it, but no holder ahead.
    high_first.join(3, 1, 3)
    high_first.expect_holders(1)
    high_first.release_first()
    high_first.expect_holders(1)

    # Three workers restart in turn with 3 permits instead of 2, and then with 2 again.
    pool.join(2, 2, 2)
    pool.expect_holders(2)
    for permits, holders in (3, 2), (3, 2), (3, 3), (2, 2), (2, 2), (2, 2):
        pool.release_first()
        pool.join(permits)
        pool.expect_holders(holders)


@row()
def revoked_waiter(cluster, library):
    """A waiter is frozen when its turn comes, and its lease is revoked. It does not get the lock."""
    prefix, client = f"locks/{library}/", library.connect()
    names = [f"{prefix}{number}" for number in range(12)]
    holder = cluster.enqueue(*names)
    waiters = [client.begin_lock(name, ttl=300) for name in names]
    eventually(lambda: cluster.count(prefix) == 2 * len(names), "all waiters are in their queues")
    # A waiter that has not yet read its queue would see the revocation anyway.
    time.sleep(1)

    client.pause()
    cluster.revoke(holder)
    eventually(lambda: any(client.connections().values()), "the news has reached the waiters' sockets")
    for pair in cluster.pairs(prefix):
        cluster.revoke(pair["lease"])
    cluster.enqueue(*names)
    client.resume()

    def have_reacted():
        return cluster.count(prefix) - len(names) + sum(call.done() for call in waiters) >= len(names)

    eventually(have_reacted, "each waiter has ended, or joined its queue again")
    assert not outcomes(waiters)["ok"], f"revoked waiters have got locks that a rival holds: {dict(outcomes(waiters))}"


@row(long=True)
def expired_waiter(cluster, library):
    """A waiter is cut off until its lease expires. It joins the queue again in Go, and fails in Rust and Python."""
    name, client = f"locks/{library}", library.connect()
    holder = cluster.enqueue(name)
    waiter = client.begin_lock(name, ttl=5)
    eventually(lambda: cluster.count(f"{name}/") == 2, "the waiter is in the queue")
    # Nothing shows when the waiter has read its queue.
    time.sleep(2)

    cluster.network.isolate(library.host)
    eventually(lambda: cluster.count(f"{name}/") == 1, "the waiter's lease has expired")
    yield cluster.network.heal
    eventually(lambda: cluster.count(f"{name}/") == 2 or waiter.done(), "the waiter is in the queue again")
    if str(library) != "go":
        assert waiter.failure() and waiter.reason() == "lease_not_found", f"the wait has ended with {waiter.failure()}"
        return
    assert not waiter.done(), f"the wait has ended with {waiter.failure()}"

    cluster.revoke(holder)
    waiter.value()
    client.expect_held(waiter.number)


@row()
def paused_holder(cluster, library):
    """A holder is paused beyond its TTL. The check that its guide teaches reports the loss before the next step."""
    # A late check loses a race with the library's timer, so each process is another chance to go wrong.
    clients, jobs = [library.connect() for _ in range(3)], []
    for number, client in enumerate(clients):
        locks = [client.lock(f"locks/{library}/{number}-{shard}", ttl=5) for shard in range(4)]
        jobs += [client.begin("work", lock=lock) for lock in locks]
    for job in jobs:
        job.wait_for_items(bool, "the work has begun")

    for client in clients:
        client.pause()
    eventually(lambda: not cluster.count(f"locks/{library}/"), "the locks have expired")
    expired = time.time()
    for client in clients:
        client.resume()

    late = sum(job.value() > expired for job in jobs)
    assert not late, f"{late} of {len(jobs)} holders have taken a step after their lock had expired"


@row("deleted", "overwritten", long=["overwritten"])
def broken_key(cluster, library, change):
    """An operator deletes a holder's key, or moves it to another lease. The holder learns of it, and frees the lock."""
    name, client = f"locks/{library}", library.connect()
    lock = client.lock(name)
    if change == "deleted":
        cluster.delete(f"{name}/")
    else:
        cluster.put(cluster.pairs(f"{name}/")[0]["key"], lease=cluster.enqueue())

    eventually(lambda: not client.do("held", lock=lock), "the holder knows of its loss")
    assert client.begin("unlock", lock=lock).reason() == "lock_lost", "the release has not reported the loss"
    client.lock(name)


@row()
def holder_is_named(cluster, library):
    """A lock without a value of its own tells the operator which host and process hold it."""
    client = library.connect()
    client.lock(f"locks/{library}")

    value = cluster.pairs(f"locks/{library}/")[0]["value"]
    assert socket.gethostname() in value and str(client.process.pid) in value, f"the lock has the value {value!r}"


@row(*FULL, flags=Index.flags, long=True)
def full(cluster, library, what):
    """While the disk or index is full, errors name the cause. A holder stays, and its waiter and new callers resume."""
    name, client = f"locks/{library}", library.connect()
    lock, waiter = client.lock(name), client.begin_lock(name)
    eventually(lambda: cluster.count(f"{name}/") == 2, "the waiter is in the queue")

    limit = yield lambda: FULL[what].fill(cluster)
    # The key is as long as those that no longer fit.
    long_name = f"{library}{'x' * 3000}"
    for call in client.begin("put", key=long_name, timeout=5), client.begin_lock(long_name, timeout=5):
        assert call.reason() == limit.reason, f"{call.command} has ended with {str(call.failure())[:300]}"

    yield limit.free
    client.expect_held(lock)
    client.do("unlock", lock=lock)
    waiter.value()
    client.lock(long_name)


@row(long=True)
def restore(cluster, library):
    """After a restore, errors name the cause, holders and waiters end, and a new client gets a higher token."""
    name, client = f"locks/{library}", library.connect()
    holder = client.begin_lock(name)
    token = holder.value()
    waiter = client.begin_lock(name)
    eventually(lambda: cluster.count(f"{name}/") == 2, "the waiter is in the queue")

    yield cluster.restore
    eventually(lambda: client.begin("put", key="key", timeout=3).reason() == "wrong_cluster", "a put names the cause")
    eventually(lambda: not client.do("held", lock=holder.number), "the holder knows of its loss")
    assert waiter.reason() == "wrong_cluster", f"the waiter has ended with {waiter.failure()}"
    assert library.connect().begin_lock(name).value() > token


@row(*FULL, flags=Index.flags, apart=True, long=True)
def election_loop_when_full(cluster, library, what):
    """An election loop keeps campaigning while the disk or index is full, and wins once there is room."""
    limit = FULL[what].fill(cluster)
    terms = library.connect().begin("lead", key="x" * 3000, ttl=10)
    eventually(lambda: cluster.calls() > 10 or terms.done(), "the candidate has tried several times")
    assert not terms.items, "the candidate has won while there was no room"

    limit.free()
    terms.wait_for_items(bool, "the candidate leads")


@row(long=True)
def election_loop_after_restore(cluster, library):
    """After a restore, an election loop ends and names the cause. It wins again with a new client, as the runbook says."""
    before = library.connect().begin("lead", key=f"elections/{library}", ttl=10)
    before.wait_for_items(bool, "the candidate leads")

    yield cluster.restore
    assert before.reason() == "wrong_cluster", f"the loop has ended with {before.failure()}"
    after = library.connect().begin("lead", key=f"elections/{library}", ttl=10)
    after.wait_for_items(bool, "the candidate leads again")
    assert after.items[0] > before.items[-1], "the fencing token has not grown"


@row(size=3, long=True)
def broken_unseen(cluster, library):
    """Keys are deleted and compacted while their holder is cut off. It learns of each loss, and keeps its other locks."""
    client = library.connect()
    broken, intact = (
        [client.lock(f"{kind}/{library}/{number}", ttl=3600) for number in range(20)] for kind in ("broken", "intact")
    )
    # A holder begins to watch its key only after a few seconds.
    time.sleep(4)

    yield cluster.network.hide_members
    cluster.delete(f"broken/{library}/")
    revision = yield lambda: [cluster.put("other") for _ in range(5)][-1]
    # Members keep at least the last 10 s of history. With this TTL, no renewal can reveal the end of the outage.
    time.sleep(20)

    yield lambda: (cluster.ask("kv/compaction", revision=revision), cluster.network.heal())
    eventually(lambda: not any(client.do("held", lock=lock) for lock in broken), "the holder knows of all losses")
    for lock in intact:
        client.expect_held(lock)
