//! Locks. Each holder and each waiter has a key in the lock's queue, attached to the lease of its
//! session.
//!
//! The create revision of that key is the fencing token: later entries in the queue have larger ones. A
//! session has at most one entry per lock. Tasks that share a session therefore share the entry: if one task
//! gives up or releases the lock, all of them lose it.
//!
//! A waiter watches its own key and the one that blocks it, starting right after the revision at which it
//! read the queue, so it misses no deletion. Among exclusive waiters one deletion wakes one waiter (no
//! thundering herd), which then reads the queue again. It reads only the entries just ahead of its own, so a
//! handover costs the same in a queue of any length. As a consequence, a waiter learns its position only when
//! it reads the queue, not each time an entry far ahead leaves.

use std::future::Future;

use bytes::Bytes;
use futures::{
    StreamExt, TryFutureExt,
    stream::{self, Stream},
};
use quorate_types::{
    Acquire, CallOptions, Compare, CompareTarget, Delete, Error, Guard, Header, Held, KeyRange, KeyValue,
    Level, LockKey, LockMode, LockProgress, LockState, Op, Operator, Put, Range, Revision, Txn, Watch,
    WatchUpdate, WriteAnswer, error::printable, mutant::Mutant,
};
use tokio::{
    runtime::Handle,
    task::coop::consume_budget,
    time::{Duration, Instant, sleep, sleep_until},
};

use super::{
    backoff::{Backoff, PAUSE_MIN, retry},
    queue::{self, Blocker, Entry, Query, Queue},
};
use crate::api::{Api, WatchStream};

/// The value of `waiting_for` in [`Error::Deadline`] when the lock is not granted in time.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// use quorate_client::{Error, recipes::lock::THE_LOCK};
///
/// match store.lock("jobs/backup").wait(Duration::from_secs(1)).await {
///     Ok(lock) => lock.release().await?,
///     Err(Error::Deadline { waiting_for, .. }) if waiting_for == THE_LOCK => println!("not granted"),
///     Err(error) => return Err(error),
/// }
/// # Ok(()) }
/// ```
pub const THE_LOCK: &str = "the lock";

/// The base interval at which a waiter rereads the queue. Waiters poll because a partitioned member cannot
/// notify its watchers. A waiter with n entries ahead polls every n + 1 intervals, so those near the front
/// react quickly and those further back add little load.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The longest time between two polls. A waiter does not notice when it moves up in the queue, so without a
/// cap its interval would stay long.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The number of entries that a waiter reads first, counting back from its own. It reads the rest only if
/// none of these blocks it. In a long queue that is rare: it happens only if they are all shared, or if the
/// lock has at least this many permits.
const NEWEST_ENTRIES: u64 = 64;

/// The number of attempts to delete an abandoned entry. If all fail, the entry remains until its session
/// ends.
const DELETE_ATTEMPTS: u32 = 5;

/// The maximum number of entries that [`inspect`] returns.
const INSPECT_ENTRIES_MAX: usize = 10_000;
/// The total size of values, in bytes, at which [`inspect`] stops reading.
const INSPECT_BYTES_MAX: usize = 2 << 20;

/// Joins a lock's queue. If the session is already queued, its entry is reused and updated with the new
/// value.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, session: u64)
/// # -> Result<(), quorate_client::Error> {
/// use quorate_client::{Acquire, CallOptions, LockMode, recipes::lock};
///
/// // `session` is the id of a lease that the caller keeps alive.
/// let request = Acquire { name: "schema".into(), session, mode: LockMode::Shared, value: "".into() };
/// let mut waiter = lock::acquire(store, request, CallOptions::default()).await?;
/// println!("{:?}", waiter.next().await?);
/// # Ok(()) }
/// ```
///
/// # Errors
/// `Invalid` for an empty name, a session of 0, 0 permits, or a session that is already queued in another
/// mode; `TooLarge` for more permits than `limits.lock_permits_max` or a name that makes the key too long;
/// `LeaseNotFound` if the session does not exist; any error from a write.
pub async fn acquire<A: Api>(api: &A, acquire: Acquire, options: CallOptions) -> Result<Waiter<A>, Error> {
    consume_budget().await;
    check(&acquire, api.lock_permits_max())?;
    Waiter::enqueue(api, acquire, options).await
}

