"""The blocking classes. `aio` has their counterparts."""

from __future__ import annotations

import inspect
import os
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Self

from ._answers import Member, UpdateAnswer
from ._calls import Blocking, block, poll, poll_blocking, run_blocking
from ._cleanup import finish
from ._client import BaseClient
from ._holds import CAMPAIGN_PAUSE, BaseLeadership, BaseLease, BaseLock, Hold
from ._mirror import MIRROR_BYTES_MAX, BaseMirror, Snapshot, Snapshots
from ._node import BaseNode
from ._process import new_store
from ._registration import BaseRegistration
from ._requests import Data, Guard, LevelName
from ._signals import also_on_signal
from ._store import BaseStore
from ._update import Change, Update
from ._writes import Writes


class _Hold(Hold, Blocking):
    def acquire(self) -> Self:
        """Waits for the grant, or raises. `with` calls this."""
        with self._acquiring() as granted:
            run_blocking(self._warn_if_nested(poll_blocking))
            self._lease, self._guard = block(granted)
        return self

    def release(self) -> None:
        """Gives the grant up. Raises like `check` if it was lost. A second call does nothing.

        A caller that is being interrupted waits only briefly, and the release goes on in the background.
        """
        if releasing := self._begin_release():
            finish(self._store, releasing)

    def sleep(self, seconds: float | None = None) -> None:
        """Sleeps, by default forever. Raises like `check` as soon as the grant ends."""
        poll(self._acquired().ended(), seconds)
        self.check()

    def __enter__(self) -> Self:
        self._is_for_block = True
        return self.acquire()

    def __exit__(self, _kind: object, raised: BaseException | None, _traceback: object) -> None:
        with self._leaving(raised):
            self.release()


class _Updates(Writes):
    def update(
        self, key: Data, change: Change, *, guards: Iterable[Guard] = (), timeout: float | None = None
    ) -> UpdateAnswer:
        """Replaces a value with `change(value)`, or with `change(None)` if the key is missing. The key keeps its lease.

        If another writer comes first, `change` runs again, but only one of its results is written. If it raises,
        nothing is written.

        Updates of one key through one store run in order. The default timeout starts again whenever an earlier one
        succeeds, but `timeout` limits the whole call. Either ends in `Unavailable`.
        """
        return run_blocking(Update(poll_blocking, self._store, key, self._all_guards(guards), timeout).run(change))


class Lease(_Hold, BaseLease):
    """A lease that is renewed in the background."""


class Lock(_Hold, BaseLock, _Updates):
    """A lock. Its writes are guarded. They raise `LockLost` after a loss, and so does the end of its block."""


class Leadership(Lock, BaseLeadership):
    """One term as the leader of an election."""


class Registration(BaseRegistration):
    """A key that is kept until `close`, the end of its block, or the closing of its store."""

    def close(self) -> None:
        """Deletes the key. If the cluster does not answer, the key expires."""
        if closing := self._begin_close():
            finish(self._store, closing)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Mirror(BaseMirror):
    """A copy of all keys under a prefix, in this process's memory. It follows their changes in the background.

    `for snapshot in mirror` yields the current copy, and then the newest one after each change. Several
    changes can arrive as one. The loop outlasts an outage, and ends when the mirror or its store is closed.
    """

    def __iter__(self) -> Iterator[Snapshot]:
        return Snapshots(self)

    def sync(self) -> Snapshot:
        """Returns a copy with every write that was acknowledged before this call. It costs a linearizable read."""
        block(self._mirror.sync())
        return self.snapshot()

    def changed(self, timeout: float | None = None, *, since: Snapshot | None = None) -> Snapshot:
        """Waits for a change that the caller has not seen, and returns the newest copy. In a loop, iterate instead.

        Each thread or greenlet sees every newer state. A new one starts after the last change that any call has
        returned. If a pool runs your calls in changing threads, pass your last copy as `since`.

        Raises `TimeoutError` after `timeout` seconds, and an `Error` once the mirror has ended. An outage does not
        end it.
        """
        return self._report(block(self._begin_changed(since), timeout))


