//! The calls that wait for a permit. Their senders take turns.
//!
//! The queue is bounded by `limits.client_bytes_max`, because each call is charged to the client port while it waits. A call
//! of the embedding program adds only a ticket to the future that the program holds.
//!
//! An etcd call waits at most for `timeout_max`. If it has no deadline, its `default_timeout` starts after the wait.

use std::collections::BTreeMap;

use tokio::{sync::oneshot, time::Instant};

use super::shares::Sender;

/// Identifies a waiting call by its sender and its order of arrival.
pub type Ticket = (Sender, u64);

#[derive(Default)]
pub struct Queue {
    waiters: BTreeMap<Ticket, Waiter>,
    arrivals: u64,
    /// The sender that had the last turn.
    last_turn: Option<Sender>,
}

struct Waiter {
    admitted: oneshot::Sender<()>,
    /// When the call will have spent half of its time in the queue.
    late_at: Instant,
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Adds a call that waits until `until`. The receiver completes when the call is admitted.
    pub fn join(&mut self, sender: Sender, until: Instant) -> (Ticket, oneshot::Receiver<()>) {
        let now = Instant::now();
        let late_at = now + until.saturating_duration_since(now) / 2;
        let (admitted, admission) = oneshot::channel();

        self.arrivals += 1;
        let ticket = (sender, self.arrivals);
        self.waiters.insert(ticket, Waiter { admitted, late_at });
        (ticket, admission)
    }

    pub fn leave(&mut self, ticket: Ticket) {
        self.waiters.remove(&ticket);
    }

    /// Drops all calls without admitting them.
    pub fn clear(&mut self) {
        self.waiters.clear();
    }

    /// Passes the turn to the next sender that has waiting calls, and returns that sender.
    pub fn next_turn(&mut self) -> Option<Sender> {
        let next = self.last_turn.and_then(|last| self.waiters.range((last, u64::MAX)..).next());
        let next = next.or_else(|| self.waiters.first_key_value());
        self.last_turn = next.map(|((sender, _), _)| *sender);
        self.last_turn
    }

    /// Wakes the oldest call of the sender whose turn it is. If that call is late, the newest goes first. Otherwise,
    /// a lasting overload would admit every call just before its deadline, and none would finish.
    pub fn wake(&mut self, sender: Sender) {
        let mut own = self.waiters.range((sender, 0)..(sender, u64::MAX));
        let (oldest, waiter) = own.next().expect("only a sender with waiting calls gets a turn");
        let ticket = match own.next_back() {
            Some((newest, _)) if waiter.late_at <= Instant::now() => *newest,
            _ => *oldest,
        };

        let waiter = self.waiters.remove(&ticket).expect("the ticket is in the queue");
        waiter.admitted.send(()).expect("a call leaves the queue before it stops listening");
    }
}
