//! Serializes the updates of a key that go through the same handle. Concurrent compare-and-swap attempts would
//! otherwise conflict with each other, and an unlucky task could starve.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// A queue for each key that is being updated.
#[derive(Default)]
pub struct Turns(Mutex<Queues>);

#[derive(Default)]
struct Queues {
    by_key: HashMap<Bytes, Queue>,
    last_ticket: u64,
}

struct Queue {
    /// The updates by ticket. The first one runs, and each other one waits to be notified.
    updates: BTreeMap<u64, Arc<Notify>>,
    /// When the first update got its turn.
    moved_at: Instant,
}

/// An update's position in the queue of a key. Dropping it leaves the queue.
pub(crate) struct Turn<'a> {
    turns: &'a Turns,
    key: Bytes,
    ticket: u64,
    is_first: Arc<Notify>,
}

impl Turns {
    /// Joins the queue of a key.
    pub(crate) fn join(&self, key: Bytes) -> Turn<'_> {
        let (mut queues, is_first) = (self.0.lock(), Arc::new(Notify::new()));
        queues.last_ticket += 1;
        let ticket = queues.last_ticket;
        let empty = || Queue { updates: BTreeMap::new(), moved_at: Instant::now() };
        queues.by_key.entry(key.clone()).or_insert_with(empty).updates.insert(ticket, is_first.clone());
        Turn { turns: self, key, ticket, is_first }
    }
}

impl Queue {
    fn first_ticket(&self) -> Option<u64> {
        self.updates.keys().next().copied()
    }

    /// Removes the first update, and gives the next one its turn.
    fn advance(&mut self) {
        self.updates.pop_first();
        self.moved_at = Instant::now();
        if let Some(next) = self.updates.values().next() {
            next.notify_one();
        }
    }
}

impl Turn<'_> {
    /// Waits until the updates ahead in the queue have finished. An update that has been first in the queue for
    /// `stalled_after` is skipped, because its task may have stopped polling it.
    pub async fn wait(&self, stalled_after: Duration) {
        while let Some(check_at) = self.next_check(stalled_after) {
            let _ = timeout_at(check_at, self.is_first.notified()).await;
        }
    }

    /// Returns when the update ahead will count as stalled, or `None` if this update may run.
    fn next_check(&self, stalled_after: Duration) -> Option<Instant> {
        let mut queues = self.turns.0.lock();
        let queue = queues.by_key.get_mut(&self.key)?;
        if queue.first_ticket()? < self.ticket && queue.moved_at.elapsed() >= stalled_after {
            queue.advance();
        }
        (queue.first_ticket()? < self.ticket).then(|| queue.moved_at + stalled_after)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        let Some(queue) = queues.by_key.get_mut(&self.key) else { return };
        if queue.first_ticket() == Some(self.ticket) {
            queue.advance();
        } else {
            queue.updates.remove(&self.ticket);
        }
        if queue.updates.is_empty() {
            queues.by_key.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};
    use tokio::time::sleep;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(2);

    #[tokio::test]
    async fn only_updates_of_the_same_key_wait_and_no_queue_is_left() {
        let turns = Turns::default();
        let [first, other, cancelled] = ["a", "b", "a"].map(|key| turns.join(key.into()));
        let may_run = |turn: &Turn| turn.wait(PATIENCE).now_or_never().is_some();
        assert_eq!([&first, &other, &cancelled].map(may_run), [true, true, false]);
        drop((cancelled, first, other));
        assert!(turns.0.lock().by_key.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_update_loses_its_turn_to_the_next_one_only() {
        let (turns, began) = (Turns::default(), Instant::now());
        let _stalled = turns.join("a".into());
        let update = async |_| {
            let turn = turns.join("a".into());
            turn.wait(PATIENCE).await;
            sleep(Duration::from_secs(1)).await;
            began.elapsed().as_secs()
        };
        assert_eq!(join_all((0..5).map(update)).await, [3, 4, 5, 6, 7]);
    }
}
