"""Passes the log of clients and members to the logger `quorate`."""

import atexit
import logging
from contextlib import suppress
from threading import Thread

from . import _native
from ._errors import Forked
from ._stream import Stream

log = logging.getLogger("quorate")

_LEVELS = {"info": "info", "warning": "warn", "critical": "error", "fatal": "error"}
_FLUSH_SECONDS = 1

_forwarder: Thread | None = None


def log_to_stderr(level: str = "info") -> None:
    """Sends the logger `quorate` to standard error instead of your own handlers. Call it at most once."""
    _native.filter_log(_LEVELS.get(level.lower(), level))
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
    log.addHandler(handler)
    log.setLevel(logging.DEBUG)
    log.propagate = False


def start_forwarding() -> None:
    """Starts the thread, unless this process has it."""
    global _forwarder
    if lines := _native.open_log():
        _forwarder = Thread(target=_forward, args=(Stream(lines),), name="quorate-log", daemon=True)
        _forwarder.start()


def _forward(lines: Stream[tuple[int, str]]) -> None:
    # Unlike a thread, a greenlet survives a fork.
    with suppress(Forked):
        for level, text in lines:
            log.log(level, "%s", text)


@atexit.register
def _flush() -> None:
    _native.close_log()
    if _forwarder:
        _forwarder.join(_FLUSH_SECONDS)
