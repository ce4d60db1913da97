"""Warns a thread or task that waits for a lock which it holds itself. That lock is renewed, so no TTL ends the wait."""

from dataclasses import dataclass

from ._calls import Poll, poll_blocking
from ._log import log
from ._native import Hold, Store
from ._process import holders
from ._requests import Data

_PATIENCE = 2
"""The seconds before a warning, if the caller's own lock may not be what it waits for."""


@dataclass(frozen=True)
class LockRequest:
    """The options that decide whether one lock waits for another."""

    name: Data
    wait: float | None
    shared: bool = False
    permits: int | None = None

    @property
    def key(self) -> bytes:
        return self.name.encode() if isinstance(self.name, str) else bytes(self.name)

    def is_excluded_by(self, held: list[LockRequest]) -> bool:
        if self.permits:
            return any(len(held) >= (request.permits or 1) for request in [self, *held])
        return not all(self.shared and other.shared for other in held)


async def warn_if_nested(poll: Poll, store: Store, wanted: LockRequest, pending: Hold) -> None:
    """Logs a warning if the caller's own locks keep `pending` from being granted. It may wait for a moment to see."""
    own = [
        (holder.store, holder.request)
        for holder in holders.copy().values()
        if holder.request and holder.request.key == wanted.key and holder.is_held_up(by_blocking=poll is poll_blocking)
    ]
    if not own or wanted.wait == 0:
        return
    if wanted.permits and not wanted.is_excluded_by([held for _, held in own]):
        return

    # Another client may use another cluster, and a shared lock waits only if an exclusive one has queued in between.
    is_certain = wanted.is_excluded_by([held for through, held in own if through is store])
    if is_certain or not await poll(pending.granted(), _PATIENCE):
        log.warning(
            "this thread or task waits for the lock %r, and already holds a lock of that name. "
            "Locks are not reentrant: pass the held lock on instead",
            wanted.name,
            stack_info=True,
        )
