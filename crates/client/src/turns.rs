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
    /// The ticket of the update that has the turn.
    running: u64,
    /// When it got the turn.
    moved_at: Instant,
    waiting: BTreeMap<u64, Arc<Notify>>,
}

/// An update's position in the queue of a key. Dropping it leaves the queue.
pub(crate) struct Turn<'a> {
    turns: &'a Turns,
    key: Bytes,
    ticket: u64,
    news: Arc<Notify>,
}

impl Turns {
    /// Draws a ticket for the queue of a key.
    pub(crate) fn join(&self, key: Bytes) -> Turn<'_> {
        let mut queues = self.0.lock();
        queues.last_ticket += 1;
        Turn { turns: self, key, ticket: queues.last_ticket, news: Arc::default() }
    }
}

impl Queue {
    fn new(running: u64) -> Queue {
        Queue { running, moved_at: Instant::now(), waiting: BTreeMap::new() }
    }
}

impl Turn<'_> {
    /// Waits until the updates ahead in the queue have finished, or one has had its turn for `stalled_after`. An update runs
    /// its closure in its caller, which may have stopped polling it.
    pub async fn wait(&self, stalled_after: Duration) {
        while let Some(check_at) = self.next_check(stalled_after) {
            let _ = timeout_at(check_at, self.news.notified()).await;
        }
    }

    /// Returns when the running update will count as stalled, or `None` if this update may run.
    fn next_check(&self, stalled_after: Duration) -> Option<Instant> {
        let mut queues = self.turns.0.lock();
        let queue = queues.by_key.entry(self.key.clone()).or_insert_with(|| Queue::new(self.ticket));
        if queue.running == self.ticket {
            return None;
        }

        // The waiting updates may have stalled too, so the queue begins anew. Those that are still polled return to it.
        if queue.moved_at.elapsed() >= stalled_after {
            queue.waiting.values().for_each(|news| news.notify_one());
            *queue = Queue::new(self.ticket);
            return None;
        }

        queue.waiting.insert(self.ticket, self.news.clone());
        Some(queue.moved_at + stalled_after)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        let Some(queue) = queues.by_key.get_mut(&self.key) else { return };

        if queue.running != self.ticket {
            queue.waiting.remove(&self.ticket);
        } else if let Some((next, news)) = queue.waiting.pop_first() {
            queue.running = next;
            queue.moved_at = Instant::now();
            news.notify_one();
        } else {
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
        let stalled = turns.join("a".into());
        stalled.wait(PATIENCE).await;
        let update = async |_| {
            let turn = turns.join("a".into());
            turn.wait(PATIENCE).await;
            sleep(Duration::from_secs(1)).await;
            began.elapsed().as_secs()
        };
        assert_eq!(join_all((0..5).map(update)).await, [3, 4, 5, 6, 7]);
    }
}
