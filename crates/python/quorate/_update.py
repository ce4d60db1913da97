"""`update`: reads a key, computes its new value, and writes that if the key has not changed.

The loop is that of the Rust library, but runs in Python, because the extension's threads never call Python. It repeats
only after an answer that proves that nothing was written, so a change is never applied twice.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from random import SystemRandom
from threading import Lock
from time import monotonic
from weakref import WeakValueDictionary

from ._answers import KeyValue, UpdateAnswer
from ._calls import Poll
from ._errors import LeaseNotFound, create
from ._native import Call, Latch, Store
from ._requests import Compare, Data, Guard, Put

Change = Callable[[bytes | None], Data]

_DOUBLINGS_MAX = 3
"""A pause lasts up to 2 to this power times as long as an attempt. Longer ones would starve a writer that has lost."""

_PAUSE_MAX = 0.25
"""The seconds of the longest pause after a conflict."""

_ATTEMPT_MAX = 0.5
"""The most seconds that are set aside for the next attempt. A longer one has waited for a takeover or an election."""

_WRITE_TIME_MIN = 0.1
"""The seconds that a repeated attempt needs. A write just before the deadline would have an unknown outcome."""

_STALL_MIN = 1
"""The seconds for which an update keeps its turn, however short the timeouts of the updates behind it are."""

# The default generator would repeat the pauses of another process with the same seed.
_random = SystemRandom()


class _Queue:
    """The running updates of one key through one store. They go in order, or they would defeat each other."""

    def __init__(self) -> None:
        self._latches: list[Latch] = []
        self._lock = Lock()
        self.last_write = float("-inf")
        self.moved_at = monotonic()

    @contextmanager
    def joined(self) -> Iterator[Latch]:
        """Yields a latch that opens when all earlier updates have ended."""
        latch = Latch()
        try:
            with self._lock:
                self._latches.append(latch)
                if len(self._latches) == 1:
                    self._begin_turn()
            yield latch
        finally:
            with self._lock, suppress(ValueError):
                position = self._latches.index(latch)
                del self._latches[position]
                if position == 0:
                    self._begin_turn()

    def skip_stalled(self, patience: float) -> None:
        """Gives the next update its turn if the first has had its own for too long. It may hang in its function."""
        with self._lock:
            if self._latches and monotonic() - self.moved_at >= patience:
                del self._latches[0]
                self._begin_turn()

    def _begin_turn(self) -> None:
        self.moved_at = monotonic()
        if self._latches:
            self._latches[0].open()


_queues: WeakValueDictionary[tuple[Store, bytes], _Queue] = WeakValueDictionary()


class Update:
    """An update in progress. `poll` decides whether it blocks or yields to an event loop."""

    def __init__(self, poll: Poll, store: Store, key: Data, guards: Iterable[Guard], timeout: float | None) -> None:
        self._poll, self._store, self._key, self._guards = poll, store, _encoded(key), tuple(guards)
        self._timeout, self._has_own_timeout = store.effective_timeout(timeout), timeout is not None
        self._began = monotonic()

    async def run(self, change: Change) -> UpdateAnswer:
        queue = _queues.setdefault((self._store, self._key), _Queue())
        with queue.joined() as first:
            await self._wait_for_turn(queue, first)
            if contenders := self._store.wait_for_contenders(self._key):
                await self._poll(contenders, max(self._left() - self._timeout / 2, 0))

            answer = await self._repeat(change)
            queue.last_write = monotonic()
            return answer

    async def _wait_for_turn(self, queue: _Queue, first: Latch) -> None:
        patience = max(self._timeout / 2, _STALL_MIN)
        # A write that begins just before the deadline would have an unknown outcome.
        reserved = min(max(self._timeout / 10, _WRITE_TIME_MIN), self._timeout / 2)
        while True:
            until_stalled = queue.moved_at + patience - monotonic()
            is_first = await self._poll(first.opened(), max(min(self._left() - reserved, until_stalled), 0))
            # The default timeout counts from the last write ahead, so that it suits a queue of any length.
            if not self._has_own_timeout:
                self._began = max(self._began, queue.last_write)
            if is_first:
                return
            if self._left() <= reserved:
                awaited = f"earlier updates of key {self._key!r} in this handle's own queue"
                raise create("deadline", f"timed out waiting for {awaited}", retryable=True)
            queue.skip_stalled(patience)

    async def _repeat(self, change: Change) -> UpdateAnswer:
        conflicts = 0
        while True:
            began = monotonic()
            old = await self._read()
            value = change(old.value if old else None)
            try:
                if answer := await self._replace(old, value):
                    return answer
                awaited = f"other writers to leave key {self._key!r} alone (conflicts: {conflicts + 1})"
            except LeaseNotFound:
                awaited = f"key {self._key!r} to be deleted with its lease, which has ended or comes from a backup"

            attempt = min(monotonic() - began, _ATTEMPT_MAX)
            longest = min(attempt * 2 ** min(conflicts, _DOUBLINGS_MAX), _PAUSE_MAX)
            pause = _random.uniform(0, longest)
            if pause + attempt + _WRITE_TIME_MIN >= self._left():
                raise create("deadline", f"timed out waiting for {awaited}", retryable=True)
            await self._poll(Latch().opened(), pause)
            conflicts += 1

    async def _read(self) -> KeyValue | None:
        reading = self._store.get(self._key, 0, ("linearizable", None, None, "any"), (self._left(), ()))
        return (await self._wait(reading)).kv

    async def _replace(self, old: KeyValue | None, value: Data) -> UpdateAnswer | None:
        """Writes `value` if the key is still `old`."""
        # Unlike the value and the version, the revision also differs after the key was deleted and created again.
        unchanged = Compare(self._key, "mod_revision", "==", old.mod_revision if old else 0)
        put = Put(self._key, value, old.lease if old else 0)
        answer = await self._wait(self._store.txn([unchanged], [put], [], (self._left(), self._guards)))
        return UpdateAnswer(_encoded(value), answer.header) if answer else None

    async def _wait[T](self, call: Call[T]) -> T:
        answer = await self._poll(call, None)
        assert answer
        return answer[0]

    def _left(self) -> float:
        return max(self._began + self._timeout - monotonic(), 0)


def _encoded(data: Data) -> bytes:
    if not isinstance(data, str | bytes | bytearray):
        raise TypeError(f"expected str or bytes, not {type(data).__name__}")
    return data.encode() if isinstance(data, str) else bytes(data)
