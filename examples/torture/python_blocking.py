"""A client for `quorate torture --client`, on the blocking calls of the package quorate."""

import json
import sys
from contextlib import suppress
from typing import Any

import quorate
from quorate import Compare, Put

store = quorate.connect(timeout=2)
locks: dict[str, quorate.Lock] = {}


def run(request: dict[str, Any]) -> dict[str, Any]:
    match request:
        case {"f": "read", "key": key}:
            answer = store.get(key)
            return {"value": answer.text}
        case {"f": "write", "key": key, "value": value}:
            store.put(key, value)
        case {"f": "cas", "key": key, "old": old, "new": new}:
            swap = store.txn([Compare.value(key, old)], [Put(key, new)])
            return {"swapped": swap.succeeded}
        case {"f": "acquire", "lock": name, "ttl": ttl, "wait": wait}:
            locks[name] = store.lock(name, ttl=ttl, wait=wait).acquire()
            return {"token": locks[name].token}
        case {"f": "held", "lock": name}:
            return {"held": locks[name].held}
        case {"f": "guarded", "lock": name, "key": key, "value": value}:
            # The lock's own `put` would not even send a late write.
            with suppress(quorate.LockLost):
                store.put(key, value, guards=[locks[name].guard])
                return {"done": True}
            return {"done": False}
        case {"f": "release", "lock": name}:
            with suppress(quorate.LockLost):
                locks.pop(name).release()
    return {}


def main() -> None:
    while line := sys.stdin.readline():
        request = json.loads(line)
        try:
            answer = run(request)
        except quorate.UnknownOutcome as error:
            answer = {"outcome": "info", "error": str(error)}
        except quorate.Error as error:
            answer = {"outcome": "fail", "error": str(error)}
        print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)


main()
