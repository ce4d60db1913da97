//! Locks. Each holder and each waiter has a key in the lock's queue, attached to the lease of its
//! session.
//!
//! The create revision of that key is the fencing token: later entries in the queue have larger ones. A
//! session has at most one entry per lock. Tasks that share a session therefore share the entry: if one of them
//! releases the lock, all of them lose it.

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_types::{
    Acquire, CallOptions, Delete, Error, Guard, Header, Held, KeyRange, KeyValue, Limit, LockKey, LockMode,
    LockState, Revision, WriteAnswer, error::printable, mutant::Mutant,
};
use tokio::task::coop::consume_budget;

pub use super::waiter::Waiter;
#[doc(hidden)]
pub use super::{
    detached::DetachedEntry,
    entry::{CleanUp, EntryClaim},
    own_key::{entry_gone, is_granted_entry},
    queue::queued_key,
};
use super::{
    entry,
    queue::{self, Query, Queue},
    waiter::WaitingCall,
};
use crate::{api::Api, backend::SharedBackend};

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
/// # use quorate_client as quorate;
/// use quorate::{Acquire, CallOptions, LockMode, recipes::lock};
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
    acquire_with(api, acquire, CleanUp::Entry, options).await
}

/// Joins a lock's queue like [`acquire`]. `clean_up` says how the entry is removed if the call fails.
#[doc(hidden)]
pub async fn acquire_with<A: Api>(
    api: &A,
    acquire: Acquire,
    clean_up: CleanUp,
    options: CallOptions,
) -> Result<Waiter<A>, Error> {
    join_queue(&api.shared_backend(), acquire, clean_up, options).await.map(Waiter::new)
}

pub(super) fn join_queue(
    api: &SharedBackend,
    acquire: Acquire,
    clean_up: CleanUp,
    options: CallOptions,
) -> BoxFuture<'_, Result<WaitingCall, Error>> {
    Box::pin(async move {
        consume_budget().await;
        check(&acquire, api.lock_permits_max())?;
        WaitingCall::enqueue(api, acquire, clean_up, options).await
    })
}

/// Acquires a lock if it is free, without waiting. Returns `None` if it is not.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, session: u64)
/// # -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{Acquire, CallOptions, LockMode, recipes::lock};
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
    try_acquire_with(api, acquire, CleanUp::Entry, options).await
}

/// Acquires a free lock like [`try_acquire`]. `clean_up` says how the entry is removed if the call fails.
#[doc(hidden)]
pub async fn try_acquire_with<A: Api>(
    api: &A,
    acquire: Acquire,
    clean_up: CleanUp,
    options: CallOptions,
) -> Result<(Header, Option<Held>), Error> {
    take_if_free(&api.shared_backend(), acquire, clean_up, options).await
}

pub(super) fn take_if_free(
    api: &SharedBackend,
    acquire: Acquire,
    clean_up: CleanUp,
    options: CallOptions,
) -> BoxFuture<'_, Result<(Header, Option<Held>), Error>> {
    Box::pin(async move {
        consume_budget().await;
        check(&acquire, api.lock_permits_max())?;

        // Read before joining, so that a busy lock costs no write.
        let queue = match entry::read_ahead(api, &acquire, &options).await {
            // The lock's name is too long. Prefer the error from reading the session's entry: that read uses a
            // longer key, so its error reports the excess length more accurately.
            Err(error @ Error::TooLarge { .. }) => {
                entry::read_own(api, &acquire, options).await?;
                return Err(error);
            }
            queue => queue?,
        };
        if entry::is_blocked(&queue, &acquire) {
            let own = queue.entries.iter().find(|entry| entry.belongs_to(acquire.session));
            if let Some(own) = own {
                entry::check_mode(own, &acquire)?;
            }
            return Ok((queue.header, None));
        }
        drop(queue);

        // Another caller may join first, so the waiter checks again once it has an entry.
        let waiter = WaitingCall::enqueue(api, acquire, clean_up, options).await?;
        waiter.try_once().await
    })
}

