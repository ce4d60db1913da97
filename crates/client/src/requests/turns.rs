//! Makes the tasks of one process take turns at updating a key. Their attempts would otherwise defeat each other, and an
//! unlucky task could lose every round.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// A queue for each key that is being updated.
#[derive(Default)]
pub struct Turns(Mutex<HashMap<Bytes, Arc<AsyncMutex<()>>>>);

/// A task's place in the queue of a key.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    key: Bytes,
    /// `None` only while this value is being dropped.
    queue: Option<Arc<AsyncMutex<()>>>,
    first: Option<OwnedMutexGuard<()>>,
}

impl Turns {
    /// Waits for the tasks that have asked for this key earlier.
    pub(super) async fn take(&self, key: Bytes) -> Turn<'_> {
        let queue = self.0.lock().entry(key.clone()).or_default().clone();
        let mut turn = Turn { turns: self, key, queue: Some(queue.clone()), first: None };
        turn.first = Some(queue.lock_owned().await);
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        (self.first, self.queue) = (None, None);
        if queues.get(&self.key).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            queues.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, poll};

    use super::*;

    #[tokio::test]
    async fn only_updates_of_the_same_key_wait_and_no_queue_is_left() {
        let turns = Turns::default();
        let first = turns.take("a".into()).await;
        assert!(turns.take("b".into()).now_or_never().is_some());
        let mut cancelled = Box::pin(turns.take("a".into()));
        assert!(poll!(&mut cancelled).is_pending());
        drop((first, cancelled));
        assert!(turns.0.lock().is_empty());
    }
}
