//! Lets short calls wait for memory, so that a burst is served late instead of being refused.
//!
//! Each connection has a queue, and only its first call looks at the budget. An answer is admitted if it leaves room
//! for new calls. A waiting call keeps its fixed charge, so many of them could block each other forever. A small
//! *overdraft*, which ignores those charges, keeps the answers moving.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use quorate_types::Error;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};

use super::memory::{CALL_BYTES, CallMemory};

/// How often the first call of a queue looks at the budget. It slows down, because thousands of connections may wait.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// An admitted answer leaves `1 / HEADROOM_FRACTION` of the budget for new calls.
const HEADROOM_FRACTION: usize = 8;

/// The overdraft admits no more answers once it has reached `1 / OVERDRAFT_FRACTION` of the budget.
const OVERDRAFT_FRACTION: usize = 64;

/// The calls of one connection that wait for memory.
#[derive(Debug, Default)]
pub struct Queue {
    /// Held by the first call. The mutex is fair, so the other calls follow in the order of their arrival.
    first: Mutex<()>,
    len: AtomicUsize,
}

impl Queue {
    /// Returns the number of calls that wait.
    pub fn waiting(&self) -> usize {
        self.len.load(Relaxed)
    }
}

impl CallMemory {
    /// Waits until `bytes` for a request fit, and reserves them until the call ends. Use this only for HTTP/1.1, where an
    /// unread request blocks no other call.
    ///
    /// # Errors
    /// `Overloaded` if there is no room before `deadline`.
    pub async fn wait_for_request(&self, bytes: usize, deadline: Instant) -> Result<(), Error> {
        // The request leaves as much room as an answer does, because it needs some of that to be parsed.
        let share = &self.connection().share;
        let with_headroom = bytes + share.memory().bytes_max() / HEADROOM_FRACTION;
        let needs_headroom = bytes > CALL_BYTES && share.could_fit(with_headroom);
        let has_room = || !needs_headroom || share.fits_reserve(bytes) || self.check(with_headroom).is_ok();

        let admit = || has_room() && self.try_hold_buffer(bytes).is_ok();
        if admit() {
            return Ok(());
        }
        Box::pin(self.queue(bytes, deadline, admit)).await
    }

    /// Returns whether an answer of `bytes` can be built without waiting. The caller must then charge it at once. A small
    /// one overtakes the queue.
    pub fn admit_answer(&self, bytes: usize) -> bool {
        if bytes <= CALL_BYTES && self.check_new_call().is_ok() {
            return true;
        }
        self.connection().queue.waiting() == 0 && self.admit(bytes)
    }

    /// Waits until `bytes` for an answer fit. The caller must then charge them at once.
    ///
    /// # Errors
    /// `Overloaded` if there is no room before `deadline`.
    pub async fn wait_for_answer(&self, bytes: usize, deadline: Instant) -> Result<(), Error> {
        if self.admit_answer(bytes) {
            return Ok(());
        }
        // Boxed so that it does not inflate the future of every call.
        Box::pin(self.queue(bytes, deadline, || self.admit(bytes))).await
    }

    /// Waits until the call is the first of its connection, and `admit` finds room for its `bytes`.
    async fn queue(&self, bytes: usize, deadline: Instant, admit: impl Fn() -> bool) -> Result<(), Error> {
        if !self.connection().share.could_fit(bytes) {
            return Err(self.exhausted());
        }

        let _queued = Queued::new(self);
        let admitted = async {
            let _first = self.connection().queue.first.lock().await;
            let mut interval = POLL_INTERVAL_MIN;
            while !admit() {
                sleep(interval).await;
                interval = (interval * 2).min(POLL_INTERVAL_MAX);
            }
        };
        timeout_at(deadline, admitted).await.map_err(|_| self.exhausted())
    }

    /// Returns whether an answer of `bytes` fits. If not, it records the demand, so that stalled calls make room.
    fn admit(&self, bytes: usize) -> bool {
        let share = &self.connection().share;
        let with_headroom = bytes + share.memory().bytes_max() / HEADROOM_FRACTION;
        if share.fits(with_headroom) || share.fits_reserve(bytes) || self.overdraw(bytes) {
            return true;
        }

        share.record_demand(if share.could_fit(with_headroom) { with_headroom } else { bytes });
        false
    }

    /// Adds `bytes` to the overdraft if it has room, and if they would fit without the waiting calls.
    fn overdraw(&self, bytes: usize) -> bool {
        let connection = self.connection();
        let port = connection.share.memory();

        // An HTTP request can need several answers, and must not wait for its own overdraft.
        let of_others = port.overdraft.load(Relaxed).saturating_sub(self.overdraft.load(Relaxed));
        if of_others > port.bytes_max() / OVERDRAFT_FRACTION {
            return false;
        }
        if !connection.share.fits_without_waiting(bytes, connection.queue.waiting()) {
            return false;
        }

        port.overdraft.fetch_add(bytes, Relaxed);
        self.overdraft.fetch_add(bytes, Relaxed);
        true
    }
}

/// Counts a call as waiting until it is dropped.
struct Queued<'a>(&'a CallMemory);

impl Queued<'_> {
    fn new(call: &CallMemory) -> Queued<'_> {
        let connection = call.connection();
        connection.share.memory().waiting.fetch_add(1, Relaxed);
        connection.queue.len.fetch_add(1, Relaxed);
        Queued(call)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let connection = self.0.connection();
        connection.share.memory().waiting.fetch_sub(1, Relaxed);
        connection.queue.len.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::try_join_all;

    use super::*;
    use crate::{Memory, connections::Connection};

    const MIB: usize = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn calls_whose_fixed_charges_fill_the_budget_do_not_block_each_other() {
        let port = Arc::new(Memory::new("limits.test", 16 * MIB));
        let connections = [(); 2].map(|()| Arc::new(Connection::new(port.clone(), None)));
        let calls: Vec<_> = (0..1536).map(|n| CallMemory::new(connections[n % 2].clone())).collect();
        let deadline = Instant::now() + Duration::from_secs(60);

        let serve = async |call: Arc<CallMemory>| {
            call.wait_for_answer(MIB / 8, deadline).await?;
            call.hold(MIB / 8);
            assert!(port.held() < 13 * MIB, "{} bytes", port.held());
            sleep(Duration::from_millis(1)).await;
            Ok::<_, Error>(())
        };
        try_join_all(calls.into_iter().map(serve)).await.expect("every call gets its memory");
    }
}