class Store(BaseStore[Lease, Lock, Leadership], _Updates, Blocking):
    """A `Client` or a `Node`. Threads can share it. All times are in seconds."""

    _lease_class = Lease
    _lock_class = Lock
    _leadership_class = Leadership

    def mirror(
        self, prefix: Data, *, bytes_max: int = MIRROR_BYTES_MAX, consistency: LevelName = "linearizable"
    ) -> Mirror:
        """Copies all keys under a prefix into memory, and keeps the copy up to date.

        `bytes_max` limits the keys and values, plus 256 bytes for each pair. Beyond it, the mirror ends with `Invalid`.
        `consistency` is the level of the first copy. With "eventual", a mirror opens even without a quorum.
        """
        return Mirror(block(self._store.mirror(prefix, bytes_max, (consistency, None, None, "any"))))

    def register(self, key: Data, value: Data, *, ttl: float = 10, timeout: float | None = None) -> Registration:
        """Puts a key that outlives this process by `ttl`. If it expires in an outage or is deleted, it is put again.

        With `timeout`, the first put is tried for that many seconds, for example while the cluster starts.
        """
        registration = Registration(self._store, key, value, ttl, timeout)
        with registration._starting() as registered:
            block(registered)
        return registration

    def lead[T](
        self,
        name: Data,
        work: Callable[[Leadership], T],
        *,
        ttl: float = 10,
        wait: float | None = None,
        value: Data = "",
        progress_timeout: float | None = None,
    ) -> T:
        """Calls `work` each time that this process is elected, until it returns while still the leader.

        After a loss, the leadership's writes, `check` and `sleep` raise `LockLost`, which ends `work`.
        A campaign that is not won within `wait` seconds raises, as in `elect`.
        """
        terms = self._terms(name, value, ttl, wait, progress_timeout)
        while True:
            term, surviving = next(terms)
            with surviving, term:
                result = work(term)
                if inspect.isawaitable(result):
                    raise TypeError("async work would run after the leadership has ended: use quorate.aio")
                return result
            time.sleep(CAMPAIGN_PAUSE)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Client(BaseClient, Store):
    """Talks to a cluster over the network. It finds the leader, retries, and fails over."""

    def close(self) -> None:
        # Unlike a member, a client has no files and ports that the caller may need next.
        finish(self._store, self._begin_close())


class Node(BaseNode, Store):
    """A member of a cluster, inside this process. `Node.start` creates one."""

    @classmethod
    def start(cls, data_dir: str | os.PathLike[str], *, shared: bool = False, **settings: Any) -> Self:
        """Starts a member. `settings` are the keys of the configuration file; without any, it runs alone.

        With `peers` and `advertise_peer`, it bootstraps a cluster, joins it, or replaces its own lost disk. After a
        failure, the error's `start_cause` says why.

        With `shared`, all workers of a web server can make this call. One of them runs the member, and another
        takes it over when that worker ends.

        Two callers are guests, which have full access but never run a shared member: root on another user's data, and
        the owner without addresses if the member has some. While no worker runs, they get `Invalid`, except that the
        owner opens a lone store without ports. Other users always get `Invalid`. To take the last address away from a
        server, restart it instead of reloading it. A shared member cannot `leave`, and errors call it
        `shared-member:1`. Do not run a member in uWSGI's master process, which closes all files when it reloads.

        A start that still waits for other replicas 2 s after SIGINT or SIGTERM raises `Closed`.
        """
        node = cls.__new__(cls)
        store = new_store()
        with also_on_signal(store.interrupt_start):
            starting = node._start(store, data_dir, shared, settings)
            try:
                node.id, node.client_address = block(starting)
            except BaseException:
                node.close()
                raise
        return node

    def members_changed(self, known: Iterable[Member], *, timeout: float | None = None) -> list[Member]:
        """Waits until `members` differs from `known`, as after a change of the leader, and returns the new list.

        Raises `TimeoutError` after `timeout` seconds.
        """
        return block(self._store.members_changed(known), timeout)

    def leave(self) -> None:
        """Leaves the cluster for good, and closes this node. Its locks and leases end first.

        Raises if this is the only voter, if the others would have no quorum, or if the block of a lock outlasts
        `shutdown_timeout`. The member then keeps running.
        """
        block(self._begin_leave())
        self.close()


connect = Client
