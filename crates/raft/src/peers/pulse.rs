//! Lets periodic tasks run when a heartbeat is sent or received, instead of on timers of their own. The heartbeat
//! wakes a thread anyway, and a separate wake-up would cost more CPU than most of these tasks do.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

/// A signal that fires ("beats") when this member sends or receives an append, but at most about once per heartbeat
/// interval.
pub struct Pulse {
    interval: Duration,
    last: Mutex<Instant>,
    beats: Notify,
}

impl Pulse {
    pub fn new(interval: Duration) -> Pulse {
        Pulse { interval, last: Mutex::new(Instant::now()), beats: Notify::new() }
    }

    pub fn beat(&self) {
        let (mut last, now) = (self.last.lock(), Instant::now());
        if now >= *last + self.interval * 9 / 10 {
            *last = now;
            self.beats.notify_waiters();
        }
    }

    /// The longest time that [`Pulse::next`] waits for a beat: two and a half heartbeat intervals.
    ///
    /// tokio's timer wheel can wake a thread up to 64 ms before a timer is due. With the default interval of 50 ms,
    /// this timeout is long enough for the next beat to cancel the timer before that happens. A shorter timeout would
    /// cause extra wake-ups even if every beat came on time.
    pub fn overdue_after(&self) -> Duration {
        self.interval * 5 / 2
    }

    /// Waits for the next beat, or until it is overdue.
    pub async fn next(&self) {
        let _ = timeout(self.overdue_after(), self.beats.notified()).await;
    }
}
