import asyncio

import pytest
from support import in_loop, queued, until

import quorate


@pytest.fixture
def store(cluster, client):
    return cluster.connect_async(timeout=30)


@in_loop
async def test_each_task_gets_its_own_answer(store, tmp_path):
    keys = [str(number) for number in range(100)]
    async with await quorate.aio.Node.start(tmp_path) as node:
        for each in (store, node):
            await asyncio.gather(*(each.put(key, key) for key in keys))
            assert [answer.text for answer in await asyncio.gather(*map(each.get, keys))] == keys


def test_a_store_outlives_its_event_loop(store):
    asyncio.run(store.put("key", "value"))
    assert asyncio.run(store.get("key")).text == "value"


@in_loop
async def test_a_cancelled_wait_loses_no_event(store, client):
    events = await store.watch("key")
    for value in (b"1", b"2", b"3"):
        waiting = asyncio.ensure_future(anext(events))
        await asyncio.sleep(0.01)
        client.put("key", value)  # The event arrives while the loop is blocked.
        waiting.cancel()
        assert (await anext(events)).kv.value == value
    async with events:
        await store.put("key", "unread")
    assert [event async for event in events] == []


@in_loop
async def test_cancellation_at_any_moment_leaves_the_queue_empty(store, client):
    async def take_turns():
        while True:
            async with store.lock("ledger", ttl=600):
                pass

    for milliseconds in range(0, 60, 3):
        tasks = asyncio.gather(take_turns(), take_turns(), return_exceptions=True)
        await asyncio.sleep(milliseconds / 1000)
        tasks.cancel()
        with pytest.raises(asyncio.CancelledError):
            await tasks
    until(lambda: queued(client, "ledger") == 0)


@in_loop
async def test_a_loss_cancels_the_block_but_not_the_rest_of_the_task(store, client):
    with pytest.raises(quorate.LockLost, match="outer"):
        async with store.lock("outer") as outer, store.lock("inner"):
            client.revoke(outer.lease)
            await asyncio.Event().wait()
    assert not await store.leader("inner")


@in_loop
async def test_an_early_release_cancels_nothing(store):
    async with store.lock("ledger") as lock:
        await lock.release()
        assert not await store.leader("ledger")


@in_loop
async def test_an_election_cancels_its_work_and_campaigns_again(store, client):
    cancelled = []

    async def work(leadership):
        if cancelled:
            return leadership.token
        try:
            client.revoke(leadership.lease)
            await asyncio.Event().wait()
        finally:
            cancelled.append(leadership.token)

    assert await store.lead("scheduler", work) > cancelled[0]


@in_loop
async def test_an_election_survives_a_loss_inside_a_task_group(store):
    terms = []

    async def work(leadership):
        terms.append(leadership)
        async with asyncio.TaskGroup() as group:
            group.create_task(store.put("key", "", guards=[stale if len(terms) == 1 else leadership.guard]))

    async with store.lock("ledger") as lock:
        stale = lock.guard
    await store.lead("scheduler", work)
    assert len(terms) == 2


@in_loop
async def test_a_campaign_ends_after_its_wait(store):
    async with store.elect("scheduler"):
        with pytest.raises(quorate.NotAcquired):
            await asyncio.create_task(store.lead("scheduler", lambda _: asyncio.sleep(0), wait=2))


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_the_blocking_election_refuses_async_work(client):
    with pytest.raises(TypeError, match=r"quorate\.aio"):
        client.lead("scheduler", lambda _: asyncio.sleep(0))


def test_closing_leaves_another_task_its_lock(cluster, client):
    async def main():
        store = cluster.connect_async()
        lock = await store.lock("ledger").acquire()
        await asyncio.create_task(store.close())
        assert client.leader("ledger").kv.lease == lock.lease
        with pytest.raises(quorate.LockLost, match="store was closed"):
            await lock.release()

    asyncio.run(main())
