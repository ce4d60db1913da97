"""mypy checks that each method has the right type in both styles. It reports an `ignore` that hides no error."""

from typing import assert_type

import quorate


def blocking(store: quorate.Node) -> None:
    assert_type(store.get("key").value, bytes | None)
    assert_type(next(store.watch("key")), quorate.Event)
    assert_type(store.lead("name", lambda leadership: leadership.token), int)
    with store.lock("name") as lock:
        assert_type(lock.put("key", b"value"), quorate.PutAnswer)
        assert_type(lock.update("key", lambda old: (old or b"") + b".").value, bytes)
    with store.mirror("flags/") as flags:
        assert_type(flags.changed(1)["flags/dark"], bytes)
        assert_type(next(iter(flags)), quorate.Snapshot)
        assert_type(flags.snapshot().get("flags/dark"), bytes | None)
    assert_type(next(store.scan(quorate.Prefix(""))), quorate.KeyValue)
    assert_type(store.members_changed(store.members()), list[quorate.Member])
    store.update("key", lambda old: 1)  # type: ignore[arg-type, return-value]
    store.get("key", consistency="strong")  # type: ignore[arg-type]


async def awaiting(store: quorate.aio.Client) -> None:
    assert_type(await store.get("key"), quorate.GetAnswer)
    assert_type(await store.update("key", lambda old: "new"), quorate.UpdateAnswer)
    assert_type(await anext(await store.scan(quorate.Prefix(""))), quorate.KeyValue)
    async with await store.mirror("flags/") as flags:
        assert_type(await flags.changed(), quorate.Snapshot)
        assert_type(await anext(aiter(flags)), quorate.Snapshot)
    async with store.elect("name") as leadership:
        assert_type(leadership, quorate.aio.Leadership)
        leadership.put("key", "value")  # type: ignore[unused-coroutine]
