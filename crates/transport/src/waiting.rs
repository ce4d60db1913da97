//! Lets short calls wait for memory, so that a burst is served late instead of being refused.
//!
//! Each connection has a queue for requests and one for answers, and only the first call of a queue looks at the
//! budget. A message is admitted if it leaves room for new calls. A waiting call keeps its fixed charge, so many of
//! them could block each other forever. A small *overdraft*, which ignores those charges, keeps the queues moving.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

use quorate_types::Error;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, sleep_until},
};

use super::memory::{CALL_BYTES, CallMemory};

/// How often the first call of a queue looks at the budget. It slows down, because thousands of connections may wait.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// An admitted message leaves `1 / HEADROOM_FRACTION` of the budget for new calls.
const HEADROOM_FRACTION: usize = 8;

/// The overdraft of each [`Stage`] admits no more calls once it has reached `1 / OVERDRAFT_FRACTION` of the budget.
const OVERDRAFT_FRACTION: usize = 64;

/// What a call needs memory for. Answers never queue behind requests, which may need the memory of the answered call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Request,
    Answer,
}

/// The calls of one connection that wait for memory.
#[derive(Debug, Default)]
pub struct Queues([Queue; 2]);

#[derive(Debug, Default)]
struct Queue {
    /// Held by the first call. The mutex is fair, so the other calls follow in the order of their arrival.
    first: Mutex<()>,
    len: AtomicUsize,
}

impl Queues {
    /// Returns the number of calls that wait at `stage`.
    pub fn waiting(&self, stage: Stage) -> usize {
        self.0[stage as usize].len.load(Relaxed)
    }
}

/// The bytes that were admitted as an overdraft, for each [`Stage`]. A port and each of its calls have one.
#[derive(Debug, Default)]
pub struct Overdraft([AtomicUsize; 2]);

impl Overdraft {
    pub fn is_repaid(&self) -> bool {
        self.0.iter().all(|bytes| bytes.load(Relaxed) == 0)
    }

    /// Subtracts the overdraft of a call that has ended.
    pub fn repay(&self, call: &Overdraft) {
        for (total, own) in self.0.iter().zip(&call.0) {
            let bytes = own.load(Relaxed);
            if bytes > 0 {
                total.fetch_sub(bytes, Relaxed);
            }
        }
    }
}

impl CallMemory {
    /// Lets the call's request wait for memory until `deadline`, unless the call turns out to be a long-lived one.
    pub fn allow_waiting(&self, deadline: Instant) {
        self.wait_deadline.get_or_init(|| deadline);
    }

    /// Reserves `bytes` for a request until the call ends. If [allowed](CallMemory::allow_waiting), it waits for them.
    ///
    /// # Errors
    /// `Overloaded` if there is no room in time.
    pub async fn hold_request(&self, bytes: usize) -> Result<(), Error> {
        let Some(deadline) = self.wait_deadline() else { return self.try_hold_buffer(bytes) };
        self.wait(Stage::Request, bytes, deadline).await?;
        self.hold_buffer(bytes);
        Ok(())
    }

    /// Returns whether an answer of `bytes` can be built without waiting. The caller must then charge it at once.
    pub fn admit_answer(&self, bytes: usize) -> bool {
        self.admit_at_once(Stage::Answer, bytes)
    }

    /// Waits until `bytes` for an answer fit. The caller must then charge them at once.
    ///
    /// # Errors
    /// `Overloaded` if there is no room before `deadline`.
    pub async fn wait_for_answer(&self, bytes: usize, deadline: Instant) -> Result<(), Error> {
        self.wait(Stage::Answer, bytes, deadline).await
    }

    async fn wait(&self, stage: Stage, bytes: usize, deadline: Instant) -> Result<(), Error> {
        if self.admit_at_once(stage, bytes) {
            return Ok(());
        }
        if !self.connection().share.could_fit(bytes) {
            return Err(self.exhausted());
        }

        // Boxed so that it does not inflate the future of every call.
        Box::pin(self.queue(stage, bytes, deadline)).await
    }

