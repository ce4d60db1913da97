//! Fair queueing for large reads and slow writes.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{QueueLoad, shares::Sender};

/// The origin of a request that waits for its turn.
pub trait Queued: Copy + Eq {
    /// Whether a turn of this origin also counts as one of `other`.
    fn shares_turns_with(self, _other: Self) -> bool {
        false
    }
}

/// Lets a few large requests run at once. Waiting clients are served round-robin, so a client with
/// many waiting requests does not delay the rest.
#[derive(Debug)]
pub struct Turns<O: Queued = Sender>(Mutex<Waiting<O>>);

#[derive(Debug)]
struct Waiting<O: Queued> {
    turns_max: usize,
    turns_per_origin_max: usize,
    /// The origin of each turn in use.
    holders: Vec<O>,
    /// The clients with waiting requests, in the order they will be served. Bounded, because each
    /// request has a permit.
    clients: VecDeque<(O, VecDeque<oneshot::Sender<Turn<O>>>)>,
}

/// Permission to run a large request. Dropping it starts the next one.
#[derive(Debug)]
pub struct Turn<O: Queued = Sender> {
    turns: Arc<Turns<O>>,
    origin: O,
}

impl<O: Queued> Turns<O> {
    pub fn new(count: usize) -> Arc<Turns<O>> {
        Turns::with_origin_limit(count, count)
    }

    /// Creates a queue in which one origin holds at most `turns_per_origin_max` turns, even if more are free.
    pub fn with_origin_limit(turns_max: usize, turns_per_origin_max: usize) -> Arc<Turns<O>> {
        let waiting =
            Waiting { turns_max, turns_per_origin_max, holders: Vec::new(), clients: VecDeque::new() };
        Arc::new(Turns(Mutex::new(waiting)))
    }

    pub fn load(&self, name: &'static str) -> QueueLoad {
        let queue = self.0.lock();
        let waiting =
            queue.clients.iter().flat_map(|(_, requests)| requests).filter(|request| !request.is_closed());
        QueueLoad { name, used: queue.holders.len(), max: queue.turns_max, waiting: waiting.count() }
    }

    /// Whether a request of `origin` waits for its turn.
    pub fn is_waiting(&self, origin: O) -> bool {
        let queue = self.0.lock();
        let own = queue.clients.iter().find(|(client, _)| *client == origin);
        own.is_some_and(|(_, requests)| requests.iter().any(|request| !request.is_closed()))
    }

    /// Waits for a turn. If the caller stops waiting, the next request gets the turn.
    pub async fn next(self: &Arc<Self>, origin: O) -> Turn<O> {
        let turn = {
            let mut waiting = self.0.lock();
            if waiting.has_turn_for(origin) {
                waiting.holders.push(origin);
                return Turn { turns: self.clone(), origin };
            }
            waiting.join(origin)
        };
        turn.await.expect("the queue never drops a waiting request")
    }
}

impl<O: Queued> Waiting<O> {
    fn has_turn_for(&self, origin: O) -> bool {
        self.holders.len() < self.turns_max
            && self.holders.iter().filter(|holder| **holder == origin).count() < self.turns_per_origin_max
    }

    fn join(&mut self, origin: O) -> oneshot::Receiver<Turn<O>> {
        let (sender, turn) = oneshot::channel();
        match self.clients.iter_mut().find(|(client, _)| *client == origin) {
            Some((_, reads)) => reads.push_back(sender),
            None => self.clients.push_back((origin, VecDeque::from([sender]))),
        }
        turn
    }

    /// Passes a turn held by `from` to the next waiting client, which then moves to the end of the queue with
    /// the other clients of its user. Clients at their limit are skipped and keep their position.
    fn pass_on(&mut self, from: O) -> Option<(O, oneshot::Sender<Turn<O>>)> {
        let held = self.holders.iter().position(|holder| *holder == from).expect("every turn has a holder");
        self.holders.swap_remove(held);
        while let Some(at) = self.clients.iter().position(|(client, _)| self.has_turn_for(*client)) {
            let (origin, mut reads) = self.clients.remove(at)?;
            let next = std::iter::from_fn(|| reads.pop_front()).find(|read| !read.is_closed());
            if !reads.is_empty() {
                self.clients.push_back((origin, reads));
            }
            if let Some(next) = next {
                self.holders.push(origin);
                self.clients.make_contiguous().sort_by_key(|(client, _)| origin.shares_turns_with(*client));
                return Some((origin, next));
            }
        }
        None
    }
}

impl<O: Queued> Drop for Turn<O> {
    fn drop(&mut self) {
        let next = self.turns.0.lock().pass_on(self.origin);
        if let Some((origin, read)) = next {
            // If the request was cancelled in the meantime, the turn is dropped here, which passes it on.
            let _ = read.send(Turn { turns: self.turns.clone(), origin });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    impl Queued for u64 {}

    #[tokio::test]
    async fn clients_take_turns_and_cancelled_reads_are_skipped() {
        let turns = Turns::<u64>::new(1);
        let first = turns.next(1).await;
        let wait = |client| {
            let mut read = Box::pin({
                let turns = turns.clone();
                async move { turns.next(client).await }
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

    #[tokio::test]
    async fn an_origin_at_its_limit_waits_and_leaves_the_free_turns_to_others() {
        let turns = Turns::<u64>::with_origin_limit(3, 2);
        let next = |client| Box::pin(turns.next(client));
        let (first, _second) = (next(1).await, next(1).await);
        let (mut greedy, mut polite) = (next(1), next(3));
        assert!((&mut greedy).now_or_never().is_none());
        let last = next(2).now_or_never().expect("a turn is free");
        assert!((&mut polite).now_or_never().is_none());
        drop(last);
        drop(polite.now_or_never().expect("client 1 is skipped"));
        assert!((&mut greedy).now_or_never().is_none());
        drop(first);
        let third = greedy.now_or_never().expect("client 1 is below its limit");
        assert!(next(1).now_or_never().is_none());
        drop(third);
        assert!(next(1).now_or_never().is_some(), "the cancelled request holds no turn");
    }
}
