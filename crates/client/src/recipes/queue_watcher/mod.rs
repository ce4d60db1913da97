//! Waits until nothing blocks an entry in the queue of a lock. Quorate's locks and etcd's both wait this way.
//!
//! A waiter reads the queue, and watches from right after that revision, so it misses no deletion. It reads only the
//! entries just ahead of its own, so a handover costs the same in a queue of any length.
//!
//! A waiter that is next in line takes the lock as soon as its watch reports the deletion that frees it, so no read
//! delays the handover. The other waiters wait for the deletion that makes them next in line, and then read the queue
//! again. One deletion therefore wakes only two exclusive waiters (no thundering herd). A waiter learns its position
//! only when it reads the queue. If the entries of a semaphore differ in their number of permits, a waiter reads again
//! after the fewest deletions that could free a permit.
//!
//! A read that follows the waiter's own write, or a deletion that it has seen, needs no quorum. It only has to
//! include that change. Any state that does so was current at some moment during the call, so a grant based on it is
//! linearizable. The same holds for a grant based on a watch event. A waiter that was frozen still reads the queue
//! first, because it would otherwise start to work with a lock that it lost long ago.
//!
//! If no member has room for its watches, a waiter keeps its place and polls instead. It tries to watch again after each
//! read of the queue.

mod poll;
mod wait;

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, future::BoxFuture};
use quorate_types::{
    CallOptions, Error, Guard, Header, KeyRange, LeaseId, LockKey, LockMode, Revision, Watch, mutant::Mutant,
};

use self::{
    poll::{Plan, Poll, Probe},
    wait::{Behind, Next, Wait, Watches, Woken},
};
use super::{
    backoff::{Backoff, retry},
    loss::lock_lost,
    queue::{self, Awaited, Blocker, Entry, NEWEST_ENTRIES, Query, Queue},
};
use crate::{
    api::{Api, WatchStream},
    backend::SharedBackend,
};

/// The number of entries that an exclusive waiter reads first. Any entry ahead blocks it, so it reads only enough to get
/// past a few unrelated keys.
const NEWEST_ENTRIES_IF_EXCLUSIVE: u64 = 8;

/// Which of the older keys in a queue block an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BlockedBy {
    /// The entries that exclude this mode.
    Entries(LockMode),
    /// Every older key under `<name>/` blocks the entry, as in etcd. Such a waiter reports no position, so a poll
    /// reads only the blocking key. The waiter runs on a member, where a read needs no round trip from a client, so
    /// it always rereads the queue before it takes the lock, instead of relying on a watch event.
    AnyKey,
}

/// An entry that has joined the queue of the lock `name`.
pub struct WatchedEntry {
    pub name: Bytes,
    pub key: Bytes,
    /// The create revision of the key.
    pub token: Revision,
    pub lease: LeaseId,
    pub blocked_by: BlockedBy,
}

/// What one read of the queue has shown.
pub struct Standing {
    pub header: Header,
    /// The number of entries ahead, or `None` if none of them blocks the entry.
    pub position: Option<u64>,
}

/// Follows an entry to the front of its queue. It only reads and watches.
pub struct QueueWatcher {
    api: SharedBackend,
    entry: WatchedEntry,
    /// The watches and polls that wait for the blocker to be deleted.
    wait: Option<Wait>,
    /// The revision of the change that the next read of the queue must see. If it is 0, that read is linearizable.
    changed_at: Revision,
    /// The backoff between attempts to restart failed watches.
    backoff: Backoff,
    /// Whether the last read found the entry on another lease than its own, or on none.
    pub(super) is_detached: bool,
    /// Whether to log the next refusal of a watch. A member logs none for the calls that it serves.
    pub(super) logs_refusal: bool,
}

// The async methods take `&mut self` so that their futures are `Send`. With `&self` they would not be,
// because a [`WatchStream`] is not `Sync`.
impl QueueWatcher {
    /// Prepares to follow `entry`. `written_at` is the revision at which this call wrote the entry, or 0
    /// if it found the entry.
    pub fn new(api: &impl Api, entry: WatchedEntry, written_at: Revision) -> Self {
        QueueWatcher::on(api.shared_backend(), entry, written_at)
    }