/// Acquires a lock if it is free, without waiting. Returns `None` if it is not.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, session: u64)
/// # -> Result<(), quorate_client::Error> {
/// use quorate_client::{Acquire, CallOptions, LockMode, recipes::lock};
///
/// let request = Acquire { name: "schema".into(), session, mode: LockMode::Exclusive, value: "".into() };
/// if let (_, Some(held)) = lock::try_acquire(store, request, CallOptions::default()).await? {
///     store.put("schema-version", "2").guarded(held.guard()).await?;
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
/// The same as for [`acquire`].
pub async fn try_acquire<A: Api>(
    api: &A,
    acquire: Acquire,
    options: CallOptions,
) -> Result<(Header, Option<Held>), Error> {
    consume_budget().await;
    check(&acquire, api.lock_permits_max())?;
    let queue = match read_ahead(api, &acquire, &options).await {
        // The lock's name is too long. Prefer the error from reading the session's entry: that read uses a
        // longer key, so its error reports the excess length more accurately.
        Err(error @ Error::TooLarge { .. }) => {
            return Err(own_entry(api, &acquire, options).await.err().unwrap_or(error));
        }
        queue => queue?,
    };
    if is_blocked(&queue, &acquire) {
        let own = queue.entries.iter().find(|entry| entry.session == acquire.session);
        own.map_or(Ok(()), |entry| check_mode(entry, &acquire))?;
        return Ok((queue.header, None));
    }
    drop(queue);
    let mut waiter = Waiter::enqueue(api, acquire, options).await?;
    let Standing { header, blocker, .. } = waiter.standing().await?;
    if blocker.is_none() {
        return Ok((header.clone(), Some(waiter.granted(header))));
    }
    waiter.give_up().await;
    Ok((header, None))
}

/// Reads the entries just ahead of the session's entry, or the newest ones if it has no entry. If none of
/// them blocks the session, reads all entries ahead.
async fn read_ahead<A: Api>(api: &A, acquire: &Acquire, options: &CallOptions) -> Result<Queue, Error> {
    let mut query = Query { newest: Some(NEWEST_ENTRIES), ..Query::new(&acquire.name) };
    let mut queue = queue::read(api, &query, options.clone()).await?;
    if queue.skipped > 0
        && let (_, Some(own)) = own_entry(api, acquire, options.clone()).await?
    {
        query.created_until = own.kv.create_revision;
        queue = queue::read(api, &query, options.clone()).await?;
    }
    if queue.skipped == 0 || is_blocked(&queue, acquire) {
        return Ok(queue);
    }
    query.newest = None;
    queue::read(api, &query, options.clone()).await
}

/// Returns whether the session must wait. A session without an entry counts as last in the queue.
fn is_blocked(queue: &Queue, acquire: &Acquire) -> bool {
    let ahead = queue.entries.iter().take_while(|entry| entry.session != acquire.session).count();
    queue::blocker(acquire.mode, &queue.entries[..ahead]).is_some()
}

/// Releases a lock, or leaves its queue, provided that the entry identified by `guard` still exists.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, held: quorate_client::Held)
/// # -> Result<(), quorate_client::Error> {
/// use quorate_client::{CallOptions, recipes::lock};
///
/// // The session and its other locks are not affected.
/// lock::release(store, held.guard(), CallOptions::default()).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// `LockLost` if the entry is gone (in which case nothing is deleted); `Invalid` if the key is not a lock
/// key.
pub async fn release<A: Api>(
    api: &A,
    guard: Guard,
    mut options: CallOptions,
) -> Result<WriteAnswer<()>, Error> {
    consume_budget().await;
    session_of(&guard.owner_key)?;
    let keys = KeyRange::key(guard.owner_key.clone());
    options.guards.extend(Some(guard).filter(|_| !Mutant::UnlockWithoutToken.is_on()));
    let answer = api.delete_with(Delete { keys, prev_kv: false }, options).await?;
    Ok(WriteAnswer { header: answer.header, result: (), write: answer.write })
}

/// Lists the holders and waiters of a lock. If there are more than 10,000, or their values exceed
/// about 2 MiB, only the first ones are returned.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// use quorate_client::{CallOptions, recipes::lock};
///
/// for entry in lock::inspect(store, &"jobs/backup".into(), CallOptions::default()).await?.entries {
///     println!("{:?} {}", entry.kv.value, if entry.holds { "holds the lock" } else { "is waiting" });
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
/// `Invalid` for an empty name; any error from a linearizable read.
pub async fn inspect<A: Api>(api: &A, name: &Bytes, options: CallOptions) -> Result<LockState, Error> {
    consume_budget().await;
    check_name(name)?;
    let (entries_max, value_bytes_max) = (Some(INSPECT_ENTRIES_MAX), Some(INSPECT_BYTES_MAX));
    let query = Query { values: true, entries_max, value_bytes_max, ..Query::new(name) };
    let Queue { header, mut entries, more, .. } = queue::read(api, &query, options).await?;
    let more = more || entries.len() > INSPECT_ENTRIES_MAX;
    entries.truncate(INSPECT_ENTRIES_MAX);
    Ok(LockState { header, entries: queue::mark_holders(entries), more })
}

