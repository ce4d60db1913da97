"""The methods of clients and members, for both blocking and asyncio programs."""

import os
import socket
from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import partial
from itertools import chain, repeat

from ._answers import Event, GetAnswer, LeaderAnswer, LeaseInfo, Member, RangeAnswer
from ._calls import request
from ._holds import BaseLeadership, BaseLease, BaseLock
from ._native import Call
from ._nesting import LockRequest
from ._process import close
from ._requests import Data, Get, Keys, LevelName, Route
from ._scan import Scan
from ._stream import Stream
from ._writes import Writes


class BaseStore[LeaseT: BaseLease, LockT: BaseLock, LeadershipT: BaseLeadership](Writes):
    _lease_class: type[LeaseT]
    _lock_class: type[LockT]
    _leadership_class: type[LeadershipT]

    @request
    def get(
        self,
        key: Data,
        *,
        consistency: LevelName = "linearizable",
        max_age: float | None = None,
        min_revision: int | None = None,
        route: Route = "any",
        revision: int = 0,
        timeout: float | None = None,
    ) -> Call[GetAnswer]:
        """Reads a key, now or at an earlier `revision`. Raises `Unavailable` rather than weaken the level.

        The level "bounded" needs `max_age`, and "session" needs `min_revision`.
        """
        return self._store.get(key, revision, (consistency, max_age, min_revision, str(route)), (timeout, ()))

    @request
    def range(
        self,
        keys: Keys,
        *,
        limit: int = 0,
        descending: bool = False,
        keys_only: bool = False,
        consistency: LevelName = "linearizable",
        max_age: float | None = None,
        min_revision: int | None = None,
        route: Route = "any",
        revision: int = 0,
        timeout: float | None = None,
    ) -> Call[RangeAnswer]:
        """Reads a `Prefix` or an `Interval`, like `get`.

        Without a `limit`, this returns all keys at one revision, or raises `Invalid` above 256 MiB: use `scan` then.
        With one, members can return fewer keys than it allows, so check `more`.
        """
        at = (consistency, max_age, min_revision, str(route))
        return self._store.range(Get(keys, limit, descending, keys_only), revision, at, (timeout, ()))

    @request
    def scan(
        self,
        keys: Keys,
        *,
        keys_only: bool = False,
        consistency: LevelName = "linearizable",
        max_age: float | None = None,
        min_revision: int | None = None,
        route: Route = "any",
        revision: int = 0,
        timeout: float | None = None,
    ) -> Call[Scan]:
        """Streams a range of any size at one revision. `timeout` limits the wait for each chunk of pairs."""
        at = (consistency, max_age, min_revision, str(route))
        return self._store.scan(keys, keys_only, revision, at, (timeout, ()))

    @request
    def watch(
        self, keys: Keys, *, from_revision: int = 0, prev_kv: bool = False, cluster_id: int | None = None
    ) -> Call[Stream[Event]]:
        """Streams every change after this call returns, or from an earlier revision, across failovers.

        With a stored revision, pass the `cluster_id` of its header. A rebuilt cluster then raises `wrong_cluster`.
        """
        return self._store.watch(keys, from_revision, prev_kv, cluster_id)

    @request
    def compact(self, revision: int, *, timeout: float | None = None) -> Call[None]:
        """Discards the history before a revision."""
        return self._store.compact(revision, (timeout, ()))

    @request
    def grant(self, ttl: float, *, timeout: float | None = None) -> Call[int]:
        """Grants a lease that only `keep_alive` renews, and returns its id."""
        return self._store.grant(ttl, (timeout, ()))

    @request
    def keep_alive(self, lease: int, *, timeout: float | None = None) -> Call[float]:
        """Renews a lease once. Returns its time to live, which counts from before this call."""
        return self._store.keep_alive(lease, (timeout, ()))

    @request
    def time_to_live(self, lease: int, *, timeout: float | None = None) -> Call[LeaseInfo]:
        """Reads the state of a lease."""
        return self._store.time_to_live(lease, (timeout, ()))

    @request
    def revoke(self, lease: int, *, timeout: float | None = None) -> Call[int]:
        """Ends a lease, and returns the number of keys that were deleted with it."""
        return self._store.revoke(lease, (timeout, ()))

    def lease(self, ttl: float = 10, *, progress_timeout: float | None = None) -> LeaseT:
        """Returns a lease for a `with` block, which grants, renews and revokes it."""
        return self._lease_class(self._store, "the lease", partial(self._store.lease, ttl, progress_timeout))

    def lock(
        self,
        name: Data,
        *,
        ttl: float = 10,
        wait: float | None = None,
        value: Data = "",
        shared: bool = False,
        permits: int | None = None,
        progress_timeout: float | None = None,
    ) -> LockT:
        """Returns a lock for a `with` block, which acquires, renews and releases it. It is not reentrant.

        Args:
            ttl: How long the lock outlives a holder that has died.
            wait: How long to wait in the queue before `NotAcquired`. 0 tries once, and None waits forever.
            value: Describes the holder, for `quorate locks`. If it is empty, it names this host and process.
            shared: Admits other shared holders.
            permits: Admits this many holders, as a semaphore does, or fewer if a caller ahead has a lower number.
            progress_timeout: Gives up the lock if the program does not call `progress` for this long.
        """
        value = value or f"{socket.gethostname()}:pid={os.getpid()}"
        start = partial(self._store.lock, (name, value, ttl, wait, shared, permits), progress_timeout, False)
        return self._lock_class(self._store, f"the lock {name!r}", start, LockRequest(name, wait, shared, permits))

    def elect(
        self,
        name: Data,
        *,
        ttl: float = 10,
        wait: float | None = None,
        value: Data = "",
        progress_timeout: float | None = None,
    ) -> LeadershipT:
        """Returns one term of leadership for a `with` block, like `lock`. Observers see `value`."""
        return self._campaign(name, value, ttl, wait, progress_timeout, through_outages=False)

    @request
    def leader(self, name: Data, *, timeout: float | None = None) -> Call[LeaderAnswer]:
        """Reads the leader of an election."""
        return self._store.leader(name, (timeout, ()))

    @request
    def observe(self, name: Data) -> Call[Stream[LeaderAnswer]]:
        """Streams the leader of an election, and then every change of the leader or its value."""
        return self._store.observe(name)

    @request
    def members(self, *, timeout: float | None = None) -> Call[list[Member]]:
        """Lists the members of the cluster, as one member sees them. A `Node` returns its own view at once."""
        return self._store.members((timeout, ()))

    @request
    def ready(self, *, timeout: float | None = None) -> Call[None]:
        """Waits until the cluster serves linearizable reads. Without a timeout, it waits forever."""
        return self._store.ready(timeout)

    @request
    def close(self) -> Call[None]:
        """Releases the store's locks and leases, and ends its streams. A member then shuts down.

        A lock whose block still runs is lost at once, but passes to a rival only when the block ends.

        If the cluster is unreachable, this gives up after 4 s. If the interpreter exits while a daemon thread holds a
        lock, the locks of that store are left to expire.
        """
        return self._begin_close()

    def _begin_close(self) -> Call[None]:
        self._is_closed = True
        return close(self._store)

    def _campaign(
        self,
        name: Data,
        value: Data,
        ttl: float,
        wait: float | None,
        progress_timeout: float | None,
        through_outages: bool,
    ) -> LeadershipT:
        start = partial(self._store.lock, (name, value, ttl, wait, False, None), progress_timeout, through_outages)
        return self._leadership_class(self._store, f"the leadership of {name!r}", start, LockRequest(name, wait))

    def _terms(
        self, name: Data, value: Data, ttl: float, wait: float | None, progress_timeout: float | None
    ) -> Iterator[tuple[LeadershipT, AbstractContextManager[None]]]:
        """Yields the terms of `lead`, each with the handler for its errors."""
        # Without a limit, the first campaign fails in an outage, so that a wrong address shows in the log.
        for through_outages in chain([wait is not None], repeat(True)):
            term = self._campaign(name, value, ttl, wait, progress_timeout, through_outages)
            yield term, term._surviving(through_outages)
