import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import in_loop

import quorate


def increment(old):
    return str(int(old or 0) + 1)


def test_an_update_creates_a_key_and_keeps_its_lease(store):
    assert store.update("new", increment).text == "1"
    with store.lease(60) as lease:
        store.put("count", "41", lease=lease.id)
        answer, kv = store.update("count", increment), store.get("count").kv
        assert (answer.value, kv.value, kv.lease, kv.mod_revision) == (b"42", b"42", lease.id, answer.header.revision)


def test_a_conflict_repeats_the_function(store):
    seen = []

    def change(old):
        seen.append(old)
        if len(seen) < 3:
            store.delete("count")
            store.put("count", "7")
        return increment(old)

    assert (store.update("count", change).text, seen) == ("8", [None, b"7", b"7"])


def test_one_slow_attempt_does_not_end_an_update(store):
    def change(old):
        if old is None:
            # As during a takeover, the first attempt uses more than half of the time, and then loses.
            time.sleep(3.2)
            store.put("count", "7")
        return increment(old)

    assert store.update("count", change, timeout=6).text == "8"


def test_endless_conflicts_write_nothing(store):
    def change(_):
        store.put("key", "theirs")
        return "mine"

    with pytest.raises((quorate.Unavailable, quorate.UnknownOutcome)):
        store.update("key", change, timeout=0.5)
    assert store.get("key").text == "theirs"


def test_a_function_that_fails_writes_nothing(store):
    with pytest.raises(ZeroDivisionError):
        store.update("count", lambda _: 1 / 0)
    with pytest.raises(TypeError, match="str or bytes, not NoneType"):
        store.update("count", lambda _: None)
    assert store.update("count", increment).text == "1"


def test_the_update_of_a_lock_is_guarded(store):
    def lose_the_lock(_):
        store.revoke(lock.lease)
        return "late"

    with pytest.raises(quorate.LockLost), store.lock("ledger") as lock:
        lock.update("count", increment)
        lock.update("count", lose_the_lock)
    assert store.get("count").text == "1"


def test_threads_do_not_defeat_each_other(store):
    seen = []

    def change(old):
        seen.append(old)
        return increment(old)

    store.update("count", change)
    with ThreadPoolExecutor(24) as pool:
        written = list(pool.map(lambda _: int(store.update("count", change).value), range(96)))
    assert sorted(written) == list(range(2, 98)) and len(seen) < 120


def test_two_clients_lose_no_increment(cluster, client):
    with cluster.connect(timeout=30) as other, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda store: store.update("count", increment), [client, other] * 10))
    assert client.get("count").text == "20"


@in_loop
async def test_a_queue_may_take_longer_than_the_default_timeout(cluster, client):
    def slowly(old):
        time.sleep(0.03)
        return increment(old)

    async with cluster.connect_async(timeout=3) as store:
        await asyncio.gather(*(store.update("count", slowly) for _ in range(120)))
    assert client.get("count").text == "120"


@in_loop
async def test_cancelled_updates_leave_the_queue(cluster, client):
    async with cluster.connect_async(timeout=600) as store, store.lock("ledger") as lock:
        tasks = [asyncio.ensure_future(lock.update("count", increment)) for _ in range(3)]
        await asyncio.sleep(0)
        tasks[0].cancel()
        tasks[1].cancel()
        assert (await asyncio.wait_for(tasks[2], 60)).text == "1"


def test_a_burst_that_outlasts_its_timeout_stays_in_order_and_blames_its_own_queue(store):
    seen = []

    def change(old):
        seen.append(old)
        time.sleep(0.1)
        return (old or b"") + b"+"

    with ThreadPoolExecutor(60) as pool:
        updates = [pool.submit(store.update, "burst", change, timeout=4) for _ in range(60)]
    assert len(seen) == len(set(seen))
    assert sum("in this handle's own queue" in str(update.exception()) for update in updates) >= 10