/// Extracts the session from a queue entry's key.
pub(super) fn session_of(owner_key: &Bytes) -> Result<u64, Error> {
    let key = LockKey::decode(owner_key);
    key.map(|key| key.session)
        .ok_or_else(|| Error::Invalid(format!("{} is not a lock key", printable(owner_key))))
}

pub(super) fn check_name(name: &Bytes) -> Result<(), Error> {
    if name.is_empty() { Err(Error::Invalid("the name is empty".into())) } else { Ok(()) }
}

fn check(acquire: &Acquire, permits_max: u32) -> Result<(), Error> {
    check_name(&acquire.name)?;
    if acquire.session == 0 {
        return Err(Error::Invalid("the session is 0: open a session or grant a lease first".into()));
    }
    match acquire.mode {
        LockMode::Permits(0) => Err(Error::Invalid("permits is 0: the lock could never be held".into())),
        LockMode::Permits(permits) if permits > permits_max => {
            Err(Error::too_large("limits.lock_permits_max", permits_max as usize, permits as usize))
        }
        _ => Ok(()),
    }
}

fn check_mode(entry: &Entry, acquire: &Acquire) -> Result<(), Error> {
    if entry.mode == acquire.mode {
        return Ok(());
    }
    let (has, requested) = (entry.mode, acquire.mode);
    Err(Error::Invalid(format!(
        "the session is already in this queue as {has}, not as {requested}: use another session"
    )))
}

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
    acquire: Acquire,
    key: Bytes,
    /// The create revision of the entry: its fencing token. 0 until the entry is known to exist.
    token: Revision,
    state: State,
    /// The watches that wait for the blocker to be deleted.
    wait: Option<Wait>,
    /// The position most recently returned by [`Waiter::next`].
    reported: Option<u64>,
    /// The backoff between attempts to restart failed watches.
    backoff: Backoff,
    runtime: Handle,
}

/// Determines what is deleted if the waiter is dropped.
enum State {
    /// The write that creates the entry was sent after revision `after`. It may or may not have been applied.
    Requested { after: Revision },
    /// The session already had an entry. Another task that shares the session may hold the lock with it, so
    /// the entry is kept.
    Reused,
    /// The entry is waiting in the queue or has just been created.
    Queued,
    /// The lock is granted, or the entry is gone.
    Done,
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
    /// Reuses the session's entry, or creates one.
    async fn enqueue(api: &A, acquire: Acquire, options: CallOptions) -> Result<Waiter<A>, Error> {
        let Acquire { name, session, mode, .. } = &acquire;
        let key = LockKey { name: name.clone(), session: *session, mode: *mode }.encode();
        let (revision, found) = own_entry(api, &acquire, options.clone()).await?;
        let mut waiter = Waiter {
            api: api.clone(),
            acquire,
            key,
            token: 0,
            state: State::Reused,
            wait: None,
            reported: None,
            backoff: Backoff::default(),
            runtime: Handle::current(),
        };
        let entry = match found {
            Some(entry) => entry,
            None => {
                // Set before the write: the entry may exist even if this future is dropped.
                waiter.state = State::Requested { after: revision };
                match waiter.create_entry(options.clone()).await {
                    Ok(Some(token)) => {
                        (waiter.token, waiter.state) = (token, State::Queued);
                        return Ok(waiter);
                    }
                    Ok(None) => {
                        waiter.state = State::Reused;
                        let (_, found) = own_entry(api, &waiter.acquire, options.clone()).await?;
                        found.ok_or_else(|| foreign_keys(&waiter.acquire))?
                    }
                    Err(error) => {
                        if !error.maybe_committed() {
                            waiter.state = State::Done;
                        }
                        return Err(error);
                    }
                }
            }
        };
        waiter.token = entry.kv.create_revision;
        waiter.update_value(entry.kv, options).await?;
        Ok(waiter)
    }

