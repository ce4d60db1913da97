//! Waits until nothing blocks an entry in the queue of a lock. Quorate's locks and etcd's both wait this way.
//!
//! A waiter watches its own key and the one that blocks it, starting right after the revision at which it
//! read the queue, so it misses no deletion. Among exclusive waiters one deletion wakes one waiter (no
//! thundering herd), which then reads the queue again. It reads only the entries just ahead of its own, so a
//! handover costs the same in a queue of any length. As a consequence, a waiter learns its position only when
//! it reads the queue, not each time an entry far ahead leaves.
//!
//! The reads after the waiter's own write and after a deletion need no quorum. Any state that includes that change
//! existed at some moment during the call, so a grant that is read from it is linearizable.

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt};
use quorate_types::{
    CallOptions, Error, Header, KeyRange, LeaseId, Level, LockKey, LockMode, Range, Revision, Watch,
    WatchUpdate, mutant::Mutant,
};
use tokio::time::{Duration, Instant, sleep_until};

use super::{
    backoff::{Backoff, retry},
    queue::{self, Blocker, Entry, NEWEST_ENTRIES, Query, Queue},
};
use crate::api::{Api, WatchStream};

/// The base interval at which a waiter rereads the queue. Waiters poll because a partitioned member cannot
/// notify its watchers. A waiter with n entries ahead polls every n + 1 intervals, so those near the front
/// react quickly and those further back add little load.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The longest time between two polls. A waiter does not notice when it moves up in the queue, so without a
/// cap its interval would stay long.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Any entry ahead blocks an exclusive waiter, so it reads only enough to get past a few unrelated keys.
const NEWEST_ENTRIES_IF_EXCLUSIVE: u64 = 8;

/// Which of the older keys in a queue block an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BlockedBy {
    /// The entries that exclude this mode.
    Entries(LockMode),
    /// Every key under `<name>/`, as in etcd. Such a waiter reports no position, so a poll reads only its blocker.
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
pub struct QueueWatcher<A> {
    api: A,
    entry: WatchedEntry,
    /// The watches that wait for the blocker to be deleted.
    wait: Option<Wait>,
    /// The revision of the change that the next read of the queue must see. If it is 0, that read is linearizable.
    changed_at: Revision,
    /// The backoff between attempts to restart failed watches.
    backoff: Backoff,
}

// The async methods take `&mut self` so that their futures are `Send`. With `&self` they would not be,
// because a [`WatchStream`] is not `Sync`.
impl<A: Api> QueueWatcher<A> {
    /// `written_at` is the revision at which this call wrote the entry, or 0 if it found the entry.
    pub fn new(api: &A, entry: WatchedEntry, written_at: Revision) -> Self {
        QueueWatcher {
            api: api.clone(),
            entry,
            wait: None,
            changed_at: written_at,
            backoff: Backoff::default(),
        }
    }

    /// Reads the queue. If the entry was blocked at the last read, first waits until that may have changed. Retries
    /// while the cluster is unavailable. Cancel-safe.
    ///
    /// # Errors
    /// Those of [`QueueWatcher::why_deleted`], once the entry is gone.
    pub async fn next(&mut self) -> Result<Standing, Error> {
        if let Some(wait) = &mut self.wait {
            let woken = wait.woken(&self.api).await;
            self.wait = None;
            match woken {
                Woken::ReadQueue { changed_at } => {
                    (self.changed_at, self.backoff) = (changed_at, Backoff::default())
                }
                Woken::OwnEntryDeleted => return Err(self.why_deleted().await),
                Woken::WatchFailed(error) => self.backoff.pause_after(&self.api, error).await?,
            }
        }
        let (mode, any_key) = match self.entry.blocked_by {
            BlockedBy::Entries(mode) => (mode, false),
            BlockedBy::AnyKey => (LockMode::Exclusive, true),
        };
        let (created_until, min_revision) = (self.entry.token, std::mem::take(&mut self.changed_at));
        let newest =
            Some(if mode == LockMode::Exclusive { NEWEST_ENTRIES_IF_EXCLUSIVE } else { NEWEST_ENTRIES });
        let mut query =
            Query { created_until, min_revision, newest, any_key, ..Query::new(&self.entry.name) };
        loop {
            let Queue { header, entries, skipped, .. } = self.read_ahead(&query).await?;
            let position = skipped + entries.len() as u64;
            match queue::blocker(mode, &entries) {
                Some(blocker) => {
                    self.wait = Some(self.wait_for(blocker, header.revision, position));
                    return Ok(Standing { header, position: Some(position) });
                }
                None if skipped == 0 => return Ok(Standing { header, position: None }),
                // The entries just ahead do not block the waiter, but older ones may.
                None => query.newest = None,
            }
        }
    }

    /// Reads the queue, and keeps only the entries ahead of the waiter's own.
    async fn read_ahead(&mut self, query: &Query) -> Result<Queue, Error> {
        let (api, linearizable) = (&self.api, &Query { min_revision: 0, ..query.clone() });
        let read = || async move {
            match queue::read(api, query, CallOptions::default()).await {
                // The member lags.
                Err(Error::WaitTimeout { .. }) => {
                    queue::read(api, linearizable, CallOptions::default()).await
                }
                read => read,
            }
        };
        let mut queue = retry(&self.api, read).await?;
        let is_own =
            |entry: &Entry| entry.kv.key == self.entry.key && entry.kv.create_revision == self.entry.token;
        let dead = || Mutant::LockToDeadSession.is_on().then_some(queue.entries.len());
        let Some(own) = queue.entries.iter().position(is_own).or_else(dead) else {
            return Err(self.why_deleted().await);
        };
        queue.entries.truncate(own);
        Ok(queue)
    }

