import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import in_loop, until

import quorate
from quorate import Delete, Put


def test_a_snapshot_is_the_whole_prefix_at_one_revision(store):
    store.txn(then=[Put("flags/b", ""), Put("flags/a", "1"), Put("other", "2")])
    with store.mirror("flags/") as flags:
        before = flags.snapshot()
        revision = store.txn(then=[Delete("flags/a"), Put("flags/c", "3")]).header.revision
        after = flags.changed(30)
    assert list(before.items()) == [(b"flags/a", b"1"), (b"flags/b", b"")]
    assert after == {b"flags/b": b"", b"flags/c": b"3"}
    assert before.revision < revision == after.revision == after.kv("flags/c").mod_revision
    assert (after["flags/c"], after.get("flags/b", 0), after.get("other", 0)) == (b"3", b"", 0)
    assert "flags/b" in after and "flags/a" not in after and after.kv("flags/a") is None
    with pytest.raises(TypeError):
        after["flags/d"] = b"4"


def test_each_change_is_reported_once(store):
    flags = store.mirror("flags/")
    for value in (b"1", b"2"):
        with pytest.raises(TimeoutError):
            flags.changed(0.01)
        store.put("flags/a", value)
        assert flags.changed(30) == {b"flags/a": value}


def test_a_mirror_ends_at_its_memory_limit(store):
    store.put("flags/a", "1")
    flags = store.mirror("flags/", bytes_max=1000)
    store.put("flags/b", "x" * 1000)
    with pytest.raises(quorate.Invalid, match="bytes_max"):
        flags.changed(30)
    assert flags.snapshot() == {b"flags/a": b"1"} and not flags.is_in_contact
    with pytest.raises(quorate.Invalid, match="bytes_max"):
        store.mirror("flags/", bytes_max=1000)


@pytest.mark.parametrize("closed", ["mirror", "store"])
def test_closing_ends_a_wait(store, closed):
    flags = store.mirror("flags/")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(flags.changed, 30)
        until(lambda: waiting.running())
        (flags if closed == "mirror" else store).close()
        assert isinstance(waiting.exception(), quorate.Closed)
    assert not flags.is_in_contact
    with pytest.raises(quorate.Closed):
        flags.snapshot()


def test_an_open_mirror_does_not_keep_the_directory_locked(node, tmp_path):
    flags = node.mirror("flags/")
    node.close()
    quorate.Node.start(tmp_path).close()
    assert not flags.is_in_contact


def test_a_mirror_reports_an_outage_and_outlives_it(quorate_cluster):
    store = quorate_cluster.connect(timeout=30)
    flags = store.mirror("flags/")
    until(lambda: flags.is_in_contact)
    for member in (1, 2, 3):
        quorate_cluster.pause(member)
    until(lambda: not flags.is_in_contact)
    assert flags.age >= 5
    for member in (1, 2, 3):
        quorate_cluster.resume(member)
    store.put("flags/a", "1")
    assert flags.changed(60) == {b"flags/a": b"1"}
    until(lambda: flags.is_in_contact)


@in_loop
async def test_a_change_wakes_every_task_and_survives_a_cancelled_one(cluster, client):
    async with cluster.connect_async(timeout=30) as store, await store.mirror("flags/") as flags:
        first, second, _ = await asyncio.gather(flags.changed(30), flags.changed(30), store.put("flags/a", "1"))
        assert first == second == {b"flags/a": b"1"}
        with pytest.raises(TimeoutError):
            await flags.changed(0.01)
        waiting = asyncio.ensure_future(flags.changed())
        await asyncio.sleep(0.01)
        client.put("flags/a", "2")
        until(lambda: flags.snapshot()["flags/a"] == b"2")  # The change arrives while the loop is blocked.
        waiting.cancel()
        assert await flags.changed(30) == {b"flags/a": b"2"}


def test_sync_has_the_callers_own_writes(store):
    with store.mirror("flags/") as flags:
        for number in range(20):
            store.put("flags/dark", str(number))
            revision = store.put("outside", "").header.revision
            snapshot = flags.sync()
            assert snapshot["flags/dark"] == b"%d" % number and snapshot.revision >= revision


def test_an_eventual_mirror_opens_without_a_quorum(quorate_cluster):
    store = quorate_cluster.connect()
    store.put("flags/dark", "on")
    store.get("flags/dark", route="1")
    for member in (2, 3):
        quorate_cluster.kill(member)
    with pytest.raises(quorate.Unavailable):
        store.get("flags/dark", timeout=1)
    with store.mirror("flags/", consistency="eventual") as flags:
        until(lambda: not flags.is_in_contact)
        assert dict(flags.snapshot()) == {b"flags/dark": b"on"}


@pytest.fixture
def flags(client):
    return client.mirror("flags/")