    /// Creates the entry and returns its create revision. Returns `None` if the session has one
    /// already.
    async fn create_entry(&mut self, options: CallOptions) -> Result<Option<Revision>, Error> {
        let (key, value, lease) = (self.key.clone(), self.acquire.value.clone(), self.acquire.session);
        let put = Op::Put(Put { key, value, lease, prev_kv: false });
        let compares = own_keys(&self.acquire).map(|keys| created(keys, Operator::Equal, 0)).into();
        let txn = Txn { compares, then_ops: vec![put], else_ops: Vec::new() };
        let answer = self.api.txn_with(txn, options).await?;
        Ok(answer.result.succeeded.then_some(answer.header.revision))
    }

    /// Updates a reused entry with the newly requested value.
    async fn update_value(&mut self, entry: KeyValue, mut options: CallOptions) -> Result<(), Error> {
        if entry.value == self.acquire.value {
            return Ok(());
        }
        options.guards.push(Guard { owner_key: entry.key.clone(), fencing_token: entry.create_revision });
        let value = self.acquire.value.clone();
        let put = Put { key: entry.key, value, lease: entry.lease, prev_kv: false };
        self.api.put_with(put, options).await.map(drop)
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
            self.state = State::Done;
        }
        next
    }

    async fn progress(&mut self) -> Result<LockProgress, Error> {
        loop {
            if let Some(wait) = &mut self.wait {
                let woken = wait.woken().await;
                self.wait = None;
                match woken {
                    Woken::ReadQueue => self.backoff = Backoff::default(),
                    Woken::OwnEntryDeleted => return Err(self.why_deleted().await),
                    Woken::WatchFailed(error) => self.backoff.pause_after(&self.api, error).await?,
                }
            }
            let Standing { header, blocker, position, .. } = self.standing().await?;
            let Some(blocker) = blocker else {
                return Ok(LockProgress::Granted(self.granted(header)));
            };
            self.state = State::Queued;
            self.wait = Some(self.wait_for(blocker, header.revision, position));
            if self.reported.replace(position) != Some(position) {
                return Ok(LockProgress::Queued { owner_key: self.key.clone(), position });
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
        if let Some(deletion) = self.deletion() {
            self.state = State::Done;
            deletion.await;
        }
    }

    fn granted(&mut self, header: Header) -> Held {
        self.state = State::Done;
        Held { owner_key: self.key.clone(), fencing_token: self.token, header }
    }

    /// Reads the entries just ahead of the waiter. If none of them blocks it, reads all entries ahead of it.
    async fn standing(&mut self) -> Result<Standing, Error> {
        let all = Query { created_until: self.token, ..Query::new(&self.acquire.name) };
        let newest = Query { newest: Some(NEWEST_ENTRIES), ..all.clone() };
        let standing = self.standing_in(&newest).await?;
        match standing {
            Standing { blocker: None, is_complete: false, .. } => self.standing_in(&all).await,
            standing => Ok(standing),
        }
    }

    async fn standing_in(&mut self, query: &Query) -> Result<Standing, Error> {
        let read = || queue::read(&self.api, query, CallOptions::default());
        let Queue { header, entries, skipped, .. } = retry(&self.api, read).await?;
        let is_own = |entry: &Entry| entry.kv.key == self.key && entry.kv.create_revision == self.token;
        let dead = || Mutant::LockToDeadSession.is_on().then_some(entries.len());
        match entries.iter().position(is_own).or_else(dead) {
            Some(position) => Ok(Standing {
                header,
                blocker: queue::blocker(self.acquire.mode, &entries[..position]),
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
            Blocker::Count(count) => (LockKey::queue(&self.acquire.name), count),
        };
        let own_deletion = self.watch_deletions(KeyRange::key(self.key.clone()), revision);
        let deletions = self.watch_deletions(keys, revision);
        let intervals = u32::try_from(position).map_or(u32::MAX, |position| position.saturating_add(1));
        Wait {
            own_key: self.key.clone(),
            own_deletion,
            name: self.acquire.name.clone(),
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
        let lease = || self.api.time_to_live(self.acquire.session, None, CallOptions::default());
        match retry(&self.api, lease).await {
            Ok(_) => Error::LockLost { owner_key: self.key.clone(), token: self.token, current_token: 0 },
            Err(error) => error,
        }
    }

    /// Returns a future that deletes the entry, or `None` if this waiter has nothing to delete. The deletion
    /// checks the create revision, to protect an entry that another task in the same session created under
    /// the same key.
    fn deletion(&self) -> Option<impl Future<Output = ()> + Send + 'static> {
        let keys = KeyRange::key(self.key.clone());
        let is_own = match self.state {
            State::Requested { after } => created(keys.clone(), Operator::Greater, after),
            State::Queued => created(keys.clone(), Operator::Equal, self.token),
            State::Reused | State::Done => return None,
        };
        let delete = Op::Delete(Delete { keys, prev_kv: false });
        let txn = Txn { compares: vec![is_own], then_ops: vec![delete], else_ops: Vec::new() };
        let api = self.api.clone();
        Some(async move {
            for attempt in 0..DELETE_ATTEMPTS {
                match api.txn_with(txn.clone(), CallOptions::default()).await {
                    Ok(_) => return,
                    Err(error) => tracing::debug!(%error, attempt, "cannot leave the lock queue"),
                }
                sleep(PAUSE_MIN * 2_u32.pow(attempt)).await;
            }
        })
    }
}

impl<A: Api> Drop for Waiter<A> {
    fn drop(&mut self) {
        if let Some(deletion) = self.deletion() {
            self.runtime.spawn(deletion);
        }
    }
}

/// Why a wait ended.
enum Woken {
    /// The lock may be free, or a poll is due.
    ReadQueue,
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
            tokio::select! {
                biased;
                update = self.own_deletion.next() => match deleted_keys(update) {
                    Ok(keys) if keys.contains(&self.own_key) && !Mutant::LockToDeadSession.is_on() => {
                        return Woken::OwnEntryDeleted;
                    }
                    Ok(_) => {}
                    Err(woken) => return woken,
                },
                update = self.deletions.next() => match deleted_keys(update) {
                    Ok(keys) => self.deletions_left = self.deletions_left.saturating_sub(self.count(&keys)),
                    Err(woken) => return woken,
                },
                () = sleep_until(self.poll_at) => return Woken::ReadQueue,
            }
            if self.deletions_left == 0 {
                return Woken::ReadQueue;
            }
        }
    }

    /// Counts the keys that are entries in this lock's queue.
    fn count(&self, keys: &[Bytes]) -> usize {
        keys.iter().filter(|key| LockKey::decode(key).is_some_and(|key| key.name == self.name)).count()
    }
}

/// Returns the deleted keys of an update. If the watch has ended, or its next revision is
/// compacted, the queue must be read again.
fn deleted_keys(update: Option<Result<WatchUpdate, Error>>) -> Result<Vec<Bytes>, Woken> {
    match update {
        Some(Ok(WatchUpdate::Events { events, .. })) => {
            Ok(events.into_iter().filter(|event| event.deleted).map(|event| event.kv.key).collect())
        }
        Some(Ok(_)) => Ok(Vec::new()),
        None | Some(Err(Error::Compacted { .. })) => Err(Woken::ReadQueue),
        Some(Err(error)) => Err(Woken::WatchFailed(error)),
    }
}

/// Reads the session's entry, and the revision at which it was read.
async fn own_entry<A: Api>(
    api: &A,
    acquire: &Acquire,
    options: CallOptions,
) -> Result<(Revision, Option<Entry>), Error> {
    let range = Range::new(LockKey::of_session(&acquire.name, acquire.session));
    let answer = api.range_with(range, Level::Linearizable.into(), options).await?;
    let found = answer.result.kvs.into_iter().find_map(|kv| Entry::decode(&acquire.name, kv));
    found.as_ref().map_or(Ok(()), |entry| check_mode(entry, acquire))?;
    Ok((answer.header.revision, found))
}

/// The possible keys of the session's entry, one range per mode.
fn own_keys(acquire: &Acquire) -> [KeyRange; 3] {
    let key = |mode| LockKey { name: acquire.name.clone(), session: acquire.session, mode }.encode();
    let own = LockKey::of_session(&acquire.name, acquire.session).start;
    let permits = KeyRange::prefix([&own[..], b"p"].concat());
    [KeyRange::key(key(LockMode::Exclusive)), KeyRange::key(key(LockMode::Shared)), permits]
}

fn foreign_keys(acquire: &Acquire) -> Error {
    let prefix = LockKey::of_session(&acquire.name, acquire.session).start;
    Error::Invalid(format!(
        "unrelated keys exist under the lock's prefix {}: delete them, or rename the lock",
        printable(&prefix)
    ))
}

fn created(keys: KeyRange, operator: Operator, revision: Revision) -> Compare {
    Compare { keys, operator, target: CompareTarget::CreateRevision(revision) }
}
