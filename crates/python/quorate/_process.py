"""What the stores of a process share: the log, and the clean-up at exit."""

import atexit
import logging
from threading import Thread, current_thread
from weakref import WeakSet

from . import _native
from ._calls import block
from ._errors import Error

log = logging.getLogger("quorate")

members: set[_native.Store] = set()
"""The running members. This set keeps the garbage collector from ending them."""

holders: dict[object, tuple[_native.Store, Thread]] = {}
"""Keeps each acquired lock or lease alive, and records its store and the thread that acquired it."""

_stores: WeakSet[_native.Store] = WeakSet()


def log_to_stderr(level: str = "info") -> None:
    """Writes the log of this process's clients and members to standard error. Call it at most once."""
    _native.log_to_stderr(level)


def new_store() -> _native.Store:
    """Creates a store that is closed when the interpreter exits, which releases its locks."""
    store = _native.Store()
    _stores.add(store)
    return store


@atexit.register
def _close_stores() -> None:
    # Daemon threads still run, so their locks must not pass to a rival yet.
    busy = {store for store, thread in holders.copy().values() if thread.is_alive() and thread is not current_thread()}
    stores = set(_stores) - busy
    # Members come last, because a client may need them to release its locks.
    for group in (stores - members, stores & members):
        for closing in [store.close() for store in group]:
            try:
                block(closing)
            except Error as error:
                log.warning("a member did not shut down cleanly: %s", error)
