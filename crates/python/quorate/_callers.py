"""Identifies the task, greenlet or thread that makes a call."""

import asyncio
import sys
from threading import current_thread


def current_task() -> asyncio.Task[object] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def current_greenlet() -> object:
    """Returns None in the main greenlet of a thread."""
    current = sys.modules["greenlet"].getcurrent() if "greenlet" in sys.modules else None
    return None if getattr(current, "parent", None) is None else current


def current_caller() -> object:
    """Returns the task that runs now, or else the greenlet, or else the thread."""
    return current_task() or current_greenlet() or current_thread()