/// Releases a lock, or leaves its queue, provided that the entry identified by `guard` still exists.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, held: quorate_client::Held)
/// # -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, recipes::lock};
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
    if LockKey::name_in(&guard.owner_key).is_none() {
        return Err(not_a_lock_key(&guard.owner_key));
    }

    // The guard keeps a late release from deleting a newer entry with the same key.
    let keys = KeyRange::key(guard.owner_key.clone());
    if !Mutant::UnlockWithoutToken.is_on() {
        options.guards.push(guard);
    }

    let answer = api.delete_with(Delete { keys, prev_kv: false }, options).await?;
    Ok(WriteAnswer { header: answer.header, result: (), write: answer.write })
}

/// Lists the holders and waiters of a lock. If there are more than 10,000, or their values exceed
/// about 2 MiB, only the first ones are returned.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, recipes::lock};
///
/// for entry in lock::inspect(store, &"locks/backup".into(), CallOptions::default()).await?.entries {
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

    let query = Query {
        values: true,
        entries_max: Some(INSPECT_ENTRIES_MAX),
        value_bytes_max: Some(INSPECT_BYTES_MAX),
        ..Query::new(name)
    };
    let Queue { header, entries, more, .. } = queue::read(&api.shared_backend(), &query, options).await?;
    Ok(first_entries(header, entries, more))
}

/// Returns what [`inspect`] would, given all entries of the lock `name` in key order.
#[doc(hidden)]
pub fn state_of(header: Header, name: &[u8], mut pairs: Vec<KeyValue>) -> LockState {
    pairs.sort_by_key(|pair| pair.create_revision);
    let entries = pairs.into_iter().filter_map(|pair| queue::Entry::decode(name, pair)).collect();
    first_entries(header, entries, false)
}

fn first_entries(header: Header, mut entries: Vec<queue::Entry>, more: bool) -> LockState {
    // A read stops only at the end of a page, so it may have passed the limit.
    let more = more || entries.len() > INSPECT_ENTRIES_MAX;
    entries.truncate(INSPECT_ENTRIES_MAX);
    LockState { header, entries: queue::mark_holders(entries), more }
}

/// Returns the fencing tokens of those who held a lock at a revision, in ascending order.
///
/// # Errors
/// Any error from a read at that revision.
#[doc(hidden)]
pub async fn holders_at<A: Api>(
    api: &A,
    name: &Bytes,
    revision: Revision,
    options: CallOptions,
) -> Result<Vec<Revision>, Error> {
    let query = Query { revision, entries_max: Some(INSPECT_ENTRIES_MAX), ..Query::new(name) };
    let queue = queue::read(&api.shared_backend(), &query, options).await?;

    let holders = queue::mark_holders(queue.entries).into_iter().filter(|entry| entry.holds);
    Ok(holders.map(|entry| entry.kv.create_revision).collect())
}

/// Extracts the session from a queue entry's key.
pub(super) fn session_of(owner_key: &Bytes) -> Result<u64, Error> {
    LockKey::decode(owner_key).map(|key| key.session).ok_or_else(|| not_a_lock_key(owner_key))
}

fn not_a_lock_key(key: &Bytes) -> Error {
    Error::Invalid(format!("{} is not a lock key", printable(key)))
}

pub(super) fn check_name(name: &Bytes) -> Result<(), Error> {
    if name.is_empty() { Err(Error::Invalid("the name is empty".into())) } else { Ok(()) }
}

pub(super) fn check(acquire: &Acquire, permits_max: u32) -> Result<(), Error> {
    check_name(&acquire.name)?;
    if acquire.session == 0 {
        return Err(Error::Invalid("the session is 0: open a session or grant a lease first".into()));
    }

    match acquire.mode {
        LockMode::Permits(0) => Err(Error::Invalid("permits is 0: the lock could never be held".into())),
        LockMode::Permits(permits) if permits > permits_max => {
            Err(Error::too_large(Limit::LockPermits, permits_max as usize, permits as usize))
        }
        _ => Ok(()),
    }
}
