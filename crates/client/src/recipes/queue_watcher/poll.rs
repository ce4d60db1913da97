//! How a waiter learns of its turn without a watch. Every waiter polls now and then, because a partitioned member cannot
//! notify its watchers. A waiter whose watch was refused polls more often.

use std::future::pending;

use bytes::Bytes;
use futures::future::join;
use quorate_types::{CallOptions, ErrorClass, KeyRange, Level, Range, Revision};
use tokio::time::{Duration, Instant, sleep_until};

use crate::{backend::SharedBackend, recipes::backoff::wait_for_turn};

/// The base interval at which a waiter polls while it has its watches.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The base interval at which a waiter polls while it has none.
const UNWATCHED_INTERVAL: Duration = Duration::from_secs(1);

/// Each entry ahead adds this time to [`UNWATCHED_INTERVAL`] if the waiter looks up a single key. A queue of 5,000 waiters
/// then makes about 400 polls a second.
const LOOKUP_SPACING: Duration = Duration::from_millis(10);

/// Each deletion that a waiter needs adds this time to [`UNWATCHED_INTERVAL`] if the member must count the queue. A queue of
/// 5,000 waiters then makes about 110 polls a second.
const SCAN_SPACING: Duration = Duration::from_millis(50);

/// Returns the time until a waiter with `position` entries ahead reads the queue again. Waiters near the front react
/// quickly, and those further back add little load.
fn read_interval(position: u32) -> Duration {
    // A waiter does not notice when it moves up in the queue, so without a cap its interval would stay long. But each
    // read makes the member scan the whole queue. If thousands of waiters shared one cap, their reads would come
    // together, and delay those of the first waiter.
    let cap = Duration::from_secs(60).max(Duration::from_millis(100) * position);
    (POLL_INTERVAL * position.saturating_add(1)).min(cap)
}

fn saturating_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// A read that only counts keys, to find out whether enough of them have been deleted.
pub(super) struct Probe {
    keys: KeyRange,
    /// The waiter's token. A key that was created later does not count, even if it replaces a deleted one.
    token: Revision,
    /// The waiter must read the queue again once this many keys are left.
    keys_left: u64,
    /// The interval between probes while the waiter has no watch.
    unwatched_interval: Duration,
}

impl Probe {
    /// Looks for the deletion of one key, for a waiter with `position` entries ahead.
    pub fn of_key(key: Bytes, token: Revision, position: u64) -> Probe {
        let unwatched_interval = UNWATCHED_INTERVAL + LOOKUP_SPACING * saturating_u32(position);
        Probe { keys: KeyRange::key(key), token, keys_left: 0, unwatched_interval }
    }

    /// Looks for a queue that has shrunk to `keys_left`, for a waiter that is about `distance` deletions from its turn.
    pub fn of_queue(keys: KeyRange, token: Revision, keys_left: u64, distance: u64) -> Probe {
        let unwatched_interval = UNWATCHED_INTERVAL + SCAN_SPACING * saturating_u32(distance);
        Probe { keys, token, keys_left, unwatched_interval }
    }

    /// Returns true if the keys are gone, or cannot be read because of an error that is not temporary.
    async fn finds_change(&self, api: &SharedBackend) -> bool {
        let range =
            Range { count_only: true, max_create_revision: self.token, ..Range::new(self.keys.clone()) };
        match api.range_with(range, Level::Linearizable.into(), CallOptions::default()).await {
            Ok(answer) => answer.result.count <= self.keys_left,
            Err(error) => !error.is_temporary(api.fails_over()),
        }
    }
}

/// What a waiter does when a poll is due.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    /// It probes its blocker and its own key. It is next in line, so a read would show nothing more.
    Next,
    /// It reads the queue, which also tells it its position.
    Behind,
    /// It probes only its blocker, because it reports no position.
    BlockerOnly,
    /// It probes its blocker and its own key often. Now and then it reads the queue, and tries to watch again.
    Unwatched,
}

/// The polls between two reads of the queue.
pub(super) struct Poll {
    blocker: Probe,
    own: Probe,
    position: u32,
    plan: Plan,
    /// When the waiter adopted its plan.
    began: Instant,
    probed_at: Instant,
}

impl Poll {
    pub fn new(plan: Plan, blocker: Probe, own_key: Bytes, position: u64) -> Poll {
        let own = Probe::of_key(own_key, blocker.token, position);
        let now = Instant::now();
        Poll { blocker, own, position: saturating_u32(position), plan, began: now, probed_at: now }
    }

    /// Makes up for the watches from now on.
    pub fn replace_watches(&mut self) {
        self.plan = Plan::Unwatched;
        self.began = Instant::now();
    }

    /// Resolves when the waiter must read the queue again. Cancel-safe.
    pub async fn read_due(&mut self, api: &SharedBackend) {
        let read_at = self.began + read_interval(self.position);
        let (probe_interval, read_at) = match self.plan {
            Plan::Next => (read_interval(self.position), None),
            Plan::Behind => return sleep_until(read_at).await,
            Plan::BlockerOnly => (POLL_INTERVAL, None),
            Plan::Unwatched => (self.blocker.unwatched_interval, Some(read_at)),
        };

        loop {
            tokio::select! {
                biased;
                () = sleep_until_if_any(read_at) => return,
                () = sleep_until(self.probed_at + probe_interval) => {}
            }

            if self.finds_change(api).await {
                return;
            }
            self.probed_at = Instant::now();
        }
    }

    async fn finds_change(&self, api: &SharedBackend) -> bool {
        wait_for_turn(api).await;

        let is_own_gone = async { self.plan != Plan::BlockerOnly && self.own.finds_change(api).await };
        let (is_blocker_gone, is_own_gone) = join(self.blocker.finds_change(api), is_own_gone).await;
        is_blocker_gone || is_own_gone
    }
}

async fn sleep_until_if_any(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_of_a_short_queue_polls_within_a_minute() {
        assert_eq!([0, 1, 11, 600].map(|position| read_interval(position).as_secs()), [5, 10, 60, 60]);
    }

    #[test]
    fn the_polls_of_a_long_queue_do_not_come_together() {
        let due_within = |limit| (0..100_000).filter(|position| read_interval(*position) <= limit).count();

        assert_eq!(due_within(Duration::from_secs(60)), 601);
        assert_eq!(due_within(Duration::from_secs(70)), 701);
    }

    #[test]
    fn thousands_of_waiters_without_watches_make_few_polls() {
        let per_second = |probe: fn(u64) -> Probe| -> f64 {
            (0..5000).map(|ahead| probe(ahead).unwatched_interval.as_secs_f64().recip()).sum()
        };

        assert!(per_second(|ahead| Probe::of_key("key".into(), 1, ahead)) < 400.0);
        assert!(per_second(|ahead| Probe::of_queue(KeyRange::all(), 1, 0, ahead)) < 120.0);
    }
}