    /// Watches the blocker and the waiter's entry for deletions after `revision`.
    fn wait_for(&self, blocker: Blocker, revision: Revision, position: u64) -> Wait {
        let (keys, name, deletions_left) = match blocker {
            Blocker::Key(key) => (KeyRange::key(key), None, 1),
            Blocker::Count(count) => (LockKey::queue(&self.entry.name), Some(self.entry.name.clone()), count),
        };
        let polled_blocker = (self.entry.blocked_by == BlockedBy::AnyKey).then(|| keys.clone());
        let intervals =
            if polled_blocker.is_some() { 1 } else { u32::try_from(position + 1).unwrap_or(u32::MAX) };
        Wait {
            own_key: self.entry.key.clone(),
            own_deletion: self.watch_deletions(KeyRange::key(self.entry.key.clone()), revision),
            name,
            deletions_left,
            deletions: self.watch_deletions(keys, revision),
            poll_at: Instant::now() + POLL_INTERVAL.saturating_mul(intervals).min(POLL_INTERVAL_MAX),
            polled_blocker,
        }
    }

    /// The stream starts the watch when it is first read, so that a watch that cannot start does not keep the
    /// waiter from polling the queue.
    fn watch_deletions(&self, keys: KeyRange, after: Revision) -> WatchStream {
        let watch = Watch { start_revision: after + 1, no_put: true, ..Watch::new(keys) };
        let api = self.api.clone();
        async move { api.watch_with(watch).await }.try_flatten_stream().boxed()
    }

    /// Finds out why the entry is gone. Returns `LeaseNotFound` if its lease has ended, and `LockLost` if only its key
    /// was deleted.
    pub async fn why_deleted(&mut self) -> Error {
        let lease = || self.api.time_to_live(self.entry.lease, None, CallOptions::default());
        match retry(&self.api, lease).await {
            Ok(_) => Error::LockLost {
                owner_key: self.entry.key.clone(),
                token: self.entry.token,
                current_token: 0,
            },
            Err(error) => error,
        }
    }
}

/// Why a wait ended.
enum Woken {
    /// The lock may be free since a deletion at `changed_at`. That is 0 if a poll is due, or the watch has ended.
    ReadQueue {
        changed_at: Revision,
    },
    OwnEntryDeleted,
    WatchFailed(Error),
}

/// Waits for the deletion of the blocker or of the waiter's entry.
struct Wait {
    own_key: Bytes,
    own_deletion: WatchStream,
    /// The lock's name, if `deletions` covers its whole queue, where unrelated keys may lie too.
    name: Option<Bytes>,
    /// The number of deletions to wait for. Deletions of entries queued later count too, so the waiter may
    /// wake too early and read the queue needlessly. To ignore those deletions, it would have to remember
    /// every entry ahead.
    deletions_left: usize,
    deletions: WatchStream,
    poll_at: Instant,
    /// The blocker, if a poll reads only that key.
    polled_blocker: Option<KeyRange>,
}

impl Wait {
    /// Resolves when the wait ends. Cancel-safe.
    async fn woken(&mut self, api: &impl Api) -> Woken {
        loop {
            let mut changed_at = 0;
            tokio::select! {
                biased;
                update = self.own_deletion.next() => match deleted_keys(update) {
                    Ok((keys, _)) if keys.contains(&self.own_key) && !Mutant::LockToDeadSession.is_on() => {
                        return Woken::OwnEntryDeleted;
                    }
                    Ok(_) => {}
                    Err(woken) => return woken,
                },
                update = self.deletions.next() => match deleted_keys(update) {
                    Ok((keys, revision)) => {
                        self.deletions_left = self.deletions_left.saturating_sub(self.count(&keys));
                        changed_at = revision;
                    }
                    Err(woken) => return woken,
                },
                () = sleep_until(self.poll_at) => {
                    if !may_exist(api, self.polled_blocker.clone()).await {
                        return Woken::ReadQueue { changed_at: 0 };
                    }
                    self.poll_at = Instant::now() + POLL_INTERVAL;
                }
            }
            if self.deletions_left == 0 {
                return Woken::ReadQueue { changed_at };
            }
        }
    }

    /// Counts the keys that may have been entries in this lock's queue.
    fn count(&self, keys: &[Bytes]) -> usize {
        keys.iter().filter(|key| self.name.is_none() || LockKey::name_in(key) == self.name).count()
    }
}

/// Reads a key, if there is one to read. Returns true if it exists, or if an outage hides it.
async fn may_exist(api: &impl Api, key: Option<KeyRange>) -> bool {
    let Some(key) = key else { return false };
    let range = Range { count_only: true, ..Range::new(key) };
    let read = api.range_with(range, Level::Linearizable.into(), CallOptions::default()).await;
    read.map_or_else(|error| error.is_temporary(api.fails_over()), |answer| answer.result.count > 0)
}

/// Returns the deleted keys of an update, and its last revision. If the watch has ended, or its next revision is
/// compacted, the queue must be read again.
fn deleted_keys(update: Option<Result<WatchUpdate, Error>>) -> Result<(Vec<Bytes>, Revision), Woken> {
    match update {
        Some(Ok(WatchUpdate::Events { events, .. })) => {
            let revision = events.last().map_or(0, |event| event.kv.mod_revision);
            Ok((
                events.into_iter().filter(|event| event.deleted).map(|event| event.kv.key).collect(),
                revision,
            ))
        }
        Some(Ok(_)) => Ok((Vec::new(), 0)),
        None | Some(Err(Error::Compacted { .. })) => Err(Woken::ReadQueue { changed_at: 0 }),
        Some(Err(error)) => Err(Woken::WatchFailed(error)),
    }
}
