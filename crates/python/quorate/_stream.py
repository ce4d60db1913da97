"""What `watch` and `observe` return."""

from __future__ import annotations

from typing import Self

from ._calls import block, wait, warn_of_blocking
from ._native import Feed


class Stream[T]:
    """Changes, in order and each once. Read them with `for`, or under asyncio with `async for`.

    A wait that is cancelled or times out loses nothing. The stream ends when it or its store is closed.

    Ctrl-C can lose one event, so continue with a new watch and `from_revision`.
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


class AsyncStream[T](Stream[T]):
    """A stream of an asyncio store. A plain `for` works too, but blocks the event loop and warns."""

    async def next(self, timeout: float | None = None) -> T:  # type: ignore[override]
        """Waits for the next change. Raises `TimeoutError` after `timeout` seconds."""
        if (item := await wait(self._feed.next(), timeout)) is None:
            raise StopAsyncIteration
        return item

    def __next__(self) -> T:
        warn_of_blocking()
        return super().next()
