//! Finds the writers that keep losing at a key, so that the embedding program's next update can wait for them.
//!
//! The replica nearest to the leader reads and writes fastest, so it would win every time. Each member applies the
//! transactions that fail too, and so sees who loses without any message. Only a new update waits, and not a repeated
//! attempt, so no two writers wait for each other.
//!
//! That a loser would win if it had the key to itself is only a guess: its transaction may fail on another key. So a key
//! has one head start, which its contenders share, and a head start that runs out is followed by a long pause.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use quorate_store::state::{Command, Operation, Outcome};
use quorate_types::{Compare, CompareTarget, LeaseId, Operator, Revision};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// A head start lasts this many times the gap between two losses. That covers the contender's growing pauses, and one more
/// loss to an update that had already begun.
const HEAD_START_GAPS: u32 = 16;

/// The shortest head start. A member that applies two losses in one batch sees no gap between them.
const HEAD_START_MIN: Duration = Duration::from_millis(20);

/// The longest head start. A writer that has not tried again for this long has given up.
const HEAD_START_MAX: Duration = Duration::from_secs(1);

/// After a head start has run out, its key gets none for this many times as long. Wrong guesses therefore cost the
/// updates of a key at most an eleventh of the time.
const PAUSE_FACTOR: u32 = 10;

/// The most contenders, and the most head starts, that are kept in memory. Further ones are not helped until these are outdated.
const CONTENDERS_MAX: usize = 256;

#[derive(Default)]
pub struct Contention {
    /// Whether the program has ever begun an update. Until then, nothing is recorded.
    is_used: AtomicBool,
    record: Mutex<Record>,
}

#[derive(Default)]
struct Record {
    /// The last compare-and-swap of each key and session, if it has failed.
    losses: BTreeMap<(Bytes, LeaseId), Loss>,
    /// A head start stays here during the pause that follows it.
    head_starts: BTreeMap<Bytes, HeadStart>,
}

#[derive(Clone, Copy)]
struct Loss {
    at: Instant,
    /// The revision at which the writer expected the key.
    expected: Revision,
}

/// The time in which new updates leave a key to its contenders. Dropping it ends their wait.
struct HeadStart {
    began: Instant,
    until: Instant,
    /// The sessions that have yet to win.
    contenders: BTreeSet<LeaseId>,
    ended: DropGuard,
}

impl Contention {
    /// Takes note of a command that this member has applied.
    pub fn observe(&self, command: &Command, outcome: &Outcome) {
        let (Operation::Txn(txn), Outcome::Txn(result)) = (&command.op, outcome) else { return };
        let Some(session) = command.session.filter(|_| self.is_used.load(Relaxed)) else { return };

        for compare in &txn.compares {
            let Some(expected) = expected_revision(compare) else { continue };
            if result.succeeded {
                self.record.lock().note_win(&compare.keys.start, session.id);
            } else {
                self.record.lock().note_loss(&compare.keys.start, session.id, expected);
            }
        }
    }

    /// Returns a wait for the end of the head start at `key`, or `None` if there is none now.
    pub fn wait_for(&self, key: &Bytes) -> Option<BoxFuture<'static, ()>> {
        self.is_used.store(true, Relaxed);

        let record = self.record.lock();
        let head_start = record.head_starts.get(key).filter(|it| it.is_running(Instant::now()))?;
        let ended = head_start.ended.token().clone().cancelled_owned();
        Some(timeout_at(head_start.until, ended).map(drop).boxed())
    }
}

impl Record {
    /// Ends a head start once all of its contenders have won. A win that comes too late does not end the pause.
    fn note_win(&mut self, key: &Bytes, session: LeaseId) {
        self.losses.remove(&(key.clone(), session));

        let Some(head_start) = self.head_starts.get_mut(key) else { return };
        head_start.contenders.remove(&session);
        if head_start.contenders.is_empty() && head_start.is_running(Instant::now()) {
            self.head_starts.remove(key);
        }
    }

    fn note_loss(&mut self, key: &Bytes, session: LeaseId, expected: Revision) {
        let now = Instant::now();
        // A slice would keep the whole log entry in memory.
        let key = Bytes::copy_from_slice(key);

        let last = self.losses.remove(&(key.clone(), session));
        if has_room(&mut self.losses, |loss| now - loss.at < HEAD_START_MAX) {
            self.losses.insert((key.clone(), session), Loss { at: now, expected });
        }

        // A writer that has read the key anew shows that it retries, which many losers do not.
        if let Some(last) = last.filter(|last| last.expected != expected && now - last.at < HEAD_START_MAX) {
            let time = ((now - last.at) * HEAD_START_GAPS).clamp(HEAD_START_MIN, HEAD_START_MAX);
            self.give_head_start(key, session, time, now);
        }
    }

