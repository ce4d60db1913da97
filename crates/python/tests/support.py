import asyncio
import os
import time
from functools import wraps
from pathlib import Path

from quorate import Prefix

ROOT = Path(os.environ.get("QUORATE_TEST_SOURCES") or Path(__file__).parents[3])
"""The checkout whose snippets and examples the tests run."""


def in_loop(test):
    return wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def until(condition):
    deadline = time.monotonic() + 60
    while not (found := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.02)
    return found


def queued(store, lock):
    """Counts the holders and waiters of a lock."""
    return store.range(Prefix(f"{lock}/")).count