    pub(super) fn on(api: SharedBackend, entry: WatchedEntry, written_at: Revision) -> Self {
        QueueWatcher {
            api,
            entry,
            wait: None,
            changed_at: written_at,
            backoff: Backoff::default(),
            is_detached: false,
            logs_refusal: false,
        }
    }

    /// Reads the queue. If the entry was blocked at the last read, first waits until that may have changed. Retries
    /// while the cluster is unavailable. Cancel-safe.
    ///
    /// # Errors
    /// Those of [`QueueWatcher::why_deleted`], once the entry is gone.
    #[allow(clippy::should_implement_trait, reason = "it returns a future, as a stream's `next` does")]
    pub fn next(&mut self) -> BoxFuture<'_, Result<Standing, Error>> {
        Box::pin(async move {
            while let Some(wait) = &mut self.wait {
                let woken = wait.woken(&self.api).await;
                if let Woken::WatchFailed(error @ Error::Overloaded { .. }) = &woken {
                    if std::mem::take(&mut self.logs_refusal) {
                        tracing::warn!(%error, "cannot watch a lock or an election: polling instead");
                    }
                    wait.stop_watching();
                    continue;
                }

                // The wait is cleared only once it has ended, so that a cancelled call keeps its watches.
                self.wait = None;

                match woken {
                    Woken::Free(header) => return Ok(Standing { header, position: None }),
                    Woken::ReadQueue { changed_at } => {
                        self.changed_at = changed_at;
                        self.backoff = Backoff::default();
                    }
                    Woken::OwnEntryDeleted => return Err(self.why_deleted().await),
                    Woken::WatchFailed(error) => self.backoff.pause_after(&self.api, error).await?,
                }
            }

            self.read_standing().await
        })
    }

    /// Reads the queue. If the entry is blocked, prepares the wait for the next change.
    async fn read_standing(&mut self) -> Result<Standing, Error> {
        let any_key = self.entry.blocked_by == BlockedBy::AnyKey;
        let mode = match self.entry.blocked_by {
            BlockedBy::Entries(mode) => mode,
            BlockedBy::AnyKey => LockMode::Exclusive,
        };

        // `changed_at` serves only this read. If the read is cancelled, the next one is linearizable.
        let min_revision = std::mem::take(&mut self.changed_at);
        let newest = if mode == LockMode::Exclusive { NEWEST_ENTRIES_IF_EXCLUSIVE } else { NEWEST_ENTRIES };
        let mut query = Query {
            created_until: self.entry.token,
            min_revision,
            newest: Some(newest),
            any_key,
            ..Query::new(&self.entry.name)
        };

        loop {
            let Queue { header, entries, keys, skipped, .. } = self.read_ahead(&query).await?;
            let position = skipped + entries.len() as u64;

            if let Some(blocker) = queue::blocker(mode, &entries) {
                let awaited = if any_key {
                    Awaited::Blocker(blocker)
                } else {
                    queue::awaited(mode, blocker, entries, skipped)
                };
                let poll = self.poll_for(&awaited, position, keys, skipped);
                let watches = Some(self.watches_for(awaited, header.revision));
                self.wait = Some(Wait { watches, poll });
                return Ok(Standing { header, position: Some(position) });
            }
            if skipped == 0 {
                return Ok(Standing { header, position: None });
            }

            // The entries just ahead do not block the waiter, but older ones may.
            query.newest = None;
        }
    }

    /// Reads the queue, and keeps only the entries ahead of the waiter's own.
    async fn read_ahead(&mut self, query: &Query) -> Result<Queue, Error> {
        let api = &self.api;
        let linearizable = &Query { min_revision: 0, ..query.clone() };
        let read = || async move {
            match queue::read(api, query, CallOptions::default()).await {
                // The member lags, so fall back to a read that a quorum confirms.
                Err(Error::WaitTimeout { .. }) => {
                    queue::read(api, linearizable, CallOptions::default()).await
                }
                read => read,
            }
        };
        let mut queue = retry(&self.api, read).await?;

        // A key that was deleted and put again is another entry, so the token must match too.
        let is_own =
            |entry: &Entry| entry.kv.key == self.entry.key && entry.kv.create_revision == self.entry.token;
        let dead = || Mutant::LockToDeadSession.is_on().then_some(queue.entries.len());
        let Some(own) = queue.entries.iter().position(is_own).or_else(dead) else {
            return Err(self.why_deleted().await);
        };

        self.is_detached = queue.entries.get(own).is_some_and(|own| own.kv.lease != self.entry.lease);
        queue.entries.truncate(own);
        Ok(queue)
    }

    /// Plans the polls for what the waiter awaits. `keys` and `skipped` are those of the [`Queue`] that it has read.
    fn poll_for(&self, awaited: &Awaited, position: u64, keys: u64, skipped: u64) -> Poll {
        let WatchedEntry { name, key: own_key, token, blocked_by, .. } = &self.entry;
        let of_key = |key: &Bytes| Probe::of_key(key.clone(), *token, position);
        let of_queue = |deletions: u64| {
            Probe::of_queue(LockKey::queue(name), *token, keys.saturating_sub(deletions), skipped + deletions)
        };

        let (plan, blocker) = match awaited {
            Awaited::AnyOf(obstacles) => match &obstacles[..] {
                [key] => (Plan::Next, of_key(key)),
                _ => (Plan::Next, of_queue(1)),
            },
            Awaited::Blocker(Blocker::Key(key)) if *blocked_by == BlockedBy::AnyKey => {
                (Plan::BlockerOnly, of_key(key))
            }
            Awaited::Blocker(Blocker::Key(key)) => (Plan::Behind, of_key(key)),
            Awaited::Blocker(Blocker::Count(count)) => (Plan::Behind, of_queue(*count as u64)),
        };
        Poll::new(plan, blocker, own_key.clone(), position)
    }

    /// Watches what the waiter awaits, and its own entry, for changes after `revision`.
    fn watches_for(&self, awaited: Awaited, revision: Revision) -> Watches {
        let own_key = self.entry.key.clone();
        let queue = LockKey::queue(&self.entry.name);

        // The watches start right after the read, so that they miss no change.
        let changes = |keys| Watch { start_revision: revision + 1, ..Watch::new(keys) };
        let deletions = |keys| self.watch(Watch { no_put: true, ..changes(keys) });

        // A waiter that is next in line needs only one watch, on the whole queue.
        let blocker = match awaited {
            Awaited::AnyOf(obstacles) => {
                let changes = self.watch(changes(queue));
                let awake = self.api.env().now();
                return Watches::Next(Next { own_key, obstacles, changes, awake });
            }
            Awaited::Blocker(blocker) => blocker,
        };

        // A waiter further back watches its own key, and the keys whose deletions it counts.
        let (keys, name, deletions_left) = match blocker {
            Blocker::Key(key) => (KeyRange::key(key), None, 1),
            Blocker::Count(count) => (queue, Some(self.entry.name.clone()), count),
        };
        Watches::Behind(Behind {
            own_deletion: deletions(KeyRange::key(own_key.clone())),
            own_key,
            name,
            deletions_left,
            deletions: deletions(keys),
        })
    }

    /// Returns a stream that starts `watch` when it is first read, so that a watch that cannot start does not keep the
    /// waiter from polling the queue.
    fn watch(&self, watch: Watch) -> WatchStream {
        let api = self.api.clone();
        async move { api.watch_with(watch, None).await }.try_flatten_stream().boxed()
    }

    /// Finds out why the entry is gone. Returns `LeaseNotFound` if its lease has ended, and `LockLost` if only its key
    /// was deleted.
    pub fn why_deleted(&mut self) -> BoxFuture<'_, Error> {
        Box::pin(async move {
            let lease = || self.api.time_to_live(self.entry.lease, None, CallOptions::default());
            match retry(&self.api, lease).await {
                Ok(_) => {
                    lock_lost(Guard { owner_key: self.entry.key.clone(), fencing_token: self.entry.token })
                }
                Err(error) => error,
            }
        })
    }
}