@pytest.fixture
def async_flags(cluster, client):
    return asyncio.run(cluster.connect_async(timeout=30).mirror("flags/"))


def test_each_iterator_begins_with_the_current_copy_and_reaches_the_newest(store):
    store.put("flags/dark", "on")
    flags = store.mirror("flags/")
    fast, slow = iter(flags), iter(flags)
    assert next(fast) == next(slow) == {b"flags/dark": b"on"}

    for value in (b"dim", b"off"):
        store.put("flags/dark", value)
        assert next(fast) == {b"flags/dark": value}
    with ThreadPoolExecutor(1) as another_thread:
        assert another_thread.submit(next, slow).result() == {b"flags/dark": b"off"}

    with pytest.raises(TypeError):
        assert "flags/dark" in flags


@pytest.mark.parametrize("closed", ["mirror", "store"])
def test_closing_ends_a_loop(store, closed):
    flags, seen = store.mirror("flags/"), []
    with ThreadPoolExecutor() as pool:
        looping = pool.submit(seen.extend, flags)
        until(lambda: seen)
        (flags if closed == "mirror" else store).close()
        assert (looping.result(), seen, list(flags)) == (None, [{}], [])


def test_a_loop_raises_when_its_mirror_fails(client):
    with pytest.raises(quorate.Invalid, match="bytes_max"):
        for _ in client.mirror("flags/", bytes_max=1000):
            client.put("flags/big", "x" * 1000)


@in_loop
async def test_an_iterator_keeps_its_position_across_tasks_and_timeouts(client, async_flags):
    fast, slow = aiter(async_flags), aiter(async_flags)
    assert await anext(fast) == await anext(slow) == {}

    for value in (b"on", b"off"):
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(anext(slow), 0.01)
        client.put("flags/dark", value)
        for snapshots in (fast, slow):
            assert await asyncio.ensure_future(anext(snapshots)) == {b"flags/dark": value}

    async_flags.close()
    assert [snapshot async for snapshot in slow] == []


def test_a_busy_thread_gets_the_change_that_another_has_received(client, flags):
    with ThreadPoolExecutor(1) as busy:
        for value in (b"on", b"off"):
            with pytest.raises(TimeoutError):
                busy.submit(flags.changed, 0.01).result()
            client.put("flags/dark", value)
            assert flags.changed(30) == busy.submit(flags.changed, 30).result() == {b"flags/dark": value}


@pytest.mark.parametrize("first_look", ["changed", "snapshot", "sync"])
@in_loop
async def test_a_busy_task_gets_the_change_that_another_has_received(client, async_flags, first_look):
    client.put("flags/dark", "on")
    if first_look != "changed":
        await asyncio.create_task(async_flags.changed(30))
    seen = getattr(async_flags, first_look)()
    assert (seen if first_look == "snapshot" else await seen) == {b"flags/dark": b"on"}

    client.put("flags/dark", "off")
    assert await asyncio.create_task(async_flags.changed(30)) == {b"flags/dark": b"off"}
    assert await async_flags.changed(30) == {b"flags/dark": b"off"}
    with pytest.raises(TimeoutError):
        await async_flags.changed(0.01)


GREENLETS = """
import gevent, quorate
store = quorate.connect(timeout=30)
flags = store.mirror("flags/")
flags.snapshot()
store.put("flags/dark", "on")
print(dict(gevent.spawn(flags.changed, 30).get()) == dict(flags.changed(30)))
"""


def test_a_busy_greenlet_gets_the_change_that_another_has_received(cluster, client, python):
    pytest.importorskip("gevent", reason="needs gevent")
    assert python(GREENLETS, cluster.env).communicate() == ("True\n", "")


@in_loop
async def test_calls_in_tasks_of_their_own_report_each_change_once(client, async_flags):
    for value in (b"on", b"off"):
        client.put("flags/dark", value)
        until(lambda value=value: async_flags.snapshot().get("flags/dark") == value)
        assert await asyncio.create_task(async_flags.changed(30)) == {b"flags/dark": value}
        with pytest.raises(TimeoutError):
            await asyncio.create_task(async_flags.changed(0.01))


def test_a_wait_since_a_snapshot_ends_only_when_the_keys_have_changed(client, flags):
    before = flags.snapshot()
    client.put("outside", "")
    assert flags.sync().revision > before.revision
    with pytest.raises(TimeoutError):
        flags.changed(0.01, since=before)

    client.put("flags/dark", "on")
    after = flags.changed(30)
    assert flags.changed(0, since=before) == after
    with pytest.raises(TimeoutError):
        flags.changed(0.01, since=after)
    for foreign in (client.mirror("flags/").snapshot(), after.revision):
        with pytest.raises(quorate.Invalid, match="snapshot of this mirror"):
            flags.changed(since=foreign)
