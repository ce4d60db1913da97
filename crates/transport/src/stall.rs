//! Measures how long a call waits for its client to send or read data.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Sleep, sleep};

/// Interval at which the progress of a waiting call is checked. While memory is low, a call that has stalled for this
/// long is aborted if its connection uses more memory than average.
pub const INTERVAL: Duration = Duration::from_secs(2);

/// A client that transfers fewer bytes than this in one interval counts as stalled.
pub const BYTES_MIN: usize = 4 << 10;

/// Tracks how long one call has waited for its client. The timer is created only if the call has to wait.
#[derive(Default)]
pub struct StallTimer {
    timer: Option<Pin<Box<Sleep>>>,
    /// Bytes transferred since the last check.
    moved: usize,
    waited: Duration,
}

/// The result of a check.
pub struct Check {
    /// Whether the client has transferred almost nothing since the last check.
    pub is_stalled: bool,
    /// The time since the wait began.
    pub waited: Duration,
}

impl StallTimer {
    /// Records that the client has sent or read data.
    pub fn record(&mut self, bytes: usize) {
        self.moved = self.moved.saturating_add(bytes);
    }

    /// Ends the wait.
    pub fn reset(&mut self) {
        if self.timer.is_some() {
            *self = StallTimer::default();
        }
    }

    /// Returns a progress check each time the call has waited for another [`INTERVAL`].
    pub fn poll_check(&mut self, cx: &mut Context<'_>) -> Poll<Check> {
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(INTERVAL)));
        ready!(timer.as_mut().poll(cx));
        self.timer = Some(Box::pin(sleep(INTERVAL)));
        self.waited += INTERVAL;
        let is_stalled = std::mem::take(&mut self.moved) < BYTES_MIN;
        Poll::Ready(Check { is_stalled, waited: self.waited })
    }
}
