"""The streams of an asyncio store, read with and without `await`."""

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


def with_field(stream):
    return stream.next(timeout=30).kv


def with_variable(stream):
    item = stream.next(timeout=30)
    return item.kv


def with_argument(stream):
    return (lambda item: item.kv and item.kv)(stream.next(timeout=30))


@pytest.mark.parametrize("read", [with_for, with_builtin, with_field, with_variable, with_argument])
@in_loop
async def test_a_blocking_read_works_and_warns(store, read):
    async with store.elect("scheduler", value="first"):
        events, leaders = await store.watch("key"), await store.observe("scheduler")
        await store.put("key", "first")
        for stream in (events, leaders):
            with pytest.warns(RuntimeWarning, match="blocks the event loop") as warned:
                assert read(stream).text == "first"
            assert [warning.filename for warning in warned] == [__file__]


@pytest.mark.filterwarnings("ignore:.* blocks the event loop")
@in_loop
async def test_a_blocking_read_skips_and_times_out_at_its_call(store):
    events, seen = await store.watch("key"), []
    for value in "123":
        await store.put("key", value)
    events.next(timeout=30)
    for timeout in (30, 30, 0.01):
        try:
            event = events.next(timeout)
        except TimeoutError:
            break
        seen.append(event.kv.text)
    assert seen == ["2", "3"]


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


async def reusing_the_name(stream):
    event = stream.next(timeout=30)
    event = await asyncio.wait_for(event, 30)
    return event.kv


async def through_a_closure(stream):
    event = stream.next(timeout=30)

    async def wait():
        nonlocal event
        event = await event

    await wait()
    return event.kv


async def through_a_list(stream):
    other = asyncio.sleep(0)
    event = stream.next(timeout=30)
    event, _ = await asyncio.gather(*[event, other])
    return event.kv


@pytest.mark.parametrize("read", [reusing_the_name, through_a_closure, through_a_list])
@in_loop
async def test_a_result_that_is_awaited_elsewhere_does_not_block(store, read):
    events = await store.watch("key")
    await store.put("key", "value")
    assert (await read(events)).text == "value"


@in_loop
async def test_only_the_scan_of_an_asyncio_store_warns(store, client):
    await store.put("key", "value")
    with pytest.warns(RuntimeWarning, match="async for"):
        assert [kv.text for kv in await store.scan(quorate.Prefix("key"))] == ["value"]
    assert [kv.text for kv in client.scan(quorate.Prefix("key"))] == ["value"]
    assert await asyncio.to_thread(list, await store.scan(quorate.Prefix("key")))
