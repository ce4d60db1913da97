"""A key that stays registered, apart from how its methods wait."""

from collections.abc import Iterator
from contextlib import contextmanager

from . import _native
from ._errors import Forked
from ._native import Call
from ._process import registrations
from ._requests import Data, Guard


class BaseRegistration:
    def __init__(self, store: _native.Store, key: Data, value: Data, ttl: float, timeout: float | None) -> None:
        self._store, self._hold = store, store.register(key, value, ttl, timeout)

    @property
    def registered(self) -> bool:
        """Whether the key exists and no other client has overwritten it, as far as this process can tell."""
        try:
            return self._hold.remaining() > 0
        except Forked:
            return False

    @contextmanager
    def _starting(self) -> Iterator[Call[tuple[int, Guard | None]]]:
        """Yields the call to wait for. After an exception, a key that is on its way is deleted."""
        try:
            yield self._hold.granted()
            registrations[self._hold] = self._store
        except BaseException:
            self._hold.release()
            raise

    def _begin_close(self) -> Call[None] | None:
        """Returns the call to wait for, unless this process has nothing to delete."""
        try:
            return self._hold.release() if registrations.pop(self._hold, None) else None
        except Forked:
            return None
