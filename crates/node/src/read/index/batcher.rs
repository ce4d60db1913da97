//! Gathers reads into batches.

use quorate_common::task::in_task;
use quorate_types::{Error, LogId};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot,
    },
    task::yield_now,
};

/// Lets all waiting reads share one confirmation by the leader.
///
/// A read joins only a batch whose confirmation starts after the read arrived: a confirmation that started
/// earlier could miss a write that the read must see. Reads gather until the next confirmation may start.
pub struct Batcher(mpsc::Sender<WaitingRead>);

/// The receiving side of a [`Batcher`]. When this is dropped, all waiting and later reads fail with
/// [`Error::ShuttingDown`].
pub struct JoinedReads {
    joined: mpsc::Receiver<WaitingRead>,
    /// The first read of the next batch.
    first: Option<WaitingRead>,
}

/// A read that is waiting for a read index. If this is dropped unanswered, the read fails with
/// [`Error::ShuttingDown`].
pub(super) struct WaitingRead {
    request_id: String,
    read_index: oneshot::Sender<Result<LogId, Error>>,
}

impl Batcher {
    /// Creates a batcher and its receiver. Reads beyond `reads_max` wait for a later batch.
    pub fn new(reads_max: usize) -> (Batcher, JoinedReads) {
        let (joining, joined) = mpsc::channel(reads_max);
        (Batcher(joining), JoinedReads { joined, first: None })
    }

    /// Waits for a read index that the leader confirms after this call. Fails immediately if no leader is
    /// known. `request_id` identifies the client's request; it is empty for the member's own reads.
    pub async fn join(&self, request_id: &str) -> Result<LogId, Error> {
        let (read_index, confirmed) = oneshot::channel();
        let read = WaitingRead { request_id: request_id.to_owned(), read_index };
        if let Err(TrySendError::Full(read)) = self.0.try_send(read) {
            // A free place is kept for the first waiter, and the embedding program may have stopped polling it.
            let joining = self.0.clone();
            in_task(Box::pin(async move { drop(joining.send(read).await) })).await;
        }
        confirmed.await.unwrap_or(Err(Error::ShuttingDown))
    }
}

impl JoinedReads {
    /// Waits for the next batch. Returns `None` once the batcher is dropped. Cancel-safe.
    pub(super) async fn next_batch(&mut self) -> Option<Vec<WaitingRead>> {
        loop {
            if self.first.is_none() {
                self.first = Some(self.joined.recv().await?);
                // Lets the other reads of a burst join first.
                yield_now().await;
            }
            let mut batch = Vec::from_iter(self.first.take());
            self.take_into(&mut batch);
            // Reads that were cancelled need no confirmation.
            batch.retain(|read| !read.read_index.is_closed());
            if !batch.is_empty() {
                return Some(batch);
            }
        }
    }

    pub(super) fn take_into(&mut self, batch: &mut Vec<WaitingRead>) {
        while let Ok(read) = self.joined.try_recv() {
            batch.push(read);
        }
    }
}

/// Returns the request id of the batch's first client read, so that the leader can log it. The id is empty if
/// the batch has only the member's own reads.
pub(super) fn request_id_of(batch: &[WaitingRead]) -> &str {
    batch.iter().map(|read| read.request_id.as_str()).find(|id| !id.is_empty()).unwrap_or_default()
}

/// Sends the result of a confirmation to all reads in its batch.
pub(super) fn answer(batch: Vec<WaitingRead>, confirmed: &Result<LogId, Error>) {
    for read in batch {
        // This fails if the read was cancelled.
        let _ = read.read_index.send(confirmed.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicU64, Ordering},
        },
        time::Duration,
    };

    use tokio::{
        sync::Semaphore,
        task::JoinHandle,
        time::{self, sleep},
    };

    use super::*;

    /// A fake leader that confirms one batch per permit and returns the batch number as the read index.
    struct Leader {
        asked: AtomicU64,
        permits: Semaphore,
    }

    impl Leader {
        fn new(permits: usize) -> Arc<Leader> {
            Arc::new(Leader { asked: AtomicU64::new(0), permits: Semaphore::new(permits) })
        }

        fn serve(self: &Arc<Leader>, mut reads: JoinedReads) -> JoinHandle<()> {
            let leader = self.clone();
            tokio::spawn(async move {
                while let Some(batch) = reads.next_batch().await {
                    let index = leader.asked.fetch_add(1, Ordering::SeqCst) + 1;
                    leader.permits.acquire().await.expect("an open semaphore").forget();
                    for read in batch {
                        read.read_index.send(Ok(LogId { term: 1, index })).expect("a waiting read");
                    }
                }
            })
        }
    }

    fn join(batcher: &Arc<Batcher>) -> JoinHandle<Result<u64, Error>> {
        let batcher = batcher.clone();
        tokio::spawn(async move { batcher.join("").await.map(|id| id.index) })
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_never_joins_a_batch_whose_confirmation_started_before_it() {
        let (batcher, joined) = Batcher::new(9);
        let (batcher, leader) = (Arc::new(batcher), Leader::new(0));
        leader.serve(joined);
        let first = join(&batcher);
        sleep(Duration::from_millis(1)).await;
        let late: Vec<_> = (0..5).map(|_| join(&batcher)).collect();
        sleep(Duration::from_millis(1)).await;
        leader.permits.add_permits(2);
        assert_eq!(first.await.expect("no panic"), Ok(1));
        for read in late {
            assert_eq!(read.await.expect("no panic"), Ok(2), "it arrived during the first confirmation");
        }
        assert_eq!(leader.asked.load(Ordering::SeqCst), 2, "five reads share one confirmation");
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_has_the_request_id_of_its_first_client() {
        let (batcher, mut joined) = Batcher::new(9);
        let reads = async { tokio::join!(batcher.join(""), batcher.join("a"), batcher.join("b")) };
        let batch = tokio::select! {
            biased;
            _ = reads => unreachable!("nothing confirms them"),
            batch = joined.next_batch() => batch.expect("a batch"),
        };
        assert_eq!(request_id_of(&batch), "a");
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_and_later_reads_fail_when_the_receiver_is_dropped() {
        let (batcher, joined) = Batcher::new(9);
        let batcher = Arc::new(batcher);
        let serving = Leader::new(0).serve(joined);
        let confirming = join(&batcher);
        sleep(Duration::from_millis(1)).await;
        let gathering = join(&batcher);
        sleep(Duration::from_millis(1)).await;
        serving.abort();
        for read in [confirming, gathering, join(&batcher)] {
            assert_eq!(read.await.expect("no panic"), Err(Error::ShuttingDown));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_read_is_not_sent_to_the_leader() {
        let (batcher, joined) = Batcher::new(9);
        let (batcher, leader) = (Arc::new(batcher), Leader::new(9));
        let cancelled = time::timeout(Duration::from_millis(1), batcher.join("")).await;
        assert!(cancelled.is_err());
        leader.serve(joined);
        sleep(Duration::from_millis(1)).await;
        assert_eq!(leader.asked.load(Ordering::SeqCst), 0);
        assert_eq!(join(&batcher).await.expect("no panic"), Ok(1), "control: a waiting read is confirmed");
    }
}
