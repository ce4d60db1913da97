"""Lets SIGINT and SIGTERM end a start that waits for other members.

A web server's handlers only set a flag, which the server reads after its startup. A replica that waits for its peers in
that startup could therefore not be stopped.
"""

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from threading import current_thread, main_thread
from types import FrameType


@contextmanager
def also_on_signal(react: Callable[[], None]) -> Iterator[None]:
    """Calls `react` too, whenever one of the program's handlers for these signals runs."""
    with ExitStack() as stack:
        if current_thread() is main_thread():
            for number in (signal.SIGINT, signal.SIGTERM):
                stack.enter_context(_chained(number, react))
        yield


@contextmanager
def _chained(number: signal.Signals, react: Callable[[], None]) -> Iterator[None]:
    handler = signal.getsignal(number)
    if not callable(handler) or handler is signal.default_int_handler:
        # The signal is ignored, or ends the wait anyway.
        yield
        return

    def both(received: int, frame: FrameType | None) -> None:
        react()
        handler(received, frame)

    signal.signal(number, both)
    try:
        yield
    finally:
        if signal.getsignal(number) is both:
            signal.signal(number, handler)
