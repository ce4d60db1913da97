"""`next()` of an asyncio stream, which programs either await or use as a blocking call.

This module exists because two releases disagree. In 0.1.1, the call blocks and returns the item. In 0.1.2, it returns a
coroutine. Programs of both must keep working, so the call returns `Next`, which can be used in either way.

That is not enough for a program that discards the item to skip it, or that catches the `TimeoutError` of the call. For
those, `expects_item` reads the caller's bytecode. It blocks only if the result cannot be awaited anywhere.
"""

from __future__ import annotations

import dis
from collections.abc import Callable, Coroutine, Generator
from functools import lru_cache
from types import CodeType
from typing import Any, TypeVar

from ._answers import Event, LeaderAnswer

T = TypeVar("T")

_FIELDS = frozenset(name for kind in (Event, LeaderAnswer) for name in dir(kind) if not name.startswith("_"))


@lru_cache(maxsize=256)
def expects_item(code: CodeType, offset: int) -> bool:
    """Returns whether every use of the result of the call at `offset` discards it, tests it or reads a field."""
    instructions = [each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG"]
    at = next(index for index, each in enumerate(instructions) if each.offset > offset)
    if not instructions[at].opname.startswith("STORE_FAST"):
        # Other code can await a variable that is global, or shared with a closure.
        return _is_consumed(instructions[at:])
    variable = _variables(instructions[at])[0]
    loads = [(index, _loaded(each)) for index, each in enumerate(instructions) if variable in _loaded(each)]
    # Only the last of two variables that are loaded together is at the top of the stack.
    return all(variable not in names[:-1] and _is_consumed(instructions[index + 1 :]) for index, names in loads)


def _is_consumed(instructions: list[dis.Instruction]) -> bool:
    """Returns whether the instructions begin by discarding a value, testing it, or reading its field."""
    first = instructions[0]
    if first.opname == "LOAD_CONST" and first.argval is None:
        return instructions[1].opname == "IS_OP"
    return first.opname.startswith(("POP_TOP", "POP_JUMP", "TO_BOOL", "UNARY_NOT")) or _reads_field(first)


def _loaded(instruction: dis.Instruction) -> tuple[object, ...]:
    """Returns the local variables that an instruction loads."""
    if "LOAD_FAST" not in instruction.opname:
        return ()
    return _variables(instruction)[1:] if instruction.opname.startswith("STORE") else _variables(instruction)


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
