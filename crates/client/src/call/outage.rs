//! One back-off for all calls of a client during a long outage, so that its load does not grow with the number of its locks,
//! elections and mirrors. Their calls take turns, and so do all retries once the retry budget is spent. Renewals never wait here.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::pace::Work;

/// The time between two turns. The first call that succeeds releases all others.
const TURN_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Outage {
    is_on: watch::Sender<bool>,
    next_turn: Mutex<Instant>,
}

impl Outage {
    pub fn new() -> Outage {
        Outage { is_on: watch::Sender::new(false), next_turn: Mutex::new(Instant::now()) }
    }

    pub fn is_on(&self) -> bool {
        *self.is_on.borrow()
    }

    /// Records that a call has been retried for a while, and still cannot reach a leader.
    pub fn begin(&self) {
        self.set(true);
    }

    /// Ends the outage, unless a member without a quorum could have done this `work` too.
    pub fn note_success(&self, work: Work) {
        if work.needs_quorum() && self.is_on() {
            self.set(false);
        }
    }

    fn set(&self, is_on: bool) {
        self.is_on.send_if_modified(|was_on| std::mem::replace(was_on, is_on) != is_on);
    }

    /// Waits until the outage is over, or the caller gets a turn.
    pub async fn turn(&self) {
        let mut changes = self.is_on.subscribe();
        while let Err(next_turn) = self.take_turn() {
            if timeout_at(next_turn, changes.wait_for(|is_on| !is_on)).await.is_ok() {
                return;
            }
        }
    }

    /// Fails with the time of the next turn if another caller has taken this one.
    fn take_turn(&self) -> Result<(), Instant> {
        let (mut next_turn, now) = (self.next_turn.lock(), Instant::now());
        if now < *next_turn {
            return Err(*next_turn);
        }

        *next_turn = now + TURN_INTERVAL;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_take_turns_until_a_quorum_has_answered() {
        let (outage, began) = (Outage::new(), Instant::now());
        outage.begin();

        let turns = join_all((0..5).map(async |_| {
            outage.turn().await;
            began.elapsed().as_millis()
        }));
        let answers = async {
            sleep(Duration::from_millis(100)).await;
            outage.note_success(Work::Local);
            sleep(Duration::from_millis(500)).await;
            outage.note_success(Work::Renewal);
        };

        assert_eq!(tokio::join!(turns, answers).0, [0, 250, 500, 600, 600]);
    }
}
