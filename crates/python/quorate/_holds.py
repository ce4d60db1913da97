"""Leases, locks and leaderships, apart from how they wait."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from . import _native
from ._calls import Poll, request
from ._errors import Error, Forked, LeaseNotFound, LockLost, can_heal, create
from ._log import log
from ._native import Call
from ._nesting import LockRequest, warn_if_nested
from ._process import Holder, holders
from ._requests import Data, Guard
from ._writes import Writes

CAMPAIGN_PAUSE = 0.25
"""The seconds between two campaigns of `lead`, so that work that always fails does not flood the cluster."""


class Hold:
    """One grant of a lease or a lock. A thread renews it without the GIL."""

    _lost_reason = "lease_not_found"
    _is_for_block = False

    def __init__(
        self, store: _native.Store, what: str, start: Callable[[], _native.Hold], request: LockRequest | None = None
    ) -> None:
        self._store, self._what, self._start = store, what, start
        self._request = request
        self._started: _native.Hold | None = None
        self._lease = 0
        self._guard: Guard | None = None

    @property
    def remaining(self) -> float:
        """The seconds for which this stays held if every renewal fails from now on."""
        try:
            return self._started.remaining() if self._started else 0.0
        except Forked:
            return 0.0

    @property
    def held(self) -> bool:
        """Whether this is held now, by this machine's clock. Once it is lost, it stays lost."""
        return self.remaining > 0

    def check(self) -> None:
        """Raises `LockLost`, or `LeaseNotFound` for a lease, unless this is held."""
        if not self._acquired().remaining():
            raise self._lost()

    def progress(self) -> None:
        """Restarts the `progress_timeout`. Raises like `check`."""
        self.check()
        self._acquired().progress()

    def __repr__(self) -> str:
        return f"<{self._what}, {'held' if self.held else 'not held'}>"

    def _lost(self) -> Error:
        return create(self._lost_reason, f"{self._what} is no longer held: {self._acquired().cause()}")

    def _acquired(self) -> _native.Hold:
        if not (self._started and self._lease):
            raise RuntimeError(f"{self._what} has not been acquired: use `with`, or call `acquire`")
        return self._started

    @contextmanager
    def _acquiring(self) -> Iterator[Call[tuple[int, Guard | None]]]:
        """Yields the call to wait for. After an exception, a grant that is on its way is given up."""
        if self._started:
            raise RuntimeError(f"this object has already asked for {self._what}: get a new one from the store")
        self._started = started = self._start()
        try:
            yield started.granted()
            holders[self] = Holder(self._store, started, is_in_block=self._is_for_block, request=self._request)
        except BaseException:
            self._started, self._lease = None, 0
            started.release()
            raise

    async def _warn_if_nested(self, poll: Poll) -> None:
        if self._request and self._started:
            await warn_if_nested(poll, self._store, self._request, self._started)

    def _begin_release(self) -> Call[None] | None:
        """Returns the call to wait for, unless this process has nothing to release."""
        if holders.pop(self, None) is None:
            return None
        try:
            lost, releasing = None if self.held else self._lost(), self._acquired().release()
        except Forked:
            return None
        if lost:
            raise lost
        return releasing

    @contextmanager
    def _leaving(self, raised: BaseException | None) -> Iterator[None]:
        """Surrounds the release at the end of a block. Only a loss is raised, and it hides no other exception."""
        try:
            yield
        except LockLost, LeaseNotFound:
            if raised is None:
                raise
        except Error as error:
            log.warning("cannot release %s, which will expire: %s", self._what, error)


class BaseLease(Hold):
    @property
    def id(self) -> int:
        """The number to pass as the `lease` of a put."""
        self._acquired()
        return self._lease


class BaseLock(Hold, Writes):
    _lost_reason = "lock_lost"

    @property
    def guard(self) -> Guard:
        """The guard for writes that are not made through this object."""
        self._acquired()
        assert self._guard
        return self._guard

    @property
    def token(self) -> int:
        """The fencing token. Later holders have larger ones."""
        return self.guard.token

    @property
    def lease(self) -> int:
        """The lock's lease. Keys that are put with it are deleted when the lock ends."""
        self._acquired()
        return self._lease

    def _all_guards(self, guards: Iterable[Guard]) -> Iterable[Guard]:
        self.check()
        return (self.guard, *guards)


class BaseLeadership(BaseLock):
    @request
    def proclaim(self, value: Data, *, timeout: float | None = None) -> Call[None]:
        """Changes the value that observers of the election see."""
        self.check()
        return self._store.proclaim(self.guard, value, (timeout, ()))

    @contextmanager
    def _surviving(self, through_outages: bool) -> Iterator[None]:
        """Surrounds one term of `lead`, and swallows the errors that a new campaign can heal."""
        try:
            yield
        except Exception as error:
            # A campaign that waits through outages fails only if waiting cannot help.
            if not can_heal(error, fails_over=self._store.fails_over()) or (through_outages and not self._lease):
                raise
            # The next campaign of a closed store raises `Closed`.
            if not self._store.is_closed():
                log.warning("campaigning again for %s: %s", self._what, error)
