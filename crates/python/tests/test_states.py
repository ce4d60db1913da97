"""Every call in every state of its member: as the first call in that state, and as one that is already waiting.

The Rust library has the whole table. This one shows that the package adds no rule of its own. Each test makes all
calls at once, blocking and under asyncio, through a `Node` and through a `Client` of the same cluster.
"""

import asyncio
import inspect
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from threading import Thread

import pytest
from support import queued, until

import quorate
from quorate import Prefix, Put
from quorate._calls import block
from quorate._process import close as close_store
from quorate.testing import program

TTL = 600

# These need a leader.
READS = {
    "Store.get": lambda it: it.store.get("key"),
    "Store.range": lambda it: it.store.range(Prefix("key")),
    "Store.scan": lambda it: it.store.scan(Prefix("key")),
    "Store.mirror": lambda it: it.store.mirror("key"),
    "Store.leader": lambda it: it.store.leader(it.busy),
    "Store.observe": lambda it: it.store.observe(it.busy),
    "Store.keep_alive": lambda it: it.store.keep_alive(it.lock.lease),
    "Store.time_to_live": lambda it: it.store.time_to_live(it.lock.lease),
    "Mirror.sync": lambda it: it.mirror.sync(),
}

# These add data, so a full cluster refuses them.
WRITES = {
    "Store.put": lambda it: it.store.put(it.new_key(), ""),
    "Store.txn": lambda it: it.store.txn(then=[Put(it.new_key(), "")]),
    "Store.update": lambda it: it.store.update(it.new_key(), lambda _: ""),
    "Store.register": lambda it: it.store.register(it.new_key(), "", ttl=TTL),
    "Store.lock": lambda it: it.store.lock(it.new_key(), ttl=TTL).acquire(),
    "Store.elect": lambda it: it.store.elect(it.new_key(), ttl=TTL).acquire(),
    "Lock.put": lambda it: it.lock.put(it.new_key(), ""),
    "Lock.txn": lambda it: it.lock.txn(then=[Put(it.new_key(), "")]),
    "Lock.update": lambda it: it.lock.update(it.new_key(), lambda _: ""),
    "Leadership.proclaim": lambda it: it.lock.proclaim("value"),
}

# A full cluster may accept these writes.
SMALL_WRITES = {
    "Store.delete": lambda it: it.store.delete(it.new_key()),
    "Store.compact": lambda it: it.store.compact(1),
    "Store.grant": lambda it: it.store.grant(TTL),
    "Store.revoke": lambda it: it.store.revoke(it.lease),
    "Store.lease": lambda it: it.store.lease(TTL).acquire(),
    "Lock.delete": lambda it: it.lock.delete(it.new_key()),
    "Lock.release": lambda it: it.spare_lock.release(),
}

# These go on until `Replicas.end_waits`, and then succeed.
WAITS = {
    "Store.lead": lambda it: it.store.lead(it.busy, lambda term: term.put("key", ""), ttl=TTL),
    "Store.lead, as the leader": lambda it: it.store.lead(it.new_key(), it.write_until_signal, ttl=TTL),
    "Mirror.changed": lambda it: it.mirror.changed(),
    "Stream.next": lambda it: anext(it.events) if it.is_async else it.events.next(),
}

# This waits for a leader for as long as it takes.
PATIENT = {"Store.ready": lambda it: it.store.ready()}

# These need a running member, but no leader.
LEADERLESS = {
    "Store.get, eventual": lambda it: it.store.get("key", consistency="eventual"),
    "Store.watch": lambda it: it.store.watch("key"),
}

# A `Node` answers these until it is closed.
DIAGNOSES = {
    "Store.members": lambda it: it.store.members(),
    "Node.status": lambda it: it.store.status(),
    "Node.readyz": lambda it: it.store.readyz(),
    "Node.livez": lambda it: it.store.livez(),
    "Node.metrics": lambda it: it.store.metrics(),
}

# These wait in the queue of a lock, or for something that only a final state brings for certain.
QUEUED = {"Lock.acquire": lambda it: it.store.lock(it.busy, ttl=TTL, shared=True).acquire()}
ENDINGS = {
    "Lock.sleep": lambda it: it.lock.sleep(),
    "Lock.ended": lambda it: it.lock.ended() if it.is_async else it.lock.sleep(),
    "Node.failed": lambda it: it.store.failed(),
    "Node.members_changed": lambda it: it.follow_members(),
}

