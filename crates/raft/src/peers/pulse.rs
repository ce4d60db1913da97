//! Lets periodic work share the wake-up that a heartbeat causes anyway, because waking a thread costs more than most of
//! that work.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

/// Beats when this member sends or receives an append, but at most about once per heartbeat interval.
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

    /// How long [`Pulse::next`] waits. tokio wakes up to 64 ms before a timer is due, so with the default interval, a
    /// shorter wait would cause wake-ups even though it never ends.
    pub fn overdue_after(&self) -> Duration {
        self.interval * 5 / 2
    }

    /// Waits for the next beat, or until it is overdue.
    pub async fn next(&self) {
        let _ = timeout(self.overdue_after(), self.beats.notified()).await;
    }
}
