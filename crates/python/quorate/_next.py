"""`next()` of an asyncio stream, which programs either await or use as a blocking call."""

from __future__ import annotations

import dis
from collections.abc import Callable, Coroutine, Generator
from functools import lru_cache
from itertools import pairwise
from types import CodeType
from typing import Any, TypeVar

from ._answers import Event, LeaderAnswer

T = TypeVar("T")

_FIELDS = frozenset(name for kind in (Event, LeaderAnswer) for name in dir(kind) if not name.startswith("_"))


@lru_cache(maxsize=256)
def expects_item(code: CodeType, offset: int) -> bool:
    """Returns whether the code discards or tests the result of the call at `offset`, or reads its fields unawaited.

    Such a call must block at once, so that its `TimeoutError` reaches the handler around it.
    """
    instructions = [each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG"]
    use = next(each for each in instructions if each.offset > offset)
    if not use.opname.startswith(("STORE_FAST", "STORE_DEREF", "STORE_NAME", "STORE_GLOBAL")):
        return use.opname.startswith(("POP_", "TO_BOOL")) or _reads_field(use)
    variable = _variables(use)[0]
    uses = [
        after for load, after in pairwise(instructions) if "LOAD" in load.opname and _variables(load)[-1] == variable
    ]
    return any(map(_reads_field, uses)) and all(each.opname != "GET_AWAITABLE" for each in uses)


def _reads_field(instruction: dis.Instruction) -> bool:
    return instruction.opname == "LOAD_ATTR" and instruction.argval in _FIELDS


def _variables(instruction: dis.Instruction) -> tuple[object, ...]:
    # From Python 3.13 on, one instruction can name two variables.
    return instruction.argval if isinstance(instruction.argval, tuple) and instruction.argval else (instruction.argval,)


class Next(Coroutine[Any, Any, T]):
    """A coroutine for the next item of a stream. If it is used as the item instead, it blocks until that arrives."""

    def __init__(self, wait: Callable[[], Coroutine[Any, Any, T]], block: Callable[[], T]) -> None:
        self._wait, self._block = wait, block
        self._coroutine: Coroutine[Any, Any, T] | None = None
        self._item: tuple[T] | None = None

    def _started(self) -> Coroutine[Any, Any, T]:
        self._coroutine = self._coroutine or self._wait()
        return self._coroutine

    def __await__(self) -> Generator[Any, None, T]:
        return self._started().__await__()

    def send(self, value: Any) -> Any:
        return self._started().send(value)

    def throw(self, *error: Any) -> Any:
        return self._started().throw(*error)

    def close(self) -> None:
        self._started().close()

    def _blocked(self) -> T:
        self._item = self._item or (self._block(),)
        return self._item[0]

    def __getattr__(self, name: str) -> Any:
        # asyncio and debuggers look for attributes such as `cr_frame`, and must not block.
        if name in _FIELDS:
            return getattr(self._blocked(), name)
        if self._coroutine is None:
            raise AttributeError(name)
        return getattr(self._coroutine, name)
