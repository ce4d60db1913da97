"""Waiting for calls in greenlets, which share one thread under gevent or a similar library."""

from __future__ import annotations

import inspect
import math
import os
import select
import sys
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from importlib import import_module
from typing import Any, NamedTuple

from ._native import Call, Wakeups

_WAIT_MAX = 3600


class Scheduler(NamedTuple):
    """How the greenlets of this thread wait."""

    hub: object
    wait_readable: Callable[[int, float], object]
    new_event: Callable[[], threading.Event]


def scheduler() -> Scheduler | None:
    """Returns None unless gevent or a similar library shares this thread among its greenlets."""
    if "gevent.hub" in sys.modules and (
        select.select.__module__ == "gevent.select" or isinstance(_gevent().getcurrent(), _gevent().Greenlet)
    ):
        return Scheduler(_gevent().get_hub(), _wait_with_gevent, import_module("gevent.event").Event)
    if not inspect.isfunction(select.select):
        return None
    if select.select.__module__ == "eventlet.green.select":
        hub = import_module("eventlet.hubs").get_hub()
        return Scheduler(hub, _wait_with_select, import_module("eventlet.green.threading").Event)
    # The hub of another library is unknown, so each call gets its own descriptors.
    return Scheduler(object(), _wait_with_select, threading.Event)


def is_in_hub() -> bool:
    """Whether the scheduler's own greenlet runs, which cannot wait. It runs the finalizers of what it drops."""
    if not (found := scheduler()) or "greenlet" not in sys.modules:
        return False
    return sys.modules["greenlet"].getcurrent() is getattr(found.hub, "greenlet", found.hub)


def _gevent() -> Any:
    return import_module("gevent")


def _wait_with_gevent(descriptor: int, seconds: float) -> None:
    # gevent's `select` fails for descriptors above 1023.
    with _gevent().Timeout(seconds, False):
        import_module("gevent.socket").wait_read(descriptor)


def _wait_with_select(descriptor: int, seconds: float) -> None:
    select.select([descriptor], [], [], seconds)


class _Waiters:
    """The greenlets of one hub that wait for calls. One at a time watches the descriptor, and wakes the others."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.wakeups = Wakeups()
        self.events: OrderedDict[int, threading.Event] = OrderedDict()
        self._wait_readable, self._is_watched = scheduler.wait_readable, False

    def wait(self, key: int, seconds: float) -> None:
        if self._is_watched:
            self.events[key].wait(seconds)
        else:
            self._watch(seconds)
        self.events[key].clear()

    def _watch(self, seconds: float) -> None:
        self._is_watched = True
        try:
            self._wait_readable(self.wakeups.fileno(), seconds)
        finally:
            self._is_watched = False
        for key in self.wakeups.take():
            if event := self.events.get(key):
                event.set()

    def remove(self, key: int) -> None:
        del self.events[key]
        if self.events and not self._is_watched:
            next(iter(self.events.values())).set()


_waiters: dict[tuple[int, object], _Waiters] = {}
"""By process and hub, while a call waits. A forked child inherits the hub, but must not use its parent's sockets."""


def poll[T](call: Call[T], timeout: float | None, scheduler: Scheduler) -> tuple[T] | None:
    """Lets other greenlets run until the call has its answer. Returns None when the time is up."""
    owner, key = (os.getpid(), scheduler.hub), id(call)
    deadline = time.monotonic() + (math.inf if timeout is None else timeout)
    waiters = _waiters.get(owner) or _waiters.setdefault(owner, _Waiters(scheduler))
    waiters.events[key] = scheduler.new_event()
    try:
        while not (answer := call.poll(waiters.wakeups, key)) and (left := deadline - time.monotonic()) > 0:
            waiters.wait(key, min(left, _WAIT_MAX))
        return answer
    finally:
        waiters.remove(key)
        if not waiters.events:
            del _waiters[owner]
