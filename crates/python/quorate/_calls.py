"""The two ways to wait for a call, and the decorator that gives a method both."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from functools import wraps
from types import MethodType
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, get_args, overload
from weakref import WeakKeyDictionary

from ._native import Call, Wakeups

P = ParamSpec("P")
T = TypeVar("T")


def block(call: Call[T], timeout: float | None = None) -> T:
    """Waits for a call in this thread. An exception, such as `KeyboardInterrupt`, cancels the call."""
    try:
        if answer := call.wait(timeout):
            return answer[0]
        raise TimeoutError(f"nothing arrived within {timeout} s")
    finally:
        call.cancel()


class _Waiters:
    """The tasks of one event loop that wait for calls."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.wakeups = Wakeups()
        self.futures: dict[int, asyncio.Future[None]] = {}
        loop.add_reader(self.wakeups.fileno(), self._wake)

    def _wake(self) -> None:
        for key in self.wakeups.take():
            if (future := self.futures.get(key)) and not future.done():
                future.set_result(None)


_waiters: WeakKeyDictionary[asyncio.AbstractEventLoop, _Waiters] = WeakKeyDictionary()


async def wait(call: Call[T]) -> T:
    """Waits for a call in the running event loop. Cancelling the task cancels the call."""
    loop, key = asyncio.get_running_loop(), id(call)
    waiters = _waiters.get(loop) or _waiters.setdefault(loop, _Waiters(loop))
    try:
        # A task whose answers are always ready would otherwise starve the others, and could not be cancelled.
        await asyncio.sleep(0)
        while not (answer := call.poll(waiters.wakeups, key)):
            waiters.futures[key] = woken = loop.create_future()
            await woken
        return answer[0]
    finally:
        waiters.futures.pop(key, None)
        call.cancel()


class Blocking:
    """Marks a class whose requests block."""


class Async:
    """Marks a class whose requests are coroutines."""


class request(Generic[P, T]):
    """Turns a method that starts a call into one that waits for it, in the way that the object's class marks."""

    def __init__(self, start: Callable[Concatenate[Any, P], Call[T]]) -> None:
        @wraps(start)
        def blocking(this: object, /, *args: P.args, **kwargs: P.kwargs) -> T:
            return block(start(this, *args, **kwargs))

        @wraps(start)
        async def coroutine(this: object, /, *args: P.args, **kwargs: P.kwargs) -> T:
            return await wait(start(this, *args, **kwargs))

        # `help` should show the type of the answer.
        signature = inspect.signature(start)
        signature = signature.replace(return_annotation=get_args(signature.return_annotation)[0])
        vars(blocking)["__signature__"] = vars(coroutine)["__signature__"] = signature
        self._blocking, self._coroutine = blocking, coroutine

    @overload
    def __get__(self, this: Blocking, owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, this: Async, owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    @overload
    def __get__(self, this: None, owner: type) -> Callable[..., Any]: ...
    def __get__(self, this: object, owner: type) -> Callable[..., Any]:
        function = self._coroutine if issubclass(owner, Async) else self._blocking
        return function if this is None else MethodType(function, this)
