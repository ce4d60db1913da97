//! Waits in the queue of a lock.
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
use futures::{
    StreamExt, TryFutureExt,
    stream::{self, Stream},
};
use quorate_types::{
    Acquire, CallOptions, Error, Header, Held, KeyRange, LockKey, LockMode, LockProgress, Revision, Watch,
    WatchUpdate, mutant::Mutant,
};
use tokio::time::{Duration, Instant, sleep_until};

use super::{
    backoff::{Backoff, retry},
    entry::{CleanUp, OwnEntry},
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

/// An entry in a lock's queue that has not been granted yet. Dropping it deletes the entry in the background.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, request: quorate_client::Acquire)
/// # -> Result<(), quorate_client::Error> {
/// use quorate_client::{CallOptions, LockProgress, recipes::lock};
///
/// let mut waiter = lock::acquire(store, request, CallOptions::default()).await?;
/// match waiter.next().await? {
///     LockProgress::Granted(held) => println!("granted with token {}", held.fencing_token),
///     LockProgress::Queued { .. } => waiter.give_up().await,
/// }
/// # Ok(()) }
/// ```
pub struct Waiter<A: Api> {
    api: A,
    entry: OwnEntry<A>,
    /// The watches that wait for the blocker to be deleted.
    wait: Option<Wait>,
    /// The revision of the change that the next read of the queue must see. If it is 0, that read is linearizable.
    changed_at: Revision,
    /// The position most recently returned by [`Waiter::next`].
    reported: Option<u64>,
    /// The backoff between attempts to restart failed watches.
    backoff: Backoff,
}

/// The position of a waiter, and the entry that blocks it.
struct Standing {
    header: Header,
    /// `None` if the lock is granted.
    blocker: Option<Blocker>,
    /// The number of entries ahead.
    position: u64,
    /// Whether all entries ahead were read.
    is_complete: bool,
}

// The async methods take `&mut self` so that their futures are `Send`. With `&self` they would not be,
// because a [`WatchStream`] is not `Sync`.
impl<A: Api> Waiter<A> {
    pub(super) async fn enqueue(
        api: &A,
        acquire: Acquire,
        clean_up: CleanUp,
        options: CallOptions,
    ) -> Result<Waiter<A>, Error> {
        Ok(Waiter::new(api, OwnEntry::join(api, acquire, clean_up, options).await?))
    }

    pub(super) fn new(api: &A, entry: OwnEntry<A>) -> Waiter<A> {
        let (changed_at, backoff) = (entry.created_at(), Backoff::default());
        Waiter { api: api.clone(), entry, wait: None, changed_at, reported: None, backoff }
    }

    /// Takes the lock if nothing blocks this waiter, and otherwise leaves the queue.
    pub(super) async fn try_once(mut self) -> Result<(Header, Option<Held>), Error> {
        let Standing { header, blocker, .. } = self.standing().await?;
        if blocker.is_none() {
            return Ok((header.clone(), Some(self.granted(header).await?)));
        }
        self.entry.found_blocked();
        self.give_up().await;
        Ok((header, None))
    }

    /// Waits for progress: first the position in the queue, then each change of position that the waiter
    /// notices, and finally the grant. Retries while the cluster is unavailable. Cancel-safe: the future can
    /// be dropped and the method called again.
    ///
    /// ```no_run
    /// # async fn example(mut waiter: quorate_client::recipes::lock::Waiter<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// use quorate_client::LockProgress;
    ///
    /// let held = loop {
    ///     match waiter.next().await? {
    ///         LockProgress::Queued { position, .. } => println!("{position} entries ahead"),
    ///         LockProgress::Granted(held) => break held,
    ///     }
    /// };
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound` as soon as the session expires or is closed; `LockLost` if the entry is deleted while
    /// the session is still alive.
    pub async fn next(&mut self) -> Result<LockProgress, Error> {
        let next = self.progress().await;
        if let Err(Error::LeaseNotFound(_) | Error::LockLost { .. }) = &next {
            self.entry.keep();
        }
        next
    }

    async fn progress(&mut self) -> Result<LockProgress, Error> {
        loop {
            if let Some(wait) = &mut self.wait {
                let woken = wait.woken().await;
                self.wait = None;
                match woken {
                    Woken::ReadQueue { changed_at } => {
                        (self.changed_at, self.backoff) = (changed_at, Backoff::default())
                    }
                    Woken::OwnEntryDeleted => return Err(self.why_deleted().await),
                    Woken::WatchFailed(error) => self.backoff.pause_after(&self.api, error).await?,
                }
            }
            let Standing { header, blocker, position, .. } = self.standing().await?;
            let Some(blocker) = blocker else {
                return Ok(LockProgress::Granted(self.granted(header).await?));
            };
            self.entry.found_blocked();
            self.wait = Some(self.wait_for(blocker, header.revision, position));
            if self.reported.replace(position) != Some(position) {
                return Ok(LockProgress::Queued { owner_key: self.entry.key.clone(), position });
            }
        }
    }

    /// Converts the progress into a stream that ends with the grant or the first error.
    ///
    /// ```no_run
    /// # async fn example(waiter: quorate_client::recipes::lock::Waiter<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// use futures::TryStreamExt;
    ///
    /// let mut updates = std::pin::pin!(waiter.into_stream());
    /// while let Some(progress) = updates.try_next().await? {
    ///     println!("{progress:?}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn into_stream(self) -> impl Stream<Item = Result<LockProgress, Error>> + Send {
        stream::unfold(Some(self), |waiter| async {
            let mut waiter = waiter?;
            match waiter.next().await {
                Ok(progress @ LockProgress::Queued { .. }) => Some((Ok(progress), Some(waiter))),
                end => Some((end, None)),
            }
        })
    }

    /// Leaves the queue. Returns once the entry is deleted. If the cluster does not answer, the entry remains
    /// until its session ends.
    ///
    /// ```no_run
    /// # async fn example(mut waiter: quorate_client::recipes::lock::Waiter<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// use quorate_client::LockProgress;
    ///
    /// // With ten or more entries ahead, the wait would be too long.
    /// if let LockProgress::Queued { position: 10.., .. } = waiter.next().await? {
    ///     waiter.give_up().await;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn give_up(mut self) {
        if let Some(removal) = self.entry.removal() {
            removal.await;
        }
    }

    async fn granted(&mut self, header: Header) -> Result<Held, Error> {
        match self.entry.confirm().await {
            Err(Error::LockLost { .. }) => Err(self.why_deleted().await),
            Err(error) => Err(error),
            Ok(()) => Ok(Held { owner_key: self.entry.key.clone(), fencing_token: self.entry.token, header }),
        }
    }

    /// Reads the entries just ahead of the waiter. If none of them blocks it, reads all entries ahead of it.
    async fn standing(&mut self) -> Result<Standing, Error> {
        if let Some(header) = self.entry.found_free.clone() {
            return Ok(Standing { header, blocker: None, position: 0, is_complete: true });
        }
        let (created_until, min_revision) = (self.entry.token, std::mem::take(&mut self.changed_at));
        let all = Query { created_until, min_revision, ..Query::new(&self.entry.acquire.name) };
        let is_exclusive = self.entry.acquire.mode == LockMode::Exclusive;
        let entries = if is_exclusive { NEWEST_ENTRIES_IF_EXCLUSIVE } else { NEWEST_ENTRIES };
        let newest = Query { newest: Some(entries), ..all.clone() };
        let standing = self.standing_in(&newest).await?;
        match standing {
            Standing { blocker: None, is_complete: false, .. } => self.standing_in(&all).await,
            standing => Ok(standing),
        }
    }

    async fn standing_in(&mut self, query: &Query) -> Result<Standing, Error> {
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
        let Queue { header, entries, skipped, .. } = retry(&self.api, read).await?;
        let is_own =
            |entry: &Entry| entry.kv.key == self.entry.key && entry.kv.create_revision == self.entry.token;
        let dead = || Mutant::LockToDeadSession.is_on().then_some(entries.len());
        match entries.iter().position(is_own).or_else(dead) {
            Some(position) => Ok(Standing {
                header,
                blocker: queue::blocker(self.entry.acquire.mode, &entries[..position]),
                position: skipped + position as u64,
                is_complete: skipped == 0,
            }),
            None => Err(self.why_deleted().await),
        }
    }

    /// Watches the blocker and the waiter's entry for deletions after `revision`.
    fn wait_for(&self, blocker: Blocker, revision: Revision, position: u64) -> Wait {
        let (keys, deletions_left) = match blocker {
            Blocker::Key(key) => (KeyRange::key(key), 1),
            Blocker::Count(count) => (LockKey::queue(&self.entry.acquire.name), count),
        };
        let own_deletion = self.watch_deletions(KeyRange::key(self.entry.key.clone()), revision);
        let deletions = self.watch_deletions(keys, revision);
        let intervals = u32::try_from(position).map_or(u32::MAX, |position| position.saturating_add(1));
        Wait {
            own_key: self.entry.key.clone(),
            own_deletion,
            name: self.entry.acquire.name.clone(),
            deletions_left,
            deletions,
            poll_at: Instant::now() + POLL_INTERVAL.saturating_mul(intervals).min(POLL_INTERVAL_MAX),
        }
    }

    /// The stream starts the watch when it is first read, so that a watch that cannot start does not keep the
    /// waiter from polling the queue.
    fn watch_deletions(&self, keys: KeyRange, after: Revision) -> WatchStream {
        let watch = Watch { start_revision: after + 1, no_put: true, ..Watch::new(keys) };
        let api = self.api.clone();
        async move { api.watch_with(watch).await }.try_flatten_stream().boxed()
    }

    /// Finds out why the waiter's entry is gone: its session ended, or its key was deleted.
    async fn why_deleted(&mut self) -> Error {
        let lease = || self.api.time_to_live(self.entry.acquire.session, None, CallOptions::default());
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
    name: Bytes,
    /// The number of deletions to wait for. Deletions of entries queued later count too, so the waiter may
    /// wake too early and read the queue needlessly. To ignore those deletions, it would have to remember
    /// every entry ahead.
    deletions_left: usize,
    deletions: WatchStream,
    poll_at: Instant,
}

impl Wait {
    /// Resolves when the wait ends. Cancel-safe.
    async fn woken(&mut self) -> Woken {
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
                () = sleep_until(self.poll_at) => return Woken::ReadQueue { changed_at: 0 },
            }
            if self.deletions_left == 0 {
                return Woken::ReadQueue { changed_at };
            }
        }
    }

    /// Counts the keys that may have been entries in this lock's queue.
    fn count(&self, keys: &[Bytes]) -> usize {
        keys.iter().filter(|key| LockKey::name_in(key).is_some_and(|name| name == self.name)).count()
    }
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
