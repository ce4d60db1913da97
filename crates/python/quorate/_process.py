"""What the stores of a process share: the grants that are held, and the clean-up after a fork and at exit."""

import asyncio
import atexit
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from threading import Thread, current_thread
from typing import TYPE_CHECKING
from weakref import WeakSet, ref

from . import _native
from ._callers import current_greenlet, current_task
from ._calls import block
from ._errors import Error, Forked
from ._log import log, start_forwarding

if TYPE_CHECKING:
    from ._nesting import LockRequest


def _weak[T](target: T | None) -> ref[T] | None:
    return None if target is None else ref(target)


@dataclass
class Holder:
    """Who uses a lock or a lease.

    The references are weak. A task that has failed keeps its exception, and with it any generator that it was reading.
    If that generator holds the lock, only its collection releases it.
    """

    store: _native.Store
    grant: _native.Hold
    thread: ref[Thread] = field(default_factory=lambda: ref(current_thread()))
    task: ref[asyncio.Task[object]] | None = field(default_factory=lambda: _weak(current_task()))
    greenlet: ref[object] | None = field(default_factory=lambda: _weak(current_greenlet()))
    is_in_block: bool = False
    request: LockRequest | None = None

    def is_held_up(self, *, by_blocking: bool) -> bool:
        """Whether this holder still has its grant, and cannot go on while the caller waits."""
        if self.thread() is not current_thread() or self.greenlet != _weak(current_greenlet()):
            return False
        try:
            return (by_blocking or self.task in (None, _weak(current_task()))) and self.grant.remaining() > 0
        except Forked:
            return False

    def may_be_working(self) -> bool:
        task = self.task() if self.task else None
        in_other_task = task is not None and not task.done() and task is not current_task()
        return self.is_in_block or in_other_task or self.runs_elsewhere()

    def runs_elsewhere(self) -> bool:
        thread = self.thread()
        return thread is not None and thread.is_alive() and thread is not current_thread()


members: WeakSet[_native.Store] = WeakSet()
"""The stores that run a member, or share one."""

_kept: dict[_native.Store, object] = {}
"""Keeps the garbage collector from ending a member. Each value identifies the call that has started it."""

holders: dict[object, Holder] = {}
"""Keeps each acquired lock or lease alive."""

registrations: dict[_native.Hold, _native.Store] = {}
"""Keeps each registered key alive."""

unfinished: deque[_native.Store] = deque(maxlen=16)
"""Keeps the latest stores whose clean-up has outlasted its caller, so that the interpreter's exit waits for them."""

_stores: WeakSet[_native.Store] = WeakSet()


def new_store() -> _native.Store:
    """Creates a store that is closed when the interpreter exits, which releases its locks."""
    start_forwarding()
    store = _native.Store()
    _stores.add(store)
    return store


def keep_member(store: _native.Store, shared_settings: str | None = None) -> None:
    """Keeps a member running until it is closed. A repeated start of a shared one lasts only while it is in use."""
    members.add(store)
    call = (os.getpid(), shared_settings)
    if shared_settings is None or call not in _kept.copy().values():
        _kept[store] = call


class PerProcess:
    """Gives each process a store of its own. A forked child opens one at its first request."""

    _is_closed = False

    def _open(self, open_store: Callable[[], _native.Store], first: _native.Store | None = None) -> None:
        self._open_store, self._stores = open_store, {os.getpid(): first or open_store()}

    @property
    def _store(self) -> _native.Store:
        if store := self._stores.get(os.getpid()):
            return store
        if self._is_closed:
            return next(iter(self._stores.values()))
        opened = self._open_store()
        store = self._stores.setdefault(os.getpid(), opened)
        if store is not opened:
            # Another thread was faster.
            close(opened)
        return store


def release_idle(store: _native.Store, *, is_exiting: bool = False) -> None:
    """Releases the locks and leases of a store under which no work can be running."""
    for holder in holders.copy().values():
        if holder.store is store and (is_exiting or not holder.may_be_working()):
            with suppress(Forked):
                holder.grant.release()


def close(store: _native.Store, *, is_exiting: bool = False) -> _native.Call[None]:
    """Closes a store. A lock whose work may still run counts as lost, but is kept until its holder releases it."""
    members.discard(store)
    _kept.pop(store, None)
    closing = store.close()
    release_idle(store, is_exiting=is_exiting)
    for registration, owner in registrations.copy().items():
        if owner is store:
            registrations.pop(registration, None)
    return closing


def _after_fork() -> None:
    for store in list(_stores):
        store.after_fork()


os.register_at_fork(after_in_child=_after_fork)


@atexit.register
def _close_stores() -> None:
    # Daemon threads still run, so their locks must not pass to a rival yet.
    busy = {holder.store for holder in holders.copy().values() if holder.runs_elsewhere()}
    stores = set(_stores) - busy
    # Members come last, because a client may need them to release its locks.
    for group in (stores.difference(members), stores.intersection(members)):
        for closing in [close(store, is_exiting=True) for store in group]:
            try:
                block(closing)
            except Error as error:
                log.warning("a member did not shut down cleanly: %s", error)
