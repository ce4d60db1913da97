//! Tells a holder that its key is gone. If an operator deletes the key, the lease stays alive, so keep-alives would never
//! report that.
//!
//! Only two things count as evidence: a linearizable read, and the changes after that read. So a member that lags, a
//! failover or a compaction cannot cause a false alarm. Errors are ignored, because the lease's deadline covers an outage.
//!
//! The key is polled only while its watch is not live, so a holder in a healthy cluster makes no reads.

use std::{future::pending, time::Duration};

use bytes::Bytes;
use futures::{TryStreamExt, future::BoxFuture};
use parking_lot::Mutex;
use quorate_types::{
    CallOptions, Error, Guard, KeyRange, KeyValue, Level, LockKey, Range, Revision, Watch, WatchUpdate,
    error::printable, mutant::Mutant,
};
use tokio::time::{Instant, sleep, sleep_until};

use super::backoff::wait_for_turn;
use crate::{api::Api, backend::SharedBackend, streams::Liveness};

/// The pause after the read or the watch has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// While members refuse the watch, the pause doubles up to this.
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(16);

/// Whether `found`, the pair under the guard's key, is still the entry that was granted. A key that was deleted and put
/// again is another entry. A key that has moved to another lease still blocks the queue, but its holder must stop: that lease
/// can end at any moment, whatever the holder renews.
pub fn is_granted_entry(guard: &Guard, found: Option<&KeyValue>) -> bool {
    found.is_some_and(|kv| kv.create_revision == guard.fencing_token && LockKey::of_entry(kv).is_some())
}

/// Resolves when a holder's entry is gone from the queue of its lock. `ttl` is that of the holder's lease.
pub async fn entry_gone<A: Api>(api: &A, guard: &Guard, ttl: Duration) {
    until_entry_gone(&api.shared_backend(), guard, ttl).await;
}

pub(super) fn until_entry_gone<'a>(
    api: &'a SharedBackend,
    guard: &'a Guard,
    ttl: Duration,
) -> BoxFuture<'a, ()> {
    Box::pin(follow(api, &guard.owner_key, ttl, |found| is_granted_entry(guard, found)))
}

/// Watches `key`, and returns once `is_expected` rejects its state. While the watch is not live, it reads the key at least
/// once per `ttl`.
///
/// `is_expected` receives `None` if the key does not exist. It must not depend on the value, because the reads fetch only
/// the key.
pub(super) async fn follow(
    api: &SharedBackend,
    key: &Bytes,
    ttl: Duration,
    is_expected: impl Fn(Option<&KeyValue>) -> bool + Sync,
) {
    let own = OwnKey { api, key, is_expected: &is_expected, liveness: Mutex::new(None) };
    tokio::select! {
        biased;
        () = own.watch_until_changed() => {}
        () = own.poll_until_changed(ttl), if !Mutant::DeafHolder.is_on() => {}
    }
}

struct OwnKey<'a> {
    api: &'a SharedBackend,
    key: &'a Bytes,
    is_expected: &'a (dyn Fn(Option<&KeyValue>) -> bool + Sync),
    /// The liveness of the key's watch, while there is one.
    liveness: Mutex<Option<Liveness>>,
}

impl OwnKey<'_> {
    /// Keeps a watch on the key, and starts a new one whenever it has ended.
    async fn watch_until_changed(&self) {
        let mut pause = RETRY_PAUSE;
        loop {
            let outcome = self.has_changed().await;
            if self.liveness.lock().take().is_some() {
                pause = RETRY_PAUSE;
            }

            match outcome {
                Ok(true) => return,
                Err(error) if error == Error::user_deleted() => return,
                Err(Error::Overloaded { .. }) if Mutant::DeafHolder.is_on() => pending::<()>().await,
                Err(error @ Error::Overloaded { .. }) => {
                    if pause == RETRY_PAUSE {
                        let key = printable(self.key);
                        tracing::warn!(%key, %error, "cannot watch a key: polling it, and trying again");
                    }
                    sleep(pause).await;
                    pause = (pause * 2).min(REFUSED_PAUSE_MAX);
                }
                // The watch must resume soon, for example once a new password has arrived.
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Reads the key once per `ttl` while its watch is not live. It takes two checks in a row to cause a read, so a
    /// failover that is over within half of `ttl` adds no load.
    async fn poll_until_changed(&self, ttl: Duration) {
        let mut next_check = Instant::now() + ttl / 2;
        let mut was_deaf = false;
        loop {
            sleep_until(next_check).await;
            next_check = Instant::now() + ttl / 2;

            let is_deaf = !self.liveness.lock().as_ref().is_some_and(|is_live| is_live());
            let is_due = is_deaf && was_deaf;
            was_deaf = is_deaf && !is_due;

            if is_due && matches!(self.read().await, Ok(None)) {
                return;
            }
        }
    }

    /// Returns the revision at which the key is as expected, or `None` if it is not.
    async fn read(&self) -> Result<Option<Revision>, Error> {
        wait_for_turn(self.api).await;

        let range = Range { keys_only: true, ..Range::new(KeyRange::key(self.key.clone())) };
        let answer = self.api.range_with(range, Level::Linearizable.into(), CallOptions::default()).await?;
        Ok((self.is_expected)(answer.result.kvs.first()).then_some(answer.header.revision))
    }

    /// Reads the key, and then watches it. Returns false if the watch ends first.
    async fn has_changed(&self) -> Result<bool, Error> {
        let Some(revision) = self.read().await? else { return Ok(true) };

        // Watch from right after the read, so that no change falls between the two.
        let watch = Watch { start_revision: revision + 1, ..Watch::new(KeyRange::key(self.key.clone())) };
        let (mut updates, liveness) = self.api.watch_with_liveness(watch).await?;
        *self.liveness.lock() = Some(liveness);

        while let Some(update) = updates.try_next().await? {
            let WatchUpdate::Events { events, .. } = update else { continue };
            let mut states = events.iter().map(|event| (!event.deleted).then_some(&event.kv));
            if !states.all(self.is_expected) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
