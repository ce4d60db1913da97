"""`http_client.py` with one common bug, which `quorate torture --client` should find.

Usage: python3 buggy_client.py BUG, or python3 buggy_client.py other-store HOST:PORT
"""

import sys
import time
from base64 import b64decode, b64encode
from typing import Any

from http_client import ENDPOINTS, Client, call, serve

Message = dict[str, Any]


def encode(text: str) -> str:
    return b64encode(text.encode()).decode()


def read_serializable(key: str) -> Message:
    found = call("kv/range", key=encode(key), serializable=True).get("kvs")
    return {"value": b64decode(found[0]["value"]).decode() if found else None}


class ReadCache(Client):
    """Keeps the answer to each read, until it writes that key itself."""

    def __init__(self) -> None:
        self.cache: dict[str, Message] = {}

    def run(self, request: Message) -> Message:
        key = request.get("key", "")
        if request["f"] != "read":
            self.cache.pop(key, None)
            return super().run(request)
        if key not in self.cache:
            self.cache[key] = super().run(request)
        return self.cache[key]


class WriteCache(ReadCache):
    """Also keeps the values that it writes."""

    def run(self, request: Message) -> Message:
        answer = super().run(request)
        if request["f"] == "write":
            self.cache[request["key"]] = {"value": request["value"]}
        return answer


class SerializableReads(Client):
    """Reads whatever state its member has."""

    def run(self, request: Message) -> Message:
        return read_serializable(request["key"]) if request["f"] == "read" else super().run(request)


class RetryWrite(Client):
    """Sends a write again after an error, although the first may have been applied."""

    retried = "write"

    def run(self, request: Message) -> Message:
        try:
            return super().run(request)
        except OSError:
            if request["f"] != self.retried:
                raise
            return super().run(request)


class RetryCas(RetryWrite):
    """Sends a `cas` again after an error. If the first was applied, the second reports that nothing was swapped."""

    retried = "cas"


class LastValueAfterError(Client):
    """Answers a read that has failed with the last value that it has read or written."""

    def __init__(self) -> None:
        self.known: dict[str, Message] = {}

    def run(self, request: Message) -> Message:
        try:
            answer = super().run(request)
        except OSError:
            if request["f"] == "read" and request["key"] in self.known:
                return self.known[request["key"]]
            raise

        if request["f"] == "read":
            self.known[request["key"]] = answer
        elif request["f"] == "write" or answer.get("swapped"):
            self.known[request["key"]] = {"value": request.get("value", request.get("new"))}
        return answer


class SerializableAfterError(Client):
    """Repeats a read that has failed as a serializable read."""

    def run(self, request: Message) -> Message:
        try:
            return super().run(request)
        except OSError:
            if request["f"] != "read":
                raise
            return read_serializable(request["key"])


class TimeoutAsFail(Client):
    """Claims that a request had no effect if it has timed out."""

    def run(self, request: Message) -> Message:
        try:
            return super().run(request)
        except OSError as error:
            if not isinstance(error.__cause__, TimeoutError):
                raise
            return {"outcome": "fail", "error": "timed out"}


class NoFencing(Client):
    """Writes without a guard while its own clock says that it holds the lock."""

    def run(self, request: Message) -> Message:
        if request["f"] != "guarded":
            return super().run(request)
        if not self.believes_to_hold(request):
            return {"done": False}
        call("kv/put", key=encode(request["key"]), value=encode(request["value"]))
        return {"done": True}

    def believes_to_hold(self, request: Message) -> bool:
        return bool(time.monotonic() < self.renewed + 0.95 * self.ttl)


class CheckThenWrite(NoFencing):
    """Asks the store whether it holds the lock, and then writes without a guard."""

    def believes_to_hold(self, request: Message) -> bool:
        found = call("kv/range", key=encode(request["lock"])).get("kvs")
        return bool(found) and int(found[0]["create_revision"]) == request["token"]


class HeldAfterError(Client):
    """Believes that it holds its lock until the store says otherwise."""

    def run(self, request: Message) -> Message:
        if request["f"] != "held":
            return super().run(request)
        try:
            return {"held": bool(call("lease/keepalive", ID=self.lease)["result"].get("TTL"))}
        except OSError:
            return {"held": True}


class OtherStore(Client):
    """Ignores QUORATE_ENDPOINTS, and uses the store that its own configuration names."""

    def __init__(self) -> None:
        if len(sys.argv) != 3:
            sys.exit("other-store needs the HOST:PORT of a store that it may write to")
        ENDPOINTS[:] = [sys.argv[2]]


BUGS: dict[str, type[Client]] = {
    "read-cache": ReadCache,
    "write-cache": WriteCache,
    "serializable-reads": SerializableReads,
    "retry-write": RetryWrite,
    "retry-cas": RetryCas,
    "last-value-after-error": LastValueAfterError,
    "serializable-after-error": SerializableAfterError,
    "timeout-as-fail": TimeoutAsFail,
    "no-fencing": NoFencing,
    "check-then-write": CheckThenWrite,
    "held-after-error": HeldAfterError,
    "other-store": OtherStore,
}

if len(sys.argv) < 2 or sys.argv[1] not in BUGS:
    sys.exit(f"usage: buggy_client.py BUG, where BUG is one of {', '.join(BUGS)}")
serve(BUGS[sys.argv[1]]())
