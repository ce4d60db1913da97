//! Tells a holder that its key is gone. If an operator deletes the key, the lease stays alive, so keep-alives would never
//! report that.
//!
//! Only two things count as evidence: a linearizable read, and the changes after that read. So a member that lags, a
//! failover or a compaction cannot cause a false alarm. Errors are ignored, because the lease's deadline covers an outage.
//! A client moves its watches away from a member that has lost touch with its cluster, so the key need not be polled.

use std::time::Duration;

use bytes::Bytes;
use futures::{TryStreamExt, future::BoxFuture};
use quorate_types::{
    CallOptions, Error, Guard, KeyRange, KeyValue, Level, LockKey, Range, Watch, WatchUpdate,
};
use tokio::time::sleep;

use super::backoff::wait_for_turn;
use crate::{api::Api, backend::SharedBackend};

/// The pause after the read or the watch has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Whether `found`, the pair under the guard's key, is still the entry that was granted. A key that was deleted and put
/// again is another entry. A key that has moved to another lease still blocks the queue, but its holder must stop: that lease
/// can end at any moment, whatever the holder renews.
pub fn is_granted_entry(guard: &Guard, found: Option<&KeyValue>) -> bool {
    found.is_some_and(|kv| kv.create_revision == guard.fencing_token && LockKey::of_entry(kv).is_some())
}

/// Resolves when a holder's entry is gone from the queue of its lock.
pub async fn entry_gone<A: Api>(api: &A, guard: &Guard) {
    until_entry_gone(&api.shared_backend(), guard).await;
}

pub(super) fn until_entry_gone<'a>(api: &'a SharedBackend, guard: &'a Guard) -> BoxFuture<'a, ()> {
    Box::pin(follow(api, &guard.owner_key, |found| is_granted_entry(guard, found)))
}

/// Watches `key`, and returns once `is_expected` rejects its state. `is_expected` receives `None` if the key does not
/// exist. It must not depend on the value, because the reads fetch only the key.
pub(super) async fn follow(
    api: &SharedBackend,
    key: &Bytes,
    is_expected: impl Fn(Option<&KeyValue>) -> bool + Sync,
) {
    loop {
        wait_for_turn(api).await;
        match has_changed(api, key, &is_expected).await {
            Ok(true) => return,
            Err(error) if error == Error::user_deleted() => return,
            // The watch must resume soon, for example once a new password has arrived.
            _ => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Reads the key, and then watches it. Returns false if the watch ends first.
async fn has_changed(
    api: &SharedBackend,
    key: &Bytes,
    is_expected: impl Fn(Option<&KeyValue>) -> bool,
) -> Result<bool, Error> {
    let key = KeyRange::key(key.clone());
    let range = Range { keys_only: true, ..Range::new(key.clone()) };
    let answer = api.range_with(range, Level::Linearizable.into(), CallOptions::default()).await?;
    if !is_expected(answer.result.kvs.first()) {
        return Ok(true);
    }

    // Watch from right after the read, so that no change falls between the two.
    let watch = Watch { start_revision: answer.header.revision + 1, ..Watch::new(key) };
    let mut updates = api.watch_with(watch, None).await?;
    while let Some(update) = updates.try_next().await? {
        let WatchUpdate::Events { events, .. } = update else { continue };
        let mut states = events.iter().map(|event| (!event.deleted).then_some(&event.kv));
        if !states.all(&is_expected) {
            return Ok(true);
        }
    }
    Ok(false)
}
