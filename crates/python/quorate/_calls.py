"""The two ways to wait for a call, and the decorator that gives a method both."""

from __future__ import annotations

import asyncio
import inspect
import warnings
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import wraps
from types import MethodType
from typing import Any, Concatenate, Protocol, get_args, overload
from weakref import WeakKeyDictionary, ref

from . import _green
from ._native import Call, Wakeups


def block[T](call: Call[T], timeout: float | None = None) -> T:
    """Waits for a call in this thread. An exception, such as `KeyboardInterrupt`, cancels the call."""
    if answer := poll(call, timeout):
        return answer[0]
    raise TimeoutError(f"nothing arrived within {timeout} s")


def poll[T](call: Call[T], timeout: float | None) -> tuple[T] | None:
    """Waits like `block`, but returns None when the time is up. Other greenlets run meanwhile."""
    try:
        scheduler = _green.scheduler()
        return _green.poll(call, timeout, scheduler) if scheduler else call.wait(timeout)
    finally:
        call.cancel()


class _Waiters:
    """The tasks of one event loop that wait for calls."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.wakeups = Wakeups()
        self.futures: dict[int, asyncio.Future[None]] = {}
        # The loop would keep the context variables of the first caller for good.
        Context().run(loop.add_reader, self.wakeups.fileno(), self._wake)

    def _wake(self) -> None:
        for key in self.wakeups.take():
            if (future := self.futures.get(key)) and not future.done():
                future.set_result(None)


_waiters: WeakKeyDictionary[asyncio.AbstractEventLoop, ref[_Waiters]] = WeakKeyDictionary()
"""Only its loop keeps a value alive, so the tasks that a closed loop leaves pending are collected."""


def _waiters_of(loop: asyncio.AbstractEventLoop) -> _Waiters:
    if not (known := _waiters.get(loop)) or not (waiters := known()):
        waiters = _Waiters(loop)
        _waiters[loop] = ref(waiters)
    return waiters


async def wait[T](call: Call[T], timeout: float | None = None) -> T:
    """Waits for a call in the running event loop. Cancelling the task cancels the call."""
    if answer := await poll_async(call, timeout):
        return answer[0]
    raise TimeoutError(f"nothing arrived within {timeout} s")


async def poll_async[T](call: Call[T], timeout: float | None) -> tuple[T] | None:
    """Waits like `wait`, but returns None when the time is up."""
    loop, key = asyncio.get_running_loop(), id(call)
    deadline = None if timeout is None else loop.time() + timeout
    waiters = _waiters_of(loop)
    try:
        # A task whose answers are always ready would otherwise starve the others, and could not be cancelled.
        await asyncio.sleep(0)
        while not (answer := call.poll(waiters.wakeups, key)):
            waiters.futures[key] = woken = loop.create_future()
            if deadline is None:
                await woken
            elif not (await asyncio.wait([woken], timeout=deadline - loop.time()))[0]:
                break
        return answer
    finally:
        waiters.futures.pop(key, None)
        call.cancel()


class Poll(Protocol):
    """How a coroutine that serves both styles waits for its calls: `poll_async` or `poll_blocking`."""

    async def __call__[T](self, call: Call[T], timeout: float | None) -> tuple[T] | None: ...


async def poll_blocking[T](call: Call[T], timeout: float | None) -> tuple[T] | None:
    """Blocks like `poll`, in a coroutine that `run_blocking` runs."""
    return poll(call, timeout)


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that waits only with `poll_blocking`, and therefore needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as returned:
        result: T = returned.value
        return result
    raise AssertionError("a blocking coroutine was suspended")


def warn_of_blocking() -> None:
    """Warns if a plain `for` blocks an event loop. The warning names the line that called the caller."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    warnings.warn("`for` blocks the event loop: use `async for`", RuntimeWarning, stacklevel=3)


class Iterated:
    """An answer that can be read with `for`, and must know whether it comes from an asyncio store."""

    _is_async = False


class request[**P, T]:
    """Turns a method that starts a call into one that waits for it, in the way that the object's class marks."""

    def __init__(self, start: Callable[Concatenate[Any, P], Call[T]]) -> None:
        @wraps(start)
        def blocking(this: object, /, *args: P.args, **kwargs: P.kwargs) -> T:
            return block(start(this, *args, **kwargs))

        @wraps(start)
        async def coroutine(this: object, /, *args: P.args, **kwargs: P.kwargs) -> T:
            answer = await wait(start(this, *args, **kwargs))
            if isinstance(answer, Iterated):
                answer._is_async = True
            return answer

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


class _Requests:
    def __init_subclass__(cls, **options: Any) -> None:
        """Replaces each `request` with a plain function, which tools such as `unittest.mock` understand."""
        super().__init_subclass__(**options)
        for name in dir(cls):
            if isinstance(inspect.getattr_static(cls, name, None), request):
                setattr(cls, name, getattr(cls, name))


class Blocking(_Requests):
    """Marks a class whose requests block."""


class Async(_Requests):
    """Marks a class whose requests are coroutines."""
