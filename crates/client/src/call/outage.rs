//! Lets the locks, elections and mirrors of a client take turns during a long outage, so that their retries do not grow
//! with their number. The program's own calls and renewals never wait here.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::pace::Work;

/// The time between two turns. A call is retried for longer than that, so one is usually in flight to see the recovery.
const TURN_INTERVAL: Duration = Duration::from_secs(3);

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

    /// Records that calls have spent the retry budget, and still cannot reach a leader.
    pub fn begin(&self) {
        self.set(true);
    }

    /// Ends the outage, unless a member without a quorum could have done this `work` too.
    pub fn note_success(&self, work: Work) {
        if matches!(work, Work::Quorum | Work::Renewal | Work::Write | Work::Scan) && self.is_on() {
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
            began.elapsed().as_secs()
        }));
        let answers = async {
            sleep(Duration::from_secs(1)).await;
            outage.note_success(Work::Local);
            sleep(Duration::from_secs(6)).await;
            outage.note_success(Work::Renewal);
        };

        assert_eq!(tokio::join!(turns, answers).0, [0, 3, 6, 7, 7]);
    }
}
