//! Measures how long a call waits for its client to send or read data.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Sleep, sleep};

use super::connections::Connection;

/// Interval at which the progress of a waiting call is checked. While memory is low, a call that has stalled for this
/// long is aborted if its connection uses more memory than average.
pub const INTERVAL: Duration = Duration::from_secs(2);

/// A client that transfers fewer bytes than this in one interval counts as stalled.
pub const BYTES_MIN: usize = 4 << 10;

/// A connection that transfers fewer bytes than this in one interval carries only pings, renewals and the like.
const FLOWING_BYTES_MIN: usize = 64 << 10;

/// While the port is short of memory, a connection must transfer `1 / FLOWING_FRACTION` of what it holds in each
/// interval. At that rate, it frees all of it in about a minute.
const FLOWING_FRACTION: usize = 32;

/// Tracks how long one call has waited for its client. The timer is created only if the call has to wait.
#[derive(Default)]
pub struct StallTimer {
    timer: Option<Pin<Box<Sleep>>>,
    /// Bytes transferred since the last check.
    moved: usize,
    /// The bytes that the whole connection had transferred when the interval began.
    connection_moved: u64,
    waited: Duration,
}

/// A waiting call's progress during one [`INTERVAL`].
pub struct Check {
    /// Whether the client has transferred almost nothing for this call, and the connection is not flowing either.
    pub is_stalled: bool,
    /// Whether the connection has transferred so much that the call may only be queued behind its other calls.
    pub is_connection_flowing: bool,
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
    pub fn poll_check(&mut self, connection: &Connection, cx: &mut Context<'_>) -> Poll<Check> {
        let timer = self.timer.get_or_insert_with(|| {
            self.connection_moved = connection.moved();
            Box::pin(sleep(INTERVAL))
        });
        ready!(timer.as_mut().poll(cx));

        let connection_moved = connection.moved();
        let is_connection_flowing = is_flowing(connection, connection_moved - self.connection_moved);
        let check = Check {
            is_stalled: self.moved < BYTES_MIN && !is_connection_flowing,
            is_connection_flowing,
            waited: self.waited + INTERVAL,
        };

        let timer = Some(Box::pin(sleep(INTERVAL)));
        *self = StallTimer { timer, moved: 0, connection_moved, waited: check.waited };
        Poll::Ready(check)
    }
}

/// Returns whether a connection that has transferred `bytes` in one interval is fast enough to keep its memory.
fn is_flowing(connection: &Connection, bytes: u64) -> bool {
    let share = &connection.share;
    let owed = if share.memory().is_short() { share.held() / FLOWING_FRACTION } else { 0 };
    bytes >= owed.max(FLOWING_BYTES_MIN) as u64
}
