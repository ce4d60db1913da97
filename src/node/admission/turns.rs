//! Fair queueing for large reads and range writes.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Origin;

/// Lets a few large requests run at once. Waiting clients are served round-robin, so a client with
/// many waiting requests does not delay the rest.
#[derive(Debug)]
pub struct Turns(Mutex<Waiting>);

#[derive(Debug)]
struct Waiting {
    free: usize,
    /// The clients with waiting requests, in the order they will be served. Bounded, because each
    /// request has a permit.
    clients: VecDeque<(Origin, VecDeque<oneshot::Sender<Turn>>)>,
}

/// Permission to run a large request. Dropping it starts the next one.
#[derive(Debug)]
pub struct Turn(Arc<Turns>);

impl Turns {
    pub fn new(count: usize) -> Arc<Turns> {
        Arc::new(Turns(Mutex::new(Waiting { free: count, clients: VecDeque::new() })))
    }

    /// Waits for a turn. If the caller stops waiting, the next request gets the turn.
    pub async fn next(self: &Arc<Self>, origin: Origin) -> Turn {
        let turn = {
            let mut waiting = self.0.lock();
            if waiting.free > 0 {
                waiting.free -= 1;
                return Turn(self.clone());
            }
            waiting.join(origin)
        };
        turn.await.expect("the queue never drops a waiting request")
    }
}

impl Waiting {
    fn join(&mut self, origin: Origin) -> oneshot::Receiver<Turn> {
        let (sender, turn) = oneshot::channel();
        match self.clients.iter_mut().find(|(client, _)| *client == origin) {
            Some((_, reads)) => reads.push_back(sender),
            None => self.clients.push_back((origin, VecDeque::from([sender]))),
        }
        turn
    }

    /// Removes the next request that is still waiting. Its client goes to the end of the queue.
    fn leave(&mut self) -> Option<oneshot::Sender<Turn>> {
        while let Some((origin, mut reads)) = self.clients.pop_front() {
            let next = std::iter::from_fn(|| reads.pop_front()).find(|read| !read.is_closed());
            if !reads.is_empty() {
                self.clients.push_back((origin, reads));
            }
            if next.is_some() {
                return next;
            }
        }
        None
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Turn(turns) = self;
        let next = {
            let mut waiting = turns.0.lock();
            let next = waiting.leave();
            waiting.free += usize::from(next.is_none());
            next
        };
        if let Some(read) = next {
            // If the request was cancelled in the meantime, the turn is dropped here, which passes it on.
            let _ = read.send(Turn(turns.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn clients_take_turns_and_cancelled_reads_are_skipped() {
        let turns = Turns::new(1);
        let first = turns.next(Origin::Client(1)).await;
        let wait = |client| {
            let mut read = Box::pin({
                let turns = turns.clone();
                async move { turns.next(Origin::Client(client)).await }
            });
            assert!((&mut read).now_or_never().is_none());
            read
        };
        let (greedy, cancelled) = ([wait(1), wait(1), wait(1)], wait(2));
        let polite = wait(3);
        drop(cancelled);
        drop(first);
        let [one, two, _three] = greedy;
        drop(one.now_or_never().expect("client 1 was first"));
        let turn = polite.now_or_never().expect("client 3 is next, because client 2 has left");
        let mut two = two;
        assert!((&mut two).now_or_never().is_none());
        drop(turn);
        drop(two.now_or_never().expect("client 1 again"));
    }
}
