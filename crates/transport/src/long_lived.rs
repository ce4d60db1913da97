//! Counts open calls, so that long-lived ones cannot use up the room for short ones.
//!
//! At HTTP/2's limit on concurrent calls, a client waits for one to end, and gets no error. That suits a burst of
//! short calls. Long-lived calls might never end, so they are refused well below that limit.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::memory::CALL_BYTES;

/// The number of short calls of one connection that are worth running at once. The rest of a burst should wait.
pub const BURST_CALLS_MAX: usize = 1024;

/// A kind of call that can stay open indefinitely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongLived {
    /// A stream of changes.
    Watch,
    /// A call that waits for a lock. Other clients may be queued behind it.
    Waiter,
    /// A stream of short requests, such as renewals.
    Requests,
}

impl LongLived {
    pub(super) const ALL: [LongLived; 3] = [LongLived::Watch, LongLived::Waiter, LongLived::Requests];
}

/// The limits on calls that follow from a port's memory budget.
#[derive(Clone, Copy, Debug)]
pub struct CallLimits {
    /// The calls that fill the shared pool. Watch streams and waiters together get only a part of them (`room`).
    pub port_calls: usize,
    /// Watch streams on all connections. They take half of the budget. Waiters get an allowance of the same number.
    pub port_watches: usize,
    /// Watch streams on one connection. They take half of the memory that it may use.
    pub watches: usize,
    /// Long-lived calls on one connection, at which waiters are refused. This leaves room for locks beside the watches.
    pub waiters: usize,
    /// Long-lived calls on one connection. This leaves room for renewals beside the watches and waiters.
    pub long_lived: usize,
    /// All calls on one connection. The rest of its memory is for large messages.
    pub calls: usize,
}

impl CallLimits {
    pub fn within(bytes_max: usize) -> CallLimits {
        let port_watches = bytes_max / 2 / CALL_BYTES;
        let watches = port_watches / 2;
        let calls = (watches + watches / 4).max(BURST_CALLS_MAX);
        let waiters = watches + watches / 8;
        let port_calls = port_watches + watches;
        CallLimits { port_calls, port_watches, watches, waiters, long_lived: waiters + watches / 16, calls }
    }
}

/// The number of open calls on a connection.
#[derive(Debug, Default)]
pub struct OpenCalls {
    pub(super) all: AtomicUsize,
    by_kind: [AtomicUsize; LongLived::ALL.len()],
}

impl OpenCalls {
    pub(super) fn of(&self, kind: LongLived) -> &AtomicUsize {
        &self.by_kind[kind as usize]
    }

    pub(super) fn long_lived(&self) -> usize {
        self.by_kind.iter().map(|count| count.load(Relaxed)).sum()
    }

    /// Returns the number of calls that are not [`LongLived`].
    pub(super) fn short(&self) -> usize {
        self.all.load(Relaxed).saturating_sub(self.long_lived())
    }
}

impl Drop for OpenCalls {
    fn drop(&mut self) {
        // Every call keeps its connection alive.
        debug_assert_eq!(*self.all.get_mut(), 0, "a closed connection counts calls");
        debug_assert_eq!(self.long_lived(), 0, "a closed connection counts long-lived calls");
    }
}