    /// Admits a message unless it must queue. A small one, such as a renewal, overtakes the queue.
    pub(super) fn admit_at_once(&self, stage: Stage, bytes: usize) -> bool {
        if bytes <= CALL_BYTES && self.check_new_call().is_ok() {
            return true;
        }
        self.connection().queues.waiting(stage) == 0 && self.admit(stage, bytes)
    }

    async fn queue(&self, stage: Stage, bytes: usize, deadline: Instant) -> Result<(), Error> {
        let _queued = Queued::new(self, stage);
        let admitted = async {
            let _first = self.connection().queues.0[stage as usize].first.lock().await;
            let mut interval = POLL_INTERVAL_MIN;
            while !self.admit(stage, bytes) {
                sleep(interval).await;
                interval = (interval * 2).min(POLL_INTERVAL_MAX);
            }
        };

        tokio::select! {
            biased;
            () = admitted => Ok(()),
            () = sleep_until(deadline) => Err(self.exhausted()),
            () = poll_fn(|cx| self.poll_overflow(cx)), if stage == Stage::Request => Err(self.exhausted()),
        }
    }

    /// Sets aside what arrives of a waiting request, and resolves if that is too much.
    fn poll_overflow(&self, cx: &mut Context<'_>) -> Poll<()> {
        // Over HTTP/1.1 there is no inbox, and the rest of the request stays in the socket.
        let Some(inbox) = self.inbox.get().and_then(|inbox| inbox.upgrade()) else { return Poll::Pending };
        inbox.poll_overflow(cx)
    }

    /// Returns whether `bytes` fit. If they do not, it records the demand, so that stalled calls make room.
    fn admit(&self, stage: Stage, bytes: usize) -> bool {
        let share = &self.connection().share;
        let with_headroom = bytes + share.memory().bytes_max() / HEADROOM_FRACTION;
        if share.fits(with_headroom) || share.fits_reserve(bytes) || self.overdraw(stage, bytes) {
            return true;
        }

        share.record_demand(if share.could_fit(with_headroom) { with_headroom } else { bytes });
        false
    }

    /// Adds `bytes` to the overdraft if it has room, and if they would fit without the waiting calls.
    fn overdraw(&self, stage: Stage, bytes: usize) -> bool {
        let connection = self.connection();
        let port = connection.share.memory();
        let total = &port.overdraft.0[stage as usize];
        let own = &self.overdraft.0[stage as usize];

        // An HTTP request can need several answers, and must not wait for its own overdraft.
        let of_others = total.load(Relaxed).saturating_sub(own.load(Relaxed));
        if of_others > port.bytes_max() / OVERDRAFT_FRACTION {
            return false;
        }

        let waiting = connection.queues.waiting(Stage::Request) + connection.queues.waiting(Stage::Answer);
        if !connection.share.fits_without_waiting(bytes, waiting) {
            return false;
        }

        total.fetch_add(bytes, Relaxed);
        own.fetch_add(bytes, Relaxed);
        true
    }
}

/// Counts a call as waiting until it is dropped.
struct Queued<'a> {
    call: &'a CallMemory,
    stage: Stage,
}

impl Queued<'_> {
    fn new(call: &CallMemory, stage: Stage) -> Queued<'_> {
        let connection = call.connection();
        connection.share.memory().waiting.fetch_add(1, Relaxed);
        connection.queues.0[stage as usize].len.fetch_add(1, Relaxed);
        connection.backlog.notify();
        Queued { call, stage }
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let connection = self.call.connection();
        connection.share.memory().waiting.fetch_sub(1, Relaxed);
        connection.queues.0[self.stage as usize].len.fetch_sub(1, Relaxed);
        connection.backlog.notify();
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
            call.allow_waiting(deadline);
            call.hold_request(MIB / 8).await?;
            call.wait_for_answer(MIB / 8, deadline).await?;
            call.hold(MIB / 8);
            assert!(port.held() < 13 * MIB, "{} bytes", port.held());
            sleep(Duration::from_millis(1)).await;
            Ok::<_, Error>(())
        };
        try_join_all(calls.into_iter().map(serve)).await.expect("every call gets its memory");
    }
}
