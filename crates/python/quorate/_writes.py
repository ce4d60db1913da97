"""The writes, which both stores and locks offer."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from ._answers import DeleteAnswer, PutAnswer, TxnAnswer
from ._calls import request
from ._native import Call, Store
from ._requests import Compare, Data, Delete, Guard, Keys, Op, Put


class Writes:
    """Each write is applied at most once, and returns when a quorum has it on disk."""

    if TYPE_CHECKING:

        @property
        def _store(self) -> Store: ...

    def _all_guards(self, guards: Iterable[Guard]) -> Iterable[Guard]:
        return guards

    @request
    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: float | None = None,
        lease: int = 0,
        prev_kv: bool = False,
        guards: Iterable[Guard] = (),
        timeout: float | None = None,
    ) -> Call[PutAnswer]:
        """Sets a key. It is deleted after `ttl` seconds, or with its `lease`. `prev_kv` asks for the replaced pair."""
        return self._store.put(Put(key, value, lease, prev_kv), ttl, (timeout, self._all_guards(guards)))

    @request
    def delete(
        self, keys: Keys, *, prev_kv: bool = False, guards: Iterable[Guard] = (), timeout: float | None = None
    ) -> Call[DeleteAnswer]:
        """Deletes a key, a `Prefix` or an `Interval`, at one revision. A missing key is not an error."""
        return self._store.delete(Delete(keys, prev_kv), (timeout, self._all_guards(guards)))

    @request
    def txn(
        self,
        when: Iterable[Compare] = (),
        then: Iterable[Op] = (),
        or_else: Iterable[Op] = (),
        *,
        guards: Iterable[Guard] = (),
        timeout: float | None = None,
    ) -> Call[TxnAnswer]:
        """Runs `then` if all conditions in `when` hold, and `or_else` otherwise, at one revision."""
        return self._store.txn(when, then, or_else, (timeout, self._all_guards(guards)))
