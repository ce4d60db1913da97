//! Makes a holder's write arrive after its lock has moved, while the holder's own clock says that all is well.
//!
//! A write that the network delays is in the same position. But the proxies cannot tell one client's write from its
//! rival's requests, and a user's own cluster has no proxies. So the run stops the holder briefly, and takes its lock away.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use quorate_types::{Compare, CompareTarget, KeyRange, Op, Operator, Txn};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Fleet, driver::Driver, protocol::Request};
use crate::torture::Part;

const STEP: Duration = Duration::from_millis(10);

/// Sends the guarded `write` once the rival has the lock. The holder cannot know that, so it must not be asked `held` again.
pub async fn write_late(driver: &mut Driver, lock: &str, token: u64, write: Request<'_>) {
    let (fleet, holder) = (driver.fleet.clone(), driver.control().clone());
    let deadline = Instant::now() + fleet.ttl() / 3;
    holder.interrupt(Signal::STOP, Some(deadline));
    let has_moved = timeout_at(deadline, move_lock(&fleet, lock, token)).await == Ok(Some(()));
    // The holder finds the request before it can learn anything from the store.
    let resume = async {
        sleep(STEP).await;
        holder.interrupt(Signal::CONT, None);
    };
    let (answer, ()) = tokio::join!(driver.run(Part::Lock, write), resume);
    fleet.has_answered_late_write.fetch_or(has_moved && answer.is_some(), Relaxed);
}

/// Deletes the key that was created at revision `token`, and waits for the next holder.
async fn move_lock(fleet: &Fleet, lock: &str, token: u64) -> Option<()> {
    let keys = fleet.store.list(KeyRange::prefix(lock.to_owned())).await.ok()?;
    let is_own = |rest: &[u8]| !rest.first().is_some_and(u8::is_ascii_digit);
    let key = keys.into_iter().find(|kv| kv.create_revision == token && is_own(&kv.key[lock.len()..]))?.key;
    let is_same = Compare {
        keys: KeyRange::key(key.clone()),
        operator: Operator::Equal,
        target: CompareTarget::CreateRevision(token),
    };
    fleet
        .store
        .txn(Txn { compares: vec![is_same], then_ops: vec![Op::delete(key)], else_ops: Vec::new() })
        .await
        .ok()?;
    while fleet.tokens.lock().get(lock) <= Some(&token) {
        sleep(STEP).await;
    }
    Some(())
}