REQUESTS = READS | WRITES | SMALL_WRITES
ROWS = REQUESTS | WAITS | PATIENT | LEADERLESS | DIAGNOSES | QUEUED | ENDINGS

WITHOUT_ROW = {
    "brings a state about": {"Node.start", "Node.leave", "Store.close"},
    "asks no member": {"Lock.check", "Lock.progress", "Mirror.snapshot", "Mirror.close", "Stream.close", "Scan.close"},
    "cannot fail": {"Registration.close"},
}


@pytest.mark.parametrize("package", [quorate, quorate.aio])
def test_every_public_method_has_a_row(package):
    known = {name.partition(",")[0] for name in ROWS}.union(*WITHOUT_ROW.values())
    # A class has the rows of the one whose methods it shares.
    shares = {"Client": "Store", "Node": "Store", "Leadership": "Lock", "Lease": "Lock"}
    for name in {*shares, "Store", "Lock", "Mirror", "Registration", "Stream", "Scan"} & set(package.__all__):
        for method, _ in inspect.getmembers(getattr(package, name), callable):
            assert method.startswith("_") or {f"{name}.{method}", f"{shares.get(name)}.{method}"} & known, name


class Caller:
    """A store with the handles that the rows need."""

    numbers = count()

    def __init__(self, replicas, store):
        self.replicas, self.store = replicas, store
        self.is_async = isinstance(store, quorate.aio.Store)
        self.is_node = isinstance(store, quorate.Node | quorate.aio.Node)
        # A member that fails leaves its entries in the queue, where they would keep the clients waiting.
        self.busy = "busy/nodes" if self.is_node else "busy/clients"

    def prepare(self):
        self.lock = self.set_up(lambda: self.store.elect(self.new_key(), ttl=TTL).acquire())
        self.spare_lock = self.set_up(lambda: self.store.lock(self.new_key(), ttl=TTL).acquire())
        self.lease = self.set_up(lambda: self.store.grant(TTL))
        self.mirror = self.set_up(lambda: self.store.mirror("signal"))
        self.events = self.set_up(lambda: self.store.watch("signal"))
        return self

    def set_up(self, call):
        return patiently(lambda: self.start(lambda _: call()).result())

    def start(self, row):
        """Returns the future of a row's call."""

        async def awaited():
            return await row(self)

        if self.is_async:
            return asyncio.run_coroutine_threadsafe(awaited(), self.replicas.loop)
        return self.replicas.pool.submit(row, self)

    def new_key(self):
        return f"own/{next(self.numbers)}"

    def write_until_signal(self, term):
        def blocking():
            while not self.store.get("signal"):
                term.put("key", "")
                term.sleep(0.5)

        async def awaiting():
            while not await self.store.get("signal"):
                await term.put("key", "")
                await term.sleep(0.5)

        return awaiting() if self.is_async else blocking()

    def follow_members(self):
        def blocking(known):
            while True:
                known = self.store.members_changed(known)

        async def awaiting(known):
            while True:
                known = await self.store.members_changed(known)

        return awaiting([]) if self.is_async else blocking([])


def patiently(call):
    """Repeats a step of the set-up, because a short default timeout may pass on a busy machine."""

    def attempt():
        with suppress(quorate.Unavailable, quorate.UnknownOutcome):
            return [call()]

    return until(attempt)[0]


