//! The time between two reads of a lock's queue, in which a waiter follows its watches.

use std::future::pending;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use quorate_common::env::{Env, Moment};
use quorate_types::{Error, Header, LockKey, Revision, WatchEvent, WatchUpdate, mutant::Mutant};
use tokio::time::{Duration, timeout};

use super::poll::Poll;
use crate::{api::WatchStream, backend::SharedBackend};

/// A waiter that has not run for this long was frozen. The events that it then finds are of unknown age, and later ones
/// may still be on their way. A waiter that runs looks at the clock twice in this time.
const FROZEN_AFTER: Duration = Duration::from_secs(1);

/// Why a wait ended.
pub(super) enum Woken {
    /// Nothing blocks the entry at the revision of this header.
    Free(Header),
    /// The waiter must read the queue again. `changed_at` is the revision of the change that woke it, or 0 if a poll
    /// is due, the waiter was frozen, or the watch has ended.
    ReadQueue {
        changed_at: Revision,
    },
    OwnEntryDeleted,
    WatchFailed(Error),
}

pub(super) struct Wait {
    /// `None` once a watch was refused.
    pub watches: Option<Watches>,
    pub poll: Poll,
}

pub(super) enum Watches {
    Next(Next),
    Behind(Behind),
}

impl Wait {
    /// Resolves when the wait ends. The watches stay open during a poll. Cancel-safe.
    pub async fn woken(&mut self, api: &SharedBackend) -> Woken {
        let Wait { watches, poll } = self;
        let watched = async {
            match watches {
                Some(Watches::Next(next)) => next.woken(api.env()).await,
                Some(Watches::Behind(behind)) => behind.woken().await,
                None => pending().await,
            }
        };

        tokio::select! {
            biased;
            woken = watched => woken,
            () = poll.read_due(api) => Woken::ReadQueue { changed_at: 0 },
        }
    }

    /// Closes the watches, and relies on polls alone.
    pub fn stop_watching(&mut self) {
        self.watches = None;
        self.poll.replace_watches();
    }
}

/// The wait of an entry that is next in line.
///
/// One watch covers the whole queue. Its events are in order, so when an obstacle is deleted, the waiter knows that its
/// own entry is still there. Two watches could not show that, because either may lag.
pub(super) struct Next {
    pub own_key: Bytes,
    /// The deletion of any of these keys frees the lock.
    pub obstacles: Vec<Bytes>,
    pub changes: WatchStream,
    /// When the waiter last looked at its watch.
    pub awake: Moment,
}

impl Next {
    async fn woken(&mut self, env: &Env) -> Woken {
        loop {
            let update = timeout(FROZEN_AFTER / 2, self.changes.next()).await;

            // Check the clock before the update, because a waiter that was frozen must not trust it.
            let now = env.now();
            if now.since(self.awake) > FROZEN_AFTER {
                return Woken::ReadQueue { changed_at: 0 };
            }
            self.awake = now;

            match update.ok().and_then(|update| self.judge(update)) {
                Some(free @ Woken::Free(_)) => return self.later_objection().unwrap_or(free),
                Some(woken) => return woken,
                None => {}
            }
        }
    }

    /// Looks among the updates that have already arrived for one that speaks against a grant.
    fn later_objection(&mut self) -> Option<Woken> {
        loop {
            let update = self.changes.next().now_or_never()?;
            match self.judge(update) {
                None | Some(Woken::Free(_)) => {}
                objection => return objection,
            }
        }
    }

    /// Decides whether an update ends the wait. Returns `None` if the wait continues.
    fn judge(&self, update: Option<Result<WatchUpdate, Error>>) -> Option<Woken> {
        let (header, events) = match events_of(update) {
            Ok(changes) => changes?,
            Err(woken) => return Some(woken),
        };

        let own = events.iter().find(|event| event.kv.key == self.own_key);
        let is_free = events.iter().any(|event| event.deleted && self.obstacles.contains(&event.kv.key));
        match own.filter(|_| !Mutant::LockToDeadSession.is_on()) {
            Some(own) if own.deleted => Some(Woken::OwnEntryDeleted),
            // The key may have been detached from its lease, which the waiter must know before it takes the lock.
            Some(_) => Some(Woken::ReadQueue { changed_at: header.revision }),
            None => is_free.then_some(Woken::Free(header)),
        }
    }
}

/// The wait of an entry that is further back, for the deletion of its blocker or of its own key.
pub(super) struct Behind {
    pub own_key: Bytes,
    pub own_deletion: WatchStream,
    /// The lock's name, if `deletions` covers its whole queue, where unrelated keys may lie too.
    pub name: Option<Bytes>,
    /// The number of deletions to wait for. Deletions of entries queued later count too, so the waiter may
    /// wake too early and read the queue needlessly. To ignore those deletions, it would have to remember
    /// every entry ahead.
    pub deletions_left: usize,
    pub deletions: WatchStream,
}

impl Behind {
    async fn woken(&mut self) -> Woken {
        loop {
            // The waiter's own key comes first: once it is deleted, the other deletions do not matter.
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

/// Returns the deleted keys of an update, and its revision.
fn deleted_keys(update: Option<Result<WatchUpdate, Error>>) -> Result<(Vec<Bytes>, Revision), Woken> {
    let Some((header, events)) = events_of(update)? else { return Ok((Vec::new(), 0)) };

    let keys = events.into_iter().filter(|event| event.deleted).map(|event| event.kv.key).collect();
    Ok((keys, header.revision))
}

/// Returns the events of an update, if it has any. If the watch has ended, or the store does not have its next revision, the
/// queue must be read again.
fn events_of(update: Option<Result<WatchUpdate, Error>>) -> Result<Option<(Header, Vec<WatchEvent>)>, Woken> {
    match update {
        Some(Ok(WatchUpdate::Events { header, events })) => Ok(Some((header, events))),
        Some(Ok(_)) => Ok(None),
        None | Some(Err(Error::Compacted { .. } | Error::FutureRevision { .. })) => {
            Err(Woken::ReadQueue { changed_at: 0 })
        }
        Some(Err(error)) => Err(Woken::WatchFailed(error)),
    }
}
