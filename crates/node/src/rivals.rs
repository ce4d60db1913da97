//! Finds the writers that keep losing at a key, so that the embedding program's next update can wait for them.
//!
//! The replica nearest to the leader reads and writes fastest, so it would win every time. Each member applies the
//! transactions that fail too, and so sees who loses without any message. Only a new update waits, and not a repeated
//! attempt, so no two writers wait for each other.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use parking_lot::Mutex;
use quorate_store::state::{Command, Operation, Outcome};
use quorate_types::{Compare, CompareTarget, LeaseId, Operator, Revision};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// A head start lasts this many times the gap between two losses. That covers the rival's growing pauses, and one more
/// loss to an update that had already begun.
const HEAD_START_GAPS: u32 = 8;

/// The shortest head start. A member that applies two losses in one batch sees no gap between them.
const HEAD_START_MIN: Duration = Duration::from_millis(20);

/// The longest head start. A writer that has not tried again for this long has given up.
const HEAD_START_MAX: Duration = Duration::from_secs(1);

const RIVALS_MAX: usize = 256;

#[derive(Default)]
pub struct Rivals {
    /// Whether the program has ever begun an update. Until then, nothing is recorded.
    is_used: AtomicBool,
    by_key_and_session: Mutex<BTreeMap<(Bytes, LeaseId), Rival>>,
}

/// A writer whose last compare-and-swap of a key has failed.
struct Rival {
    lost_at: Instant,
    /// The revision at which it expected the key.
    expected: Revision,
    head_start: Option<HeadStart>,
}

/// The time in which new updates leave a key to a rival. Dropping it ends their wait.
struct HeadStart {
    until: Instant,
    /// A rival that cannot win even with a head start must not get more than half of the time.
    next_at: Instant,
    ended: DropGuard,
}

impl Rivals {
    /// Takes note of a command that this member has applied.
    pub fn observe(&self, command: &Command, outcome: &Outcome) {
        let (Operation::Txn(txn), Outcome::Txn(result)) = (&command.op, outcome) else { return };
        let Some(session) = command.session.filter(|_| self.is_used.load(Relaxed)) else { return };

        for compare in &txn.compares {
            let Some(expected) = expected_revision(compare) else { continue };
            if result.succeeded {
                self.record_win(&compare.keys.start, session.id);
            } else {
                self.record_loss(&compare.keys.start, session.id, expected);
            }
        }
    }

    fn record_win(&self, key: &Bytes, session: LeaseId) {
        self.by_key_and_session.lock().remove(&(key.clone(), session));
    }

    fn record_loss(&self, key: &Bytes, session: LeaseId, expected: Revision) {
        let now = Instant::now();
        let mut rivals = self.by_key_and_session.lock();
        if let Some(rival) = rivals.get_mut(&(key.clone(), session)) {
            return rival.lose_again(expected, now);
        }

        if rivals.len() == RIVALS_MAX {
            rivals.retain(|_, rival| now - rival.lost_at < HEAD_START_MAX);
        }
        if rivals.len() < RIVALS_MAX {
            // A slice would keep the whole log entry in memory.
            let key = Bytes::copy_from_slice(key);
            rivals.insert((key, session), Rival { lost_at: now, expected, head_start: None });
        }
    }

    /// Returns a wait for the rivals that have a head start at `key` now, or `None` if there are none.
    pub fn wait_for(&self, key: &Bytes) -> Option<BoxFuture<'static, ()>> {
        self.is_used.store(true, Relaxed);

        let rivals = self.by_key_and_session.lock();
        let waits: Vec<_> = rivals
            .range((key.clone(), LeaseId::MIN)..=(key.clone(), LeaseId::MAX))
            .filter_map(|(_, rival)| rival.head_start.as_ref())
            .filter(|head_start| Instant::now() < head_start.until)
            .map(HeadStart::end)
            .collect();
        (!waits.is_empty()).then(|| join_all(waits).map(drop).boxed())
    }
}

impl Rival {
    /// Gives the rival a head start if it has read the key anew. That shows that it retries, which many losers do not.
    fn lose_again(&mut self, expected: Revision, now: Instant) {
        let gap = now - self.lost_at;
        let is_retry = expected != self.expected && gap < HEAD_START_MAX;
        self.lost_at = now;
        self.expected = expected;

        if is_retry && self.head_start.as_ref().is_none_or(|last| last.next_at <= now) {
            let time = (gap * HEAD_START_GAPS).clamp(HEAD_START_MIN, HEAD_START_MAX);
            let ended = CancellationToken::new().drop_guard();
            self.head_start = Some(HeadStart { until: now + time, next_at: now + time * 2, ended });
        }
    }
}

impl HeadStart {
    fn end(&self) -> impl Future<Output = ()> + use<> {
        let until = self.until;
        let ended = self.ended.token().clone();
        async move { _ = timeout_at(until, ended.cancelled()).await }
    }
}

/// Returns the revision at which a compare-and-swap expects its key, which is 0 for a missing one.
fn expected_revision(compare: &Compare) -> Option<Revision> {
    compare.keys.single()?;
    match (compare.operator, &compare.target) {
        (Operator::Equal, CompareTarget::ModRevision(revision)) => Some(*revision),
        (Operator::Equal, CompareTarget::Version(0)) => Some(0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    static KEY: Bytes = Bytes::from_static(b"busy");
    const GAP: Duration = Duration::from_millis(10);

    /// Lets a writer lose 160 times, and returns after how many of those an update would have to wait.
    async fn waits(gap: Duration, session_and_revision: fn(u64) -> (LeaseId, Revision)) -> usize {
        let rivals = Rivals::default();
        let mut waits = 0;
        for (session, expected) in (0..160).map(session_and_revision) {
            rivals.record_loss(&KEY, session, expected);
            waits += usize::from(rivals.wait_for(&KEY).is_some());
            sleep(gap).await;
        }
        waits
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_a_writer_that_does_not_retry() {
        assert_eq!(waits(GAP, |loss| (loss, loss)).await, 0, "each loses once");
        assert_eq!(waits(GAP, |_| (1, 0)).await, 0, "it polls until the key is missing");
        assert_eq!(waits(HEAD_START_MAX, |loss| (1, loss)).await, 0, "it tries seldom");
    }

    #[tokio::test(start_paused = true)]
    async fn a_rival_that_never_wins_gets_half_of_the_time() {
        assert_eq!(waits(GAP, |loss| (1, loss)).await, 80);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_concerns_one_key_and_ends_with_the_win() {
        let rivals = Rivals::default();
        rivals.record_loss(&KEY, 1, 5);
        rivals.record_loss(&KEY, 1, 6);
        assert!(rivals.wait_for(&"other".into()).is_none());

        let mut wait = rivals.wait_for(&KEY).unwrap();
        assert!((&mut wait).now_or_never().is_none());
        rivals.record_win(&KEY, 1);
        assert!(wait.now_or_never().is_some());
    }
}
