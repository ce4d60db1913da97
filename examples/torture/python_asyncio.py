"""A client for `quorate torture --client`, on the asyncio calls of the package quorate."""

import asyncio
import json
import sys
from contextlib import suppress
from typing import Any

import quorate
from quorate import Compare, Put

store = quorate.aio.connect(timeout=2)
locks: dict[str, quorate.aio.Lock] = {}


async def run(request: dict[str, Any]) -> dict[str, Any]:
    match request:
        case {"f": "read", "key": key}:
            answer = await store.get(key)
            return {"value": answer.text}
        case {"f": "write", "key": key, "value": value}:
            await store.put(key, value)
        case {"f": "cas", "key": key, "old": old, "new": new}:
            swap = await store.txn([Compare.value(key, old)], [Put(key, new)])
            return {"swapped": swap.succeeded}
        case {"f": "acquire", "lock": name, "ttl": ttl, "wait": wait}:
            locks[name] = await store.lock(name, ttl=ttl, wait=wait).acquire()
            return {"token": locks[name].token}
        case {"f": "held", "lock": name}:
            return {"held": locks[name].held}
        case {"f": "guarded", "lock": name, "key": key, "value": value}:
            # The lock's own `put` would not even send a late write.
            with suppress(quorate.LockLost):
                await store.put(key, value, guards=[locks[name].guard])
                return {"done": True}
            return {"done": False}
        case {"f": "release", "lock": name}:
            with suppress(quorate.LockLost):
                await locks.pop(name).release()
    return {}


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        try:
            answer = await run(request)
        except quorate.UnknownOutcome as error:
            answer = {"outcome": "info", "error": str(error)}
        except quorate.Error as error:
            answer = {"outcome": "fail", "error": str(error)}
        print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)


asyncio.run(main())