class Replicas:
    """Three members in this process. The tests are about the first."""

    def __init__(self, stack, directory, addresses, *, is_shared=False, timeout=60, **settings):
        self.stack, self.directory, self.is_shared = stack, directory, is_shared
        self.members = {n: {"peer": addresses[n - 1], "client": addresses[n + 2]} for n in (1, 2, 3)}
        self.endpoints = addresses[3:]
        self.settings = {"members": self.members, "default_timeout": f"{timeout}s", "shutdown_timeout": "1s"} | settings
        self.nodes = {}

        self.pool, self.loop = ThreadPoolExecutor(500), asyncio.new_event_loop()
        (thread := Thread(target=self.loop.run_forever)).start()
        for step in (self.loop.close, thread.join, self.stop_loop, self.pool.shutdown):
            stack.callback(step)
        # The first member stops first, because it needs a quorum to release its locks.
        stack.callback(self.stop, 2, 3)
        stack.callback(self.stop, 1)

        self.start(1, 2, 3)
        self.admin, self.client = (quorate.connect(self.endpoints, timeout=time) for time in (60, timeout))
        stack.callback(self.close, self.admin, self.client)

    def stop_loop(self):
        async def drain():
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(drain(), self.loop).result(60)
        self.loop.call_soon_threadsafe(self.loop.stop)

    def start(self, *ids, **settings):
        def start(id):
            shared = self.is_shared and id == 1
            return quorate.Node.start(self.directory / str(id), id=id, shared=shared, **self.settings | settings)

        self.nodes.update(zip(ids, self.pool.map(start, ids), strict=True))

    def stop(self, *ids):
        self.close(*(self.nodes[id] for id in ids))

    def close(self, *stores):
        """Closes stores as the exit of their process would. Their own `close` waits for threads that hold locks."""
        for closing in [close_store(store._store, is_exiting=True) for store in stores]:
            # Closing a member that has failed reports the failure.
            with suppress(quorate.Error):
                block(closing)

    def callers(self):
        """Returns a `Node` and a `Client` of each style. The styles share their stores, as no program's do."""
        stores = []
        for store, async_class in ((self.nodes[1], quorate.aio.Node), (self.client, quorate.aio.Client)):
            twin = async_class.__new__(async_class)
            vars(twin).update(vars(store))
            stores += [store, twin]
        return [Caller(self, store) for store in stores]

    def prepared(self):
        return list(self.pool.map(Caller.prepare, self.callers()))

    def begin_waits(self):
        """Returns the cells of the waits, once they are in the queues of the locks that `end_waits` releases."""
        self.busy = [self.admin.lock(name, ttl=TTL).acquire() for name in ("busy/nodes", "busy/clients")]
        cells = begin(self.prepared(), WAITS | QUEUED)
        until(lambda: queued(self.admin, "busy") >= 10)
        return cells

    def end_waits(self, cells):
        self.admin.put("signal", "")
        for lock in self.busy:
            lock.release()

        # Each new holder must make room for the others.
        for (name, caller), future in cells.items():
            if name in QUEUED:
                future.add_done_callback(lambda done, caller=caller: caller.start(lambda _: done.result().release()))


@pytest.fixture
def replicas(tmp_path, addresses):
    with ExitStack() as stack:
        yield partial(Replicas, stack, tmp_path, addresses)


def begin(callers, rows):
    """Makes the calls of some rows. Returns a future for each cell."""
    return {
        (name, caller): caller.start(row)
        for caller in callers
        for name, row in rows.items()
        if caller.is_node or not name.startswith("Node.")
    }


def only(cells, *, of_node):
    return {(name, caller): future for (name, caller), future in cells.items() if caller.is_node == of_node}


def expect(cells, is_right):
    """Waits for the cells, and lists all whose error, or None for a success, is not right."""
    wait(cells.values(), 40)
    wrong = [
        f"{name} of {type(caller.store)}: {repr(future.exception()) if future.done() else 'still waits'}"
        for (name, caller), future in cells.items()
        if not (future.done() and is_right(name, future.exception()))
    ]
    assert not wrong, "\n".join(wrong)


def succeeds(name, error):
    return error is None or (name == "Store.compact" and isinstance(error, quorate.Compacted))


def go_on(cells):
    ended = {name: future.exception() for (name, _), future in cells.items() if future.done()}
    assert not ended


def without_handles(rows):
    on_handles = ("Store.keep_alive", "Store.time_to_live", "Store.revoke", "Lock", "Leadership", "Mirror")
    return {name: row for name, row in rows.items() if not name.startswith(on_handles)}


def test_a_new_and_a_restarted_member_make_calls_wait(replicas):
    cluster, rows = replicas(), without_handles(REQUESTS | PATIENT | LEADERLESS | DIAGNOSES)
    expect(begin(cluster.callers(), rows), succeeds)

    waits = only(cluster.begin_waits(), of_node=False)
    cluster.stop(1)
    for number in range(20):
        cluster.admin.put(f"missed/{number}", "")
    cluster.start(1)
    expect(begin(cluster.callers(), rows), succeeds)

    go_on(waits)
    cluster.end_waits(waits)
    expect(waits, succeeds)


def test_calls_outlast_an_outage_that_ends_in_time(replicas):
    cluster = replicas()
    waits, callers = cluster.begin_waits(), cluster.prepared()
    cluster.stop(2, 3)
    until(lambda: not cluster.nodes[1].readyz())
    cells = begin(callers, REQUESTS | PATIENT | LEADERLESS | DIAGNOSES)
    cluster.start(2, 3)
    expect(cells, succeeds)

    go_on(waits)
    cluster.end_waits(waits)
    expect(waits, succeeds)


