"""What `scan` returns."""

from __future__ import annotations

from collections import deque
from typing import Self

from ._answers import Evidence, Header, KeyValue
from ._calls import Iterated, block, wait, warn_of_blocking
from ._errors import create
from ._stream import Stream


class Scan(Iterated):
    """The pairs of a range at one revision, in key order. Read them with `for`, or under asyncio with `async for`.

    The loop ends only after the last pair. It raises if the scan is interrupted, or if it or its store is closed.
    """

    evidence: Evidence
    header: Header

    def __init__(self, chunks: Stream[list[KeyValue]], evidence: Evidence, header: Header) -> None:
        self.evidence, self.header = evidence, header
        self._chunks, self._is_complete = chunks._feed, False
        self._pairs: deque[KeyValue] = deque()

    @property
    def revision(self) -> int:
        """The revision of the whole scan."""
        return self.header.revision

    def close(self) -> None:
        """Stops reading. It does not block."""
        self._chunks.close()

    def _add(self, chunk: list[KeyValue] | None) -> None:
        if chunk is None:
            raise create("closed", "the scan is incomplete: it has failed, or it or its store is closed")
        self._is_complete = not chunk
        self._pairs.extend(chunk)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> KeyValue:
        if not (self._pairs or self._is_complete):
            if self._is_async:
                warn_of_blocking()
            self._add(block(self._chunks.next()))
        if not self._pairs:
            raise StopIteration
        return self._pairs.popleft()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> KeyValue:
        if not (self._pairs or self._is_complete):
            self._add(await wait(self._chunks.next()))
        if not self._pairs:
            raise StopAsyncIteration
        return self._pairs.popleft()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()
