"""The streams of an asyncio store, read with `await` and with a plain `for`."""

import asyncio

import pytest
from support import in_loop

import quorate


@pytest.fixture
def store(cluster, client):
    return cluster.connect_async(timeout=30)


def with_for(stream):
    for item in stream:
        return item.kv


def with_builtin(stream):
    return next(stream).kv


@pytest.mark.parametrize("read", [with_for, with_builtin])
@in_loop
async def test_a_blocking_read_works_and_warns(store, read):
    async with store.elect("scheduler", value="first"):
        events, leaders = await store.watch("key"), await store.observe("scheduler")
        await store.put("key", "first")
        for stream in (events, leaders):
            with pytest.warns(RuntimeWarning, match="blocks the event loop") as warned:
                assert read(stream).text == "first"
            assert [warning.filename for warning in warned] == [__file__]


@in_loop
async def test_an_awaited_read_never_blocks_the_event_loop(store):
    asyncio.get_running_loop().set_debug(True)
    events = await store.watch("key")
    with pytest.raises(TimeoutError):
        await events.next(timeout=0.01)
    event, _ = await asyncio.gather(events.next(timeout=30), store.put("key", "1"))
    assert event.kv.text == "1"

    later = events.next(timeout=30)
    await store.put("key", "2")
    later = await later
    assert later.kv.text == "2"

    cancelled, task = asyncio.create_task(events.next()), asyncio.create_task(events.next())
    assert "pending" in repr(task)
    cancelled.cancel()
    await store.put("key", "3")
    assert (await asyncio.wait_for(task, 30)).kv.text == "3"


@in_loop
async def test_another_thread_can_hand_a_read_to_the_event_loop(store):
    loop, events = asyncio.get_running_loop(), await store.watch("key")
    await store.put("key", "first")
    await store.put("key", "second")

    def read():
        return asyncio.run_coroutine_threadsafe(events.next(timeout=30), loop).result().kv.text

    assert [await asyncio.to_thread(read), await asyncio.to_thread(read)] == ["first", "second"]


@in_loop
async def test_only_the_scan_of_an_asyncio_store_warns(store, client):
    await store.put("key", "value")
    with pytest.warns(RuntimeWarning, match="async for"):
        assert [kv.text for kv in await store.scan(quorate.Prefix("key"))] == ["value"]
    assert [kv.text for kv in client.scan(quorate.Prefix("key"))] == ["value"]
    assert await asyncio.to_thread(list, await store.scan(quorate.Prefix("key")))