def test_an_outage_that_lasts_fails_calls_and_no_loop(replicas):
    cluster = replicas(timeout=4)
    waits, callers = cluster.begin_waits(), cluster.prepared()
    cluster.stop(2, 3)
    until(lambda: not cluster.nodes[1].readyz())
    expect(begin(callers, LEADERLESS | DIAGNOSES), succeeds)
    waits |= begin(callers, WAITS | PATIENT)
    cells = begin(callers, REQUESTS)
    expect(cells, lambda _, error: isinstance(error, quorate.Unavailable | quorate.UnknownOutcome))

    go_on(waits)
    cluster.start(2, 3)
    cluster.end_waits(waits)
    expect(waits, succeeds)


def fill_index(cluster):
    with pytest.raises(quorate.Invalid, match="index_bytes_max"):
        for number in range(1000):
            cluster.admin.put(f"filling/{number}".ljust(4000), "")
    yield "index_bytes_max"
    cluster.admin.compact(cluster.admin.delete(Prefix("filling/")).header.revision)


def fill_disks(cluster):
    def restart(**settings):
        for id in (2, 3):
            cluster.stop(id)
            cluster.start(id, **settings)
            cluster.nodes[id].ready()

    def is_refused():
        try:
            cluster.admin.put("key", "")
        except quorate.Unavailable as error:
            return error.reason == "no_space"

    restart(free_bytes_min=2**50)
    until(is_refused)
    yield "disk space"
    restart()


@pytest.mark.parametrize("fill", [fill_index, fill_disks])
def test_a_full_cluster_refuses_writes_and_loops_work_after_the_cure(replicas, fill, caplog):
    cluster = replicas(index_bytes_max="128KiB")
    waits, callers = cluster.begin_waits(), cluster.prepared()
    for cure in fill(cluster):
        waits |= begin(callers, WAITS)
        expect(begin(callers, READS | PATIENT | LEADERLESS | DIAGNOSES), succeeds)
        expect(begin(callers, WRITES), lambda _, error, cure=cure: cure in str(error))
        expect(begin(callers, SMALL_WRITES), lambda name, error, cure=cure: succeeds(name, error) or cure in str(error))
        until(lambda: any("campaigning again for the leadership of 'own/" in line for line in caplog.messages))
        go_on(waits)

    patiently(lambda: cluster.admin.put("key", ""))
    cluster.end_waits(waits)
    expect(waits, succeeds)


def fail(cluster):
    (cluster.directory / "1").rename(cluster.directory / "moved")
    return " moved"


def remove(cluster):
    command = [program(), "--endpoints", ",".join(cluster.endpoints), "--timeout=60s", "member", "remove", "1"]
    subprocess.run(command, env={}, check=True)
    return "removed"


def close(cluster):
    cluster.nodes[1].close()
    return "closed"


# In all other states, a shared `Node` is a `Client`.
@pytest.mark.parametrize("is_shared", [False, True], ids=["embedded", "shared"])
@pytest.mark.parametrize("end", [fail, remove, close])
def test_a_node_that_has_ended_names_the_cause_and_a_client_moves_on(replicas, end, is_shared):
    # No call reaches this timeout within the test.
    cluster = replicas(is_shared=is_shared, timeout=TTL)
    waits, callers = cluster.begin_waits(), cluster.prepared()
    endings = only(begin(cluster.prepared(), ENDINGS), of_node=True)
    cause = end(cluster)

    def names_cause(name, error):
        if name == "Stream.next" and end is close:
            return isinstance(error, StopIteration | StopAsyncIteration)
        # A worker reaches a shared member through a client, whose own errors can be retryable.
        return cause in str(error) and (is_shared or not getattr(error, "retryable", False))

    expect(only(waits, of_node=True), names_cause)
    cells = begin(callers, REQUESTS | PATIENT | LEADERLESS)
    expect(only(cells, of_node=True) | only(begin(callers[:2], WAITS | QUEUED), of_node=True), names_cause)
    expect(only(cells, of_node=False), succeeds)

    def is_diagnosed(name, error):
        # A worker may be unable to reach a shared member that has failed.
        return names_cause(name, error) if error else end is not close

    expect(begin(callers[:2], DIAGNOSES), is_diagnosed if is_shared or end is close else succeeds)
    expect(
        endings, lambda name, error: names_cause(name, error) or (name in ("Node.failed", "Lock.ended") and not error)
    )

    waits = only(waits, of_node=False)
    go_on(waits)
    cluster.end_waits(waits)
    expect(waits, succeeds)
