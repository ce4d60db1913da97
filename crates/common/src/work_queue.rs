//! Runs CPU-heavy jobs on blocking threads, a few at a time.
//!
//! A job's input takes memory while the job waits. One revision can wake thousands of watches, which would all create their
//! inputs at once. Such a producer therefore first waits for [`WorkQueue::room`], while it holds nothing.
//!
//! All waiting happens in separate tasks. The caller may be a stream that is not polled while its client is not reading,
//! and would then block everything behind it.

use std::{future::ready, sync::Arc};

use futures::{
    FutureExt,
    future::{BoxFuture, Either},
};
use quorate_types::Error;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task::yield_now,
};
use tokio_util::task::AbortOnDropHandle;

use crate::env::blocking;

/// The number of producers that create their inputs between two polls of the runtime's sockets. Each can take a
/// millisecond, however fast the jobs are.
const PRODUCERS_MAX: usize = 4;

/// A queue of jobs, which start in the order of their arrival. Its callers bound its length.
#[derive(Debug)]
pub struct WorkQueue {
    /// One permit for each job that may run.
    threads: Arc<Semaphore>,
    /// One permit for each of [`PRODUCERS_MAX`]. The other producers wait here, so that jobs overtake them.
    producers: Arc<Semaphore>,
}

impl WorkQueue {
    /// Creates a queue that runs up to `threads` jobs at once.
    pub fn new(threads: usize) -> Arc<WorkQueue> {
        let threads = Arc::new(Semaphore::new(threads));
        Arc::new(WorkQueue { threads, producers: Arc::new(Semaphore::new(PRODUCERS_MAX)) })
    }

    /// Queues a job, whether or not the returned future is polled. Dropping the future cancels the job, unless it has begun.
    ///
    /// # Errors
    /// `Stopped` if the job panics.
    pub fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Error>> {
        // Take a free permit at once, so that the next producer sees that the queue is busy.
        if let Ok(permit) = self.threads.clone().try_acquire_owned() {
            return start(job, Some(permit));
        }

        let threads = self.threads.clone();
        let waiting = tokio::spawn(async move { start(job, threads.acquire_owned().await.ok()).await });
        AbortOnDropHandle::new(waiting).map(|joined| joined.map_err(stopped).flatten()).boxed()
    }

    /// Waits until a job could start. The caller should then create its input and queue its job, without waiting again.
    pub fn room(&self) -> impl Future<Output = ()> + Send + use<> {
        let (threads, producers) = (self.threads.clone(), self.producers.clone());
        if threads.available_permits() > 0
            && let Ok(turn) = producers.clone().try_acquire_owned()
        {
            tokio::spawn(end_turn(Some(turn)));
            return Either::Left(ready(()));
        }

        let (has_room, room) = oneshot::channel();
        tokio::spawn(async move {
            let turn = producers.acquire_owned().await.ok();
            if has_room.is_closed() {
                return;
            }

            drop(threads.acquire().await);
            let _ = has_room.send(());
            end_turn(turn).await;
        });
        Either::Right(room.map(drop))
    }
}

/// Ends a producer's turn once the producer has run, and the runtime has polled its sockets.
async fn end_turn(turn: Option<OwnedSemaphorePermit>) {
    yield_now().await;
    drop(turn);
}

fn start<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
    permit: Option<OwnedSemaphorePermit>,
) -> BoxFuture<'static, Result<T, Error>> {
    let running = blocking(move || {
        let _permit = permit;
        job()
    });
    running.map(|result| result.map_err(stopped)).boxed()
}

fn stopped(panic: impl ToString) -> Error {
    Error::Stopped(panic.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::{
        atomic::{AtomicUsize, Ordering::SeqCst},
        mpsc,
    };

    use futures::future::try_join_all;

    use super::*;

    /// Occupies a thread of the queue until the returned sender is dropped.
    fn occupy(queue: &WorkQueue) -> mpsc::SyncSender<()> {
        let (release, released) = mpsc::sync_channel(0);
        drop(queue.run(move || released.recv()));
        release
    }

    #[tokio::test]
    async fn producers_that_wake_together_create_only_a_few_inputs_at_a_time() {
        let (queue, inputs) = (WorkQueue::new(2), Arc::new(AtomicUsize::new(0)));
        let produce = |_| {
            let (queue, inputs) = (queue.clone(), inputs.clone());
            tokio::spawn(async move {
                queue.room().await;
                let at_once = inputs.fetch_add(1, SeqCst) + 1;
                queue.run(move || inputs.fetch_sub(1, SeqCst)).await.unwrap();
                at_once
            })
        };

        let occupied = [occupy(&queue), occupy(&queue)];
        let producers = try_join_all((0..300).map(produce));
        yield_now().await;
        drop(occupied);

        let most = producers.await.unwrap().into_iter().max().unwrap();
        assert!(most <= 4 * PRODUCERS_MAX, "{most} inputs at once");
    }

    #[tokio::test]
    async fn producers_let_other_tasks_run_even_if_the_queue_is_idle() {
        let queue = WorkQueue::new(2);
        let at_once = (0..100).filter_map(|_| queue.room().now_or_never()).count();
        assert_eq!(at_once, PRODUCERS_MAX);

        queue.room().await;
    }

    #[tokio::test]
    async fn callers_that_are_not_polled_block_nothing() {
        let queue = WorkQueue::new(1);
        let occupied = occupy(&queue);
        let _unpolled = (queue.room(), queue.run(|| ()), queue.room());

        let mut job = queue.run(|| 7);
        yield_now().await;
        assert!((&mut job).now_or_never().is_none(), "the only thread is busy");

        drop(occupied);
        assert_eq!(job.await, Ok(7));
        queue.room().await;
    }
}
