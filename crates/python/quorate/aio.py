"""Quorate for asyncio. The methods are those of the blocking classes, as coroutines.

    async with quorate.aio.connect("db1:7401,db2:7401,db3:7401") as store:
        async with store.lock("ledger") as lock:
            await lock.put("balance", "150")

A write that is cancelled may still be applied.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextvars import Context
from typing import Any, Self
from weakref import ref

from ._answers import Event, LeaderAnswer, Member, UpdateAnswer
from ._calls import Async, poll_async, wait
from ._cleanup import finish_async
from ._client import BaseClient
from ._holds import CAMPAIGN_PAUSE, BaseLeadership, BaseLease, BaseLock, Hold
from ._mirror import MIRROR_BYTES_MAX, BaseMirror, Snapshot, Snapshots
from ._node import BaseNode
from ._process import holders, new_store
from ._registration import BaseRegistration
from ._requests import Data, Guard, Keys, LevelName
from ._signals import also_on_signal
from ._store import BaseStore
from ._stream import AsyncStream as Stream
from ._update import Change, Update
from ._writes import Writes

__all__ = ["Client", "Leadership", "Lease", "Lock", "Mirror", "Node", "Registration", "Store", "Stream", "connect"]


class _CancelOnLoss:
    """Cancels the current task when a grant is lost, as `asyncio.timeout` does when its time is up.

    A held lock is never collected, so this object must not keep the task: see `Holder`. Only the watcher does, for as
    long as the task can still run.
    """

    def __init__(self, hold: _Hold) -> None:
        task = asyncio.current_task()
        assert task
        self._task, self._has_cancelled = ref(task), False
        self._earlier_requests = task.cancelling()

        # A copy of the task's context could keep a request, and with it the generator that holds the lock.
        self._watcher = ref(Context().run(asyncio.create_task, self._watch(hold, task)))
        task.add_done_callback(self._end_watcher)

    async def _watch(self, hold: _Hold, task: asyncio.Task[Any]) -> None:
        await hold.ended()
        if hold in holders:
            self._has_cancelled = task.cancel()

    def _end_watcher(self, _task: object = None) -> None:
        # The garbage collector also ends blocks whose loop is closed. Cancelling a task of that loop would raise.
        if (watcher := self._watcher()) and not watcher.get_loop().is_closed():
            watcher.cancel()

    def stop(self) -> bool:
        """Stops watching. Returns whether the loss, and nothing else, has cancelled the task."""
        self._end_watcher()
        if not (task := self._task()):
            return False

        task.remove_done_callback(self._end_watcher)
        return self._has_cancelled and task.uncancel() <= self._earlier_requests


class _Hold(Hold, Async):
    async def acquire(self) -> Self:
        """Waits for the grant, or raises. Unlike `async with`, this lets no later loss cancel the task."""
        with self._acquiring() as granted:
            await self._warn_if_nested(poll_async)
            self._lease, self._guard = await wait(granted)
        return self

    async def release(self) -> None:
        """Gives the grant up. Raises like `check` if it was lost. A second call does nothing.

        A caller that is being cancelled waits only briefly, and the release goes on in the background.
        """
        if releasing := self._begin_release():
            await finish_async(self._store, releasing)

    async def sleep(self, seconds: float | None = None) -> None:
        """Sleeps, by default forever. Raises like `check` as soon as the grant ends."""
        await poll_async(self._acquired().ended(), seconds)
        self.check()

    async def ended(self) -> None:
        """Waits until the grant is lost or released."""
        await wait(self._acquired().ended())

    async def __aenter__(self) -> Self:
        self._is_for_block = True
        await self.acquire()
        self._on_loss = _CancelOnLoss(self)
        return self

    async def __aexit__(self, _kind: object, raised: BaseException | None, _traceback: object) -> None:
        cancelled_by_loss = self._on_loss.stop() and isinstance(raised, asyncio.CancelledError)
        with self._leaving(raised):
            await self.release()
        if cancelled_by_loss:
            raise self._lost() from raised


class _Updates(Writes):
    async def update(
        self, key: Data, change: Change, *, guards: Iterable[Guard] = (), timeout: float | None = None
    ) -> UpdateAnswer:
        """Replaces a value with `change(value)`, or with `change(None)` if the key is missing. The key keeps its lease.

        If another writer comes first, `change` runs again, but only one of its results is written. If it raises,
        nothing is written. It is a plain function, not a coroutine.

        Updates of one key through one store run in order. The default timeout starts again whenever an earlier one
        succeeds, but `timeout` limits the whole call. Either ends in `Unavailable`.
        """
        return await Update(poll_async, self._store, key, self._all_guards(guards), timeout).run(change)


class Lease(_Hold, BaseLease):
    """A lease that is renewed in the background. A loss cancels its block, which raises `LeaseNotFound`."""


class Lock(_Hold, BaseLock, _Updates):
    """A lock. Its writes are guarded. A loss cancels its block, which raises `LockLost`."""


class Leadership(Lock, BaseLeadership):
    """One term as the leader of an election."""


class Registration(BaseRegistration):
    """A key that is kept until `close`, the end of its block, or the closing of its store."""

    async def close(self) -> None:
        """Deletes the key. If the cluster does not answer, the key expires."""
        if closing := self._begin_close():
            await finish_async(self._store, closing)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class Mirror(BaseMirror):
    """A copy of all keys under a prefix, in this process's memory. It follows their changes in the background.

    `async for snapshot in mirror` yields the current copy, and then the newest one after each change. Several
    changes can arrive as one. The loop outlasts an outage, and ends when the mirror or its store is closed.
    """

    def __aiter__(self) -> AsyncIterator[Snapshot]:
        return Snapshots(self)

    async def sync(self) -> Snapshot:
        """Returns a copy with every write that was acknowledged before this call. It costs a linearizable read."""
        await wait(self._mirror.sync())
        return self.snapshot()

    async def changed(self, timeout: float | None = None, *, since: Snapshot | None = None) -> Snapshot:
        """Waits for a change that the caller has not seen, and returns the newest copy. In a loop, iterate instead.

        Each task sees every newer state. A new task starts after the last change that any call has returned. If each
        of your calls gets a new task, as from `asyncio.create_task` or `wait_for`, pass your last copy as `since`.

        Raises `TimeoutError` after `timeout` seconds, and an `Error` once the mirror has ended. An outage does not
        end it.
        """
        return self._report(await wait(self._begin_changed(since), timeout))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class Store(BaseStore[Lease, Lock, Leadership], _Updates, Async):
    """A `Client` or a `Node`. Tasks and event loops can share it. All times are in seconds."""

    _lease_class = Lease
    _lock_class = Lock
    _leadership_class = Leadership

    async def watch(
        self, keys: Keys, *, from_revision: int = 0, prev_kv: bool = False, cluster_id: int | None = None
    ) -> Stream[Event]:
        """Streams every change after this call returns, or from an earlier revision, across failovers.

        With a stored revision, pass the `cluster_id` of its header. A rebuilt cluster then raises `wrong_cluster`.
        """
        return Stream((await wait(self._store.watch(keys, from_revision, prev_kv, cluster_id)))._feed)

    async def observe(self, name: Data) -> Stream[LeaderAnswer]:
        """Streams the leader of an election, and then every change of the leader or its value."""
        return Stream((await wait(self._store.observe(name)))._feed)

    async def mirror(
        self, prefix: Data, *, bytes_max: int = MIRROR_BYTES_MAX, consistency: LevelName = "linearizable"
    ) -> Mirror:
        """Copies all keys under a prefix into memory, and keeps the copy up to date.

        `bytes_max` limits the keys and values, plus 256 bytes for each pair. Beyond it, the mirror ends with `Invalid`.
        `consistency` is the level of the first copy. With "eventual", a mirror opens even without a quorum.
        """
        return Mirror(await wait(self._store.mirror(prefix, bytes_max, (consistency, None, None, "any"))))

    async def register(self, key: Data, value: Data, *, ttl: float = 10, timeout: float | None = None) -> Registration:
        """Puts a key that outlives this process by `ttl`. If it expires in an outage or is deleted, it is put again.

        With `timeout`, the first put is tried for that many seconds, for example while the cluster starts.
        """
        registration = Registration(self._store, key, value, ttl, timeout)
        with registration._starting() as registered:
            await wait(registered)
        return registration

    async def lead[T](
        self,
        name: Data,
        work: Callable[[Leadership], Awaitable[T]],
        *,
        ttl: float = 10,
        wait: float | None = None,
        value: Data = "",
        progress_timeout: float | None = None,
    ) -> T:
        """Runs `work` each time that this process is elected, until it returns while still the leader.

        A loss cancels `work`. The next campaign begins only after `work` has ended.
        A campaign that is not won within `wait` seconds raises, as in `elect`.
        """
        terms = self._terms(name, value, ttl, wait, progress_timeout)
        while True:
            term, surviving = next(terms)
            with surviving:
                async with term:
                    return await work(term)
            await asyncio.sleep(CAMPAIGN_PAUSE)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class Client(BaseClient, Store):
    """Talks to a cluster over the network. It finds the leader, retries, and fails over."""

    async def close(self) -> None:
        # Unlike a member, a client has no files and ports that the caller may need next.
        await finish_async(self._store, self._begin_close())


class Node(BaseNode, Store):
    """A member of a cluster, inside this process. `Node.start` creates one."""

    @classmethod
    async def start(cls, data_dir: str | os.PathLike[str], *, shared: bool = False, **settings: Any) -> Self:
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
                node.id, node.client_address = await wait(starting)
            except BaseException:
                await node.close()
                raise
        return node

    async def members_changed(self, known: Iterable[Member], *, timeout: float | None = None) -> list[Member]:
        """Waits until `members` differs from `known`, as after a change of the leader, and returns the new list.

        Raises `TimeoutError` after `timeout` seconds.
        """
        return await wait(self._store.members_changed(known), timeout)

    async def leave(self) -> None:
        """Leaves the cluster for good, and closes this node. Its locks and leases end first.

        Raises if this is the only voter, if the others would have no quorum, or if the block of a lock outlasts
        `shutdown_timeout`. The member then keeps running.
        """
        await wait(self._begin_leave())
        await self.close()


connect = Client
