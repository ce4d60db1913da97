"""A local copy of a prefix: its snapshots, its iterators, and what the blocking and asyncio classes share."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Self, overload
from weakref import WeakKeyDictionary

from . import _native
from ._answers import KeyValue
from ._callers import current_caller
from ._calls import block, wait
from ._errors import Closed, create
from ._requests import Data

MIRROR_BYTES_MAX = 256 << 20
"""The default memory limit of a mirror."""


class Snapshot(Mapping[bytes, bytes]):
    """All keys of a mirror and their values, at one revision and in key order. It never changes.

    The keys include the prefix. Lookups also accept a `str`.
    """

    _source: object = None

    def __init__(self, pairs: _native.Snapshot) -> None:
        self._pairs = pairs

    @property
    def revision(self) -> int:
        """The revision at which the store had exactly these keys under the prefix."""
        return self._pairs.revision()

    def kv(self, key: Data) -> KeyValue | None:
        """Returns a key with its value, revisions and lease, or None if it does not exist."""
        return self._pairs.pair(key)

    @overload
    def get(self, key: Data, /) -> bytes | None: ...
    @overload
    def get[T](self, key: Data, /, default: bytes | T) -> bytes | T: ...
    def get(self, key: Data, /, default: object = None) -> object:
        """Returns the value of a key, or `default` if it does not exist."""
        value = self._pairs.value(key)
        return default if value is None else value

    def __getitem__(self, key: Data) -> bytes:
        if (value := self._pairs.value(key)) is None:
            raise KeyError(key)
        return value

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._pairs.keys())

    def __len__(self) -> int:
        return self._pairs.count()

    def __repr__(self) -> str:
        return f"<snapshot of {len(self)} keys at revision {self.revision}>"


class Snapshots:
    """Iterates over a mirror. It holds its own position, so any thread or task may ask for the next snapshot.

    It is not a generator, because a wait that is cancelled would end a generator for good.
    """

    def __init__(self, mirror: BaseMirror) -> None:
        self._owner = mirror
        self._position: int | None = None

    def __iter__(self) -> Snapshots:
        return self

    def __next__(self) -> Snapshot:
        mirror = self._owner._mirror
        try:
            pairs = mirror.snapshot() if self._position is None else block(mirror.changed(self._position))
        except Closed:
            raise StopIteration from None
        return self._advance(pairs)

    def __aiter__(self) -> Snapshots:
        return self

    async def __anext__(self) -> Snapshot:
        mirror = self._owner._mirror
        try:
            pairs = mirror.snapshot() if self._position is None else await wait(mirror.changed(self._position))
        except Closed:
            raise StopAsyncIteration from None
        return self._advance(pairs)

    def _advance(self, pairs: _native.Snapshot) -> Snapshot:
        self._position = pairs.version
        return self._owner._wrap(pairs)


class BaseMirror:
    # Otherwise `key in mirror` would iterate, and never return.
    __contains__ = None

    def __init__(self, mirror: _native.Mirror) -> None:
        self._mirror = mirror
        # Marks the snapshots of this mirror, without letting them keep it open.
        self._identity = object()
        # The newest version that `changed` has returned to each caller, and to any of them.
        self._positions: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        self._last_position = 0

    def snapshot(self) -> Snapshot:
        """Returns the current copy. This makes no request, and copies no keys. It may lack the latest writes."""
        # A caller that goes on to `changed` must get the changes that other callers receive meanwhile.
        self._position()
        return self._wrap(self._mirror.snapshot())

    @property
    def age(self) -> float:
        """The copy includes every write that was acknowledged at least this many seconds ago. It can be `inf`."""
        return self._mirror.age()

    @property
    def is_in_contact(self) -> bool:
        """Whether the mirror follows the changes, and its `age` is below five seconds."""
        return self._mirror.is_in_contact()

    def close(self) -> None:
        """Ends the mirror. Earlier snapshots stay readable. Any thread may call this, and it does not block."""
        self._mirror.close()

    def _begin_changed(self, since: Snapshot | None) -> _native.Call[_native.Snapshot]:
        if since is None:
            return self._mirror.changed(self._position())
        if getattr(since, "_source", None) is not self._identity:
            raise create("invalid", f"`since` must be a snapshot of this mirror, not {since!r}")
        return self._mirror.changed(since._pairs.version)

    def _report(self, pairs: _native.Snapshot) -> Snapshot:
        """A change counts as seen only once it is returned, so a wait that is cancelled loses nothing."""
        self._positions[current_caller()] = pairs.version
        self._last_position = max(self._last_position, pairs.version)
        return self._wrap(pairs)

    def _position(self) -> int:
        return self._positions.setdefault(current_caller(), self._last_position)

    def _wrap(self, pairs: _native.Snapshot) -> Snapshot:
        snapshot = Snapshot(pairs)
        snapshot._source = self._identity
        return snapshot

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
