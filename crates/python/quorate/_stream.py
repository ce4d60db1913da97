"""What `watch` and `observe` return."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from ._calls import block, wait
from ._native import Feed

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")


class Stream(Generic[T]):
    """Changes, in order and each once. Read them with `for`, or under asyncio with `async for`.

    A wait that is cancelled or times out loses nothing. The stream ends when it or its store is closed.
    """

    def __init__(self, feed: Feed[T]) -> None:
        self._feed = feed

    def next(self, timeout: float | None = None) -> T:
        """Blocks until the next change. Raises `TimeoutError` after `timeout` seconds."""
        if (item := block(self._feed.next(), timeout)) is None:
            raise StopIteration
        return item

    def close(self) -> None:
        """Ends the stream. Any thread may call this, and it does not block."""
        self._feed.close()

    def __iter__(self) -> Stream[T]:
        return self

    def __next__(self) -> T:
        return self.next()

    def __aiter__(self) -> Stream[T]:
        return self

    async def __anext__(self) -> T:
        if (item := await wait(self._feed.next())) is None:
            raise StopAsyncIteration
        return item

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class AsyncStream(Stream[T]):
    """A stream of an asyncio store. It never blocks an event loop."""

    def next(self, timeout: float | None = None) -> Coroutine[Any, Any, T]:  # type: ignore[override]
        """Await this for the next change. Raises `TimeoutError` after `timeout` seconds."""
        # A thread without an event loop can still read the stream in the blocking way.
        return self._next(timeout) if _has_loop() else cast(Any, super().next(timeout))

    async def _next(self, timeout: float | None) -> T:
        if (item := await wait(self._feed.next(), timeout)) is None:
            raise StopAsyncIteration
        return item

    def __next__(self) -> T:
        if _has_loop():
            raise TypeError("`for` would block the event loop: use `async for`")
        return super().next()


def _has_loop() -> bool:
    try:
        return asyncio.get_running_loop() is not None
    except RuntimeError:
        return False