    /// Lets `session` begin or share the head start at `key`, unless that key pauses.
    fn give_head_start(&mut self, key: Bytes, session: LeaseId, time: Duration, now: Instant) {
        if let Some(last) = self.head_starts.get_mut(&key).filter(|last| now < last.end_of_pause()) {
            if last.is_running(now) && last.contenders.insert(session) {
                last.until = last.until.max(now + time).min(last.began + HEAD_START_MAX);
            }
            return;
        }

        if has_room(&mut self.head_starts, |head_start| now < head_start.end_of_pause()) {
            let ended = CancellationToken::new().drop_guard();
            self.head_starts.insert(
                key,
                HeadStart { began: now, until: now + time, contenders: [session].into(), ended },
            );
        }
    }
}

impl HeadStart {
    fn is_running(&self, now: Instant) -> bool {
        now < self.until
    }

    fn end_of_pause(&self) -> Instant {
        self.until + (self.until - self.began) * PAUSE_FACTOR
    }
}

/// Whether `map` can take another entry. If it is full, it first drops those that are not current.
fn has_room<K: Ord, V>(map: &mut BTreeMap<K, V>, is_current: impl Fn(&V) -> bool) -> bool {
    if map.len() >= CONTENDERS_MAX {
        map.retain(|_, value| is_current(value));
    }
    map.len() < CONTENDERS_MAX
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
        let contention = Contention::default();
        let mut waits = 0;
        for (session, expected) in (0..160).map(session_and_revision) {
            contention.record.lock().note_loss(&KEY, session, expected);
            waits += usize::from(contention.wait_for(&KEY).is_some());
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

    /// Lets each writer lose once per gap, in milliseconds. Returns the share of a minute in which updates would wait.
    async fn share_of_waiting(gaps_ms: &[u64], wins_each_ms: u64) -> f64 {
        let contention = Contention::default();
        let mut waiting_ms = 0;
        for now_ms in (10..60_000).step_by(10) {
            for (session, gap_ms) in (1..).zip(gaps_ms) {
                if now_ms % gap_ms == 0 {
                    contention.record.lock().note_loss(&KEY, session, now_ms);
                }
            }
            if now_ms % wins_each_ms == 0 {
                contention.record.lock().note_win(&KEY, 1);
            }
            waiting_ms += if contention.wait_for(&KEY).is_some() { 10 } else { 0 };
            sleep(GAP).await;
        }
        f64::from(waiting_ms) / 60_000.0
    }

    #[tokio::test(start_paused = true)]
    async fn writers_that_cannot_win_cost_little_however_many_they_are() {
        let never = u64::MAX;
        for (gaps_ms, wins_each_ms) in [
            (&[10][..], never),
            (&[200], never),
            (&[900], never),
            (&[170, 200, 230], never),
            (&[10, 20, 30, 50, 70, 110, 130, 170, 190, 230], never),
            // One of them wins often, and the other never does.
            (&[10, 200], 50),
            // Its wins have nothing to do with a head start.
            (&[200], 3000),
        ] {
            let share = share_of_waiting(gaps_ms, wins_each_ms).await;
            assert!(share > 0.0 && share < 0.15, "{gaps_ms:?}: {share}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_contender_that_wins_gets_a_head_start_each_time() {
        let contention = Contention::default();
        for round in 0..10 {
            for expected in [round * 2, round * 2 + 1] {
                contention.record.lock().note_loss(&KEY, 1, expected);
                sleep(GAP).await;
            }
            assert!(contention.wait_for(&KEY).is_some(), "round {round}");
            contention.record.lock().note_win(&KEY, 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_concerns_one_key_and_ends_with_the_last_win() {
        let contention = Contention::default();
        for (session, expected) in [(1, 5), (2, 5), (1, 6), (2, 6)] {
            contention.record.lock().note_loss(&KEY, session, expected);
        }
        assert!(contention.wait_for(&"other".into()).is_none());

        let mut wait = contention.wait_for(&KEY).unwrap();
        contention.record.lock().note_win(&KEY, 1);
        assert!((&mut wait).now_or_never().is_none());
        contention.record.lock().note_win(&KEY, 2);
        assert!(wait.now_or_never().is_some());
    }
}
