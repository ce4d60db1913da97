"""All libraries use one lock or key together. `yield list` gives them a list in common."""

from harness.table import meet, row
from harness.waiting import eventually

PERMITS = 2


def drain(waiters):
    """Releases one holder at a time. `waiters` has the client of each call."""
    while waiters:
        eventually(lambda: sum(call.done() for call in waiters) >= min(PERMITS, len(waiters)), "all permits are in use")
        holders = [call for call in waiters if call.done()]
        assert len(holders) <= PERMITS, f"{len(holders)} callers hold {PERMITS} permits"

        holders[-1].value()
        waiters.pop(holders[-1]).do("unlock", lock=holders[-1].number)


@row()
def semaphore(cluster, library):
    """The callers of all libraries together hold as many permits as a semaphore has, and never more."""
    client = library.connect()
    waiters = yield list
    for _ in range(PERMITS + 1):
        waiters.append((client.begin_lock("pool", permits=PERMITS), client))
        yield lambda: eventually(lambda: cluster.count("pool/") == len(waiters), "all callers are in the queue")

    yield lambda: drain(dict(waiters))


@row()
def shared_lock(cluster, library):
    """Readers of all libraries hold a lock together. A writer waits for them, and later readers wait for the writer."""
    client = library.connect()
    calls = yield list

    def join(shared):
        calls.append(call := client.begin_lock("document", shared=shared))
        yield lambda: eventually(lambda: cluster.count("document/") == len(calls), "all callers are in the queue")
        return call

    readers = [(yield from join(shared=True)), (yield from join(shared=True))]
    for reader in readers:
        reader.value()
    writer = yield from join(shared=False)
    late_reader = yield from join(shared=True)

    for reader in readers:
        assert not writer.done() and not late_reader.done(), "a caller has not waited for the first readers"
        yield meet
        client.do("unlock", lock=reader.number)

    writer.value()
    assert not late_reader.done(), "a reader holds the lock together with a writer"
    client.do("unlock", lock=writer.number)
    late_reader.value()


@row()
def update(cluster, library):
    """All libraries increment one key concurrently. No increment is lost or repeated, and the key keeps its lease."""
    lease = yield cluster.enqueue
    yield lambda: cluster.put("counter", "0", lease)
    # The updates of one client take turns, so only several clients conflict.
    clients = [library.connect() for _ in range(2)]

    results = yield list
    calls = [client.begin("increment", key="counter") for client in clients * 10]
    results.extend([int(call.value()) for call in calls])

    yield meet
    [counter] = cluster.pairs("counter")
    assert sorted(results) == [*range(1, int(counter["value"]) + 1)], f"the updates have written {sorted(results)}"
    assert int(counter.get("lease", 0)) == lease, "the key has lost its lease"
