//! Moves a lock just before or during its holder's guarded write, while the holder's own clock says that all is well.
//!
//! A write that the network delays is in the same position. But the proxies cannot tell one client's write from its
//! rival's requests, and a user's own cluster has no proxies. So the run deletes the holder's key itself. The holder
//! cannot know that, so it must not be asked `held` afterwards.
//!
//! Moving the lock before the write finds a client that trusts its clock. Moving it during a series of writes finds
//! one that checks the lock in one request, and writes in another.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use quorate_check::coverage::Guarantee;
use quorate_types::{Compare, CompareTarget, KeyRange, KeyValue, Level, Op, Operator, Range, Revision, Txn};
use rand::RngExt;
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Fleet, checks::violation, driver::Driver, protocol::Request};
use crate::torture::Part;

const STEP: Duration = Duration::from_millis(10);

/// The most writes that race against one deletion. Usually a few are enough, and more would only grow the history.
const RACING_WRITES_MAX: usize = 50;

/// Sends the guarded `write` once the rival has the lock. This catches a client that trusts its own clock.
pub async fn write_late(driver: &mut Driver, lock: &str, token: u64, write: Request<'_>) {
    let fleet = driver.fleet.clone();
    let holder = driver.control().clone();

    // The holder is paused, so that it cannot notice the move. The pause is too short for its own clock to end the hold.
    let deadline = Instant::now() + fleet.ttl() / 3;
    holder.interrupt(Signal::STOP, Some(deadline));
    let has_moved = timeout_at(deadline, move_lock(&fleet, lock, token)).await == Ok(Some(()));

    // The holder finds the request before it can learn anything from the store.
    let resume = async {
        sleep(STEP).await;
        holder.interrupt(Signal::CONT, None);
    };
    let (answer, ()) = tokio::join!(driver.run(Part::Lock, write), resume);

    driver.recorder.chances(Guarantee::Fencing, u64::from(has_moved && answer.is_some()));
}

/// Deletes the holder's key while the holder sends one guarded write after another. This catches a client that checks
/// its lock in one request and writes in the next, because the deletion is almost always ordered between two such
/// requests. Only this hold may write `key`, so that the key's revision shows whether a write followed the deletion.
pub async fn write_while_moving(driver: &mut Driver, lock: &str, token: u64, key: &str) {
    let fleet = driver.fleet.clone();
    let holders_key = find_holders_key(&fleet, lock, token).await;
    let began = Instant::now();
    let is_guarded = write_once(driver, lock, token, key).await;
    let Some(holders_key) = holders_key.filter(|_| is_guarded) else { return };

    let delay = began.elapsed().min(fleet.ttl() / 10).mul_f64(driver.rng.random_range(0.0..1.0));
    let has_ended = AtomicBool::new(false);
    let deletion = async {
        sleep(delay).await;
        let revision = delete_holders_key(&fleet, holders_key, token).await;
        has_ended.store(true, Relaxed);
        revision
    };
    let writes = async {
        for _ in 0..RACING_WRITES_MAX {
            if !write_once(driver, lock, token, key).await || has_ended.load(Relaxed) {
                break;
            }
        }
    };
    let (Some(deleted), ()) = tokio::join!(deletion, writes) else { return };

    check_last_write(driver, lock, token, key, deleted).await;
}

/// Returns whether the client says that the write was applied.
async fn write_once(driver: &mut Driver, lock: &str, token: u64, key: &str) -> bool {
    let value = &driver.unique_value();
    let answer = driver.run(Part::Lock, Request::Guarded { lock, token, key, value }).await;
    answer.is_some_and(|answer| answer.done == Some(true))
}

/// Reports a write to `key` after the revision at which the holder's key was `deleted`.
async fn check_last_write(driver: &mut Driver, lock: &str, token: u64, key: &str, deleted: Revision) {
    let range = Range::new(KeyRange::key(key.to_owned()));
    let Some(store) = &driver.fleet.store else { return };
    let Ok(read) = store.range(range, Level::Linearizable.into()).await else { return };
    let Some(written) = read.result.kvs.first().map(|kv| kv.mod_revision) else { return };
    driver.recorder.chances(Guarantee::AtomicGuards, 1);

    if written > deleted {
        let why = format!(
            "the holder of {lock} wrote with token {token} at revision {written}, although its lock's key had been \
             deleted at revision {deleted}"
        );
        let operations = driver.last_operations.iter().map(|operation| operation.index).collect();
        driver.recorder.finding(violation("stale-token-write", why, operations));
    }
}

/// Deletes the holder's key, and waits for the next holder.
async fn move_lock(fleet: &Fleet, lock: &str, token: u64) -> Option<()> {
    delete_holders_key(fleet, find_holders_key(fleet, lock, token).await?, token).await?;
    while fleet.tokens.lock().get(lock) <= Some(&token) {
        sleep(STEP).await;
    }
    Some(())
}

async fn find_holders_key(fleet: &Fleet, lock: &str, token: u64) -> Option<Bytes> {
    let keys = fleet.store.as_ref()?.list(KeyRange::prefix(lock.to_owned())).await.ok()?;
    holders_key(keys, lock, token)
}

/// Returns the lock's key that was created at revision `token`, unless it waits behind another.
///
/// Users of etcd's Go client often take the revision at which their wait ended as their token. A waiter can have joined
/// the queue at that revision, and deleting its key would not move the lock.
fn holders_key(mut keys: Vec<KeyValue>, lock: &str, token: u64) -> Option<Bytes> {
    let is_of_other_lock = |kv: &KeyValue| kv.key.get(lock.len()).is_some_and(u8::is_ascii_digit);
    keys.retain(|kv| !is_of_other_lock(kv));

    if keys.iter().any(|kv| kv.lease != 0 && kv.create_revision < token) {
        return None;
    }
    Some(keys.into_iter().find(|kv| kv.create_revision == token)?.key)
}

/// Returns the revision of the deletion, or `None` if the key was gone or the outcome is unknown.
async fn delete_holders_key(fleet: &Fleet, key: Bytes, token: u64) -> Option<Revision> {
    let is_same = Compare {
        keys: KeyRange::key(key.clone()),
        operator: Operator::Equal,
        target: CompareTarget::CreateRevision(token),
    };
    let txn = Txn { compares: vec![is_same], then_ops: vec![Op::delete(key)], else_ops: Vec::new() };
    let answer = fleet.store.as_ref()?.txn(txn).await.ok()?;
    answer.result.succeeded.then_some(answer.header.revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiters_key_is_not_taken_for_the_holders() {
        let pair = |(key, create_revision): (&'static str, u64)| KeyValue {
            key: key.into(),
            value: Bytes::new(),
            create_revision,
            mod_revision: create_revision,
            version: 1,
            lease: 1,
        };
        let keys = [("lock/4/holder", 130), ("lock/4/waiter", 142), ("lock/41/holder", 7)].map(pair);

        assert_eq!(holders_key(keys.to_vec(), "lock/4", 130), Some("lock/4/holder".into()));
        assert_eq!(holders_key(keys.to_vec(), "lock/4", 142), None);
    }
}
