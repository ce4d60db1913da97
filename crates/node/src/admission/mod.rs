//! Admission control: decides which requests run and rejects the rest before any work is done for them.
//!
//! - At the concurrency limit, a request is refused, or waits if its client would not retry ([`gate`], [`queue`]).
//! - The concurrency limit adapts to request latency ([`limit`]).
//! - A client with less than its fair share of in-flight requests is always admitted, regardless of other
//!   clients ([`shares`]). Lease keep-alives are always admitted too.
//! - Large reads run a few at a time, and their clients take turns ([`turns`]).
//! - No single connection can use up the limit on leases or sessions ([`lease_shares`]).
//!
//! A request holds its permit until its work is done, even if the client has stopped waiting.

mod gate;
mod lease_shares;
mod limit;
mod queue;
mod shares;
mod turns;

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use quorate_common::{env::blocking, work_queue::WorkQueue};
use quorate_platform::usable_memory;
use quorate_telemetry::stages::Buckets;
use quorate_types::{Error, Limits};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task::yield_now,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use self::{gate::Gate, lease_shares::LeaseShares, shares::Sender, turns::Turn};
pub use self::{
    gate::Permit,
    turns::{Queued, Turns},
};
use crate::call::Call;

/// Maximum number of large reads (ranges, pages of scans, hashes) that run at once.
///
/// Each occupies a thread and competes for CPU with the threads that serve small requests. Additional reads
/// queue until their deadline. The queue is bounded because each read already holds a permit.
const LARGE_READS_MAX: usize = 2;

/// The shortest and the longest pause after a large read. The shortest is the resolution of the timer.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Maximum number of slow reads of a single key that run at once, including the leader's estimates for writes. Each can
/// load a page of many megabytes.
const POINT_READS_MAX: usize = 2;

/// Maximum number of large responses that the APIs build at once. Each occupies a thread, and needs several times its size.
const LARGE_RESPONSES_MAX: usize = 2;

/// Maximum number of slow writes that a leader proposes at once. Applying one delays all other writes and
/// lease renewals. A write is slow if it has ranges, copies values, or may
/// read a value slowly.
const SLOW_WRITES_MAX: usize = 32;

/// Maximum number of slow writes that a leader proposes at once for one origin.
const SLOW_WRITES_PER_ORIGIN_MAX: usize = 8;

/// The maximum memory for pages of large answers. A page is read once to measure the answer, and is then kept until
/// it is sent. A member also uses at most a sixteenth of its memory for this. A page that does not fit is read again
/// when it is sent.
const KEPT_PAGES_BYTES_MAX: usize = 256 << 20;

/// Admission control for one member. If too many requests are in flight, new ones wait or fail with
/// [`Error::Overloaded`].
pub struct Admission {
    reads: Arc<Gate>,
    writes: Arc<Gate>,
    large_reads: Arc<Turns>,
    point_reads: Arc<Turns>,
    hashes: Arc<Turns>,
    slow_writes: Arc<Turns>,
    compactions: Arc<Turns>,
    /// One permit for each of `kept_pages_bytes_max` bytes.
    kept_pages: Arc<Semaphore>,
    kept_pages_bytes_max: usize,
    pub large_responses: Arc<WorkQueue>,
    pub lease_shares: LeaseShares,
}

/// The queue in which a slow read waits for a blocking thread.
#[derive(Clone, Copy)]
pub enum ReadQueue {
    /// The queue for ranges, pages of scans, backups and hashes.
    Large,
    /// The queue for single keys. It is separate so that these reads do not wait for ranges and hashes.
    Point,
}

impl ReadQueue {
    /// Pauses after a read has finished, before the next read gets its turn. After a large read, the pause is
    /// as long as the read `took` (at most `PAUSE_MAX`), which leaves CPU time for small requests.
    ///
    /// The pause lasts at least until the runtime has polled its sockets. A busy runtime polls them only
    /// after running dozens of tasks, each of which might encode a large response.
    async fn pause_after(self, took: Duration) {
        match self {
            ReadQueue::Large if took >= PAUSE_MIN => sleep(took.min(PAUSE_MAX)).await,
            _ => yield_now().await,
        }
    }
}

/// Load statistics for one kind of request since the member started.
#[derive(Debug)]
pub struct Load {
    /// Requests in progress.
    pub in_progress: usize,
    /// The current limit on requests in progress.
    pub limit: usize,
    /// Requests that were refused because of the limit.
    pub refused: u64,
    /// The latencies of admitted requests.
    pub times: Buckets,
}

/// The use of a queue or a budget.
#[derive(Debug)]
pub struct QueueLoad {
    pub name: &'static str,
    /// The turns or bytes that are held.
    pub used: usize,
    pub max: usize,
    /// The requests that are queued.
    pub waiting: usize,
}

impl Admission {
    /// Creates admission control with `inflight_reads_max` and `inflight_writes_max` as its upper limits.
    pub fn new(limits: &Limits) -> Admission {
        let sixteenth = usable_memory().map_or(usize::MAX, |bytes| (bytes / 16) as usize);
        let kept_pages_bytes_max = KEPT_PAGES_BYTES_MAX.min(sixteenth);
        Admission {
            reads: Gate::new("limits.inflight_reads_max", limits.inflight_reads_max),
            writes: Gate::new("limits.inflight_writes_max", limits.inflight_writes_max),
            large_reads: Turns::new(LARGE_READS_MAX),
            point_reads: Turns::new(POINT_READS_MAX),
            hashes: Turns::new(1),
            slow_writes: Turns::with_origin_limit(SLOW_WRITES_MAX, SLOW_WRITES_PER_ORIGIN_MAX),
            compactions: Turns::new(1),
            kept_pages: Arc::new(Semaphore::new(kept_pages_bytes_max)),
            kept_pages_bytes_max,
            large_responses: WorkQueue::new(LARGE_RESPONSES_MAX),
            lease_shares: LeaseShares::default(),
        }
    }

    pub fn read(&self, call: &Call) -> Result<Permit, Error> {
        self.reads.admit(call, false)
    }

    /// Like [`Admission::read`], but a call that may queue waits for a permit.
    pub fn read_or_queue(&self, call: &mut Call) -> impl Future<Output = Result<Permit, Error>> {
        self.reads.admit_or_queue(call)
    }

    /// Admits the next part of a stream. If the member is overloaded, the stream waits until the
    /// deadline instead of failing.
    pub async fn next_read(&self, call: &Call) -> Result<Permit, Error> {
        loop {
            match self.read(call) {
                Err(Error::Overloaded { retry_after, .. }) if retry_after < call.left() => {
                    sleep(retry_after).await;
                }
                admitted => return admitted,
            }
        }
    }

    pub fn write(&self, call: &Call) -> Result<Permit, Error> {
        self.writes.admit(call, false)
    }

    /// Like [`Admission::write`], but a call that may queue waits for a permit.
    pub fn write_or_queue(&self, call: &mut Call) -> impl Future<Output = Result<Permit, Error>> {
        self.writes.admit_or_queue(call)
    }

    /// Admits a read regardless of the limit. A lease renewal needs that, or load from other clients could cost this
    /// client its locks.
    pub fn urgent_read(&self, call: &Call) -> Result<Permit, Error> {
        self.reads.admit(call, true)
    }

    /// Waits for the client's turn to run a slow write. Hold the returned turn until the write is applied.
    ///
    /// # Errors
    /// `Deadline` if the call times out in the queue. Nothing was written.
    pub async fn slow_write(&self, call: &Call) -> Result<Turn, Error> {
        call.within("other slow writes to finish", self.slow_writes.next(Sender::of(call))).await
    }

    /// Waits for the client's turn in [`ReadQueue::Point`], for an estimate that reads values before a write. Hold the
    /// returned turn until the reading has ended.
    ///
    /// # Errors
    /// `Deadline` if the call times out in the queue. Nothing was written.
    pub async fn point_read(&self, call: &Call) -> Result<Turn, Error> {
        call.within("other slow reads to finish", self.point_reads.next(Sender::of(call))).await
    }

    /// Waits for the client's turn to compact. Hold the returned turn until the compaction is applied, so
    /// that the leader can tell whether the next compaction would free any space.
    ///
    /// # Errors
    /// `Deadline` if the call times out in the queue. Nothing was written.
    pub async fn compaction(&self, call: &Call) -> Result<Turn, Error> {
        call.within("other compactions to finish", self.compactions.next(Sender::of(call))).await
    }

    /// Starts `work`, the blocking part of an admitted read, when it is the client's turn. `permit` is held
    /// until the work finishes.
    ///
    /// The wait runs in its own task. The caller may be a stream that is not polled while its client is not
    /// reading. At the head of the queue, such a stream would block every read behind it.
    pub async fn start_read<T: Send + 'static>(
        &self,
        queue: ReadQueue,
        permit: Permit,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<impl Future<Output = Result<T, Error>>, Error> {
        let turns = match queue {
            ReadQueue::Large => self.large_reads.clone(),
            ReadQueue::Point => self.point_reads.clone(),
        };
        permit.mark_large();
        let starting = AbortOnDropHandle::new(tokio::spawn(async move {
            let turn = timeout_at(deadline, turns.next(permit.sender())).await;
            let turn = turn.map_err(|_| Error::deadline("other large reads to finish"))?;
            let began = Instant::now();
            let reading = blocking(move || {
                let _permit = permit;
                work()
            });
            let (done, result) = oneshot::channel();
            tokio::spawn(async move {
                // This fails if the caller is gone.
                let _ = done.send(reading.await.map_err(|panic| Error::Stopped(panic.to_string())));
                queue.pause_after(began.elapsed()).await;
                drop(turn);
            });
            Ok(result)
        }));
        let result = starting.await.map_err(|panic| Error::Stopped(panic.to_string())).flatten()?;
        Ok(result.map(|result| result.unwrap_or(Err(Error::ShuttingDown))))
    }

    /// Waits until no other state hash is being computed. Hashing reads the whole state and cannot be
    /// cancelled, so hashes must not occupy every large-read slot. Hold the returned turn until the work
    /// finishes.
    pub async fn hash(&self, permit: &Permit, call: &Call) -> Result<Turn, Error> {
        permit.mark_large();
        call.within("other state hashes to finish", self.hashes.next(Sender::of(call))).await
    }

    /// Reserves memory to keep a page of a large answer, if there is any.
    pub fn keep_page(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.kept_pages.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }

    pub fn queues(&self) -> Vec<QueueLoad> {
        let max = self.kept_pages_bytes_max;
        vec![
            self.large_reads.load("large_reads"),
            self.point_reads.load("point_reads"),
            self.hashes.load("hashes"),
            self.slow_writes.load("slow_writes"),
            self.compactions.load("compactions"),
            QueueLoad {
                name: "kept_pages",
                used: max - self.kept_pages.available_permits(),
                max,
                waiting: 0,
            },
        ]
    }

    /// Refuses new requests. Running ones may finish.
    pub fn close(&self) {
        self.reads.close();
        self.writes.close();
    }

    /// Returns the read load and the write load, in that order.
    pub fn load(&self) -> [Load; 2] {
        [&self.reads, &self.writes].map(|gate| gate.load())
    }

    /// Whether no request is running.
    pub fn is_idle(&self) -> bool {
        self.reads.is_idle() && self.writes.is_idle()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use quorate_common::env::Moment;

    use super::*;
    use crate::call::{Origin, Patience};

    pub fn call(client: u64) -> Call {
        Call {
            request_id: "id".to_owned(),
            began: Moment::from_origin(Duration::ZERO),
            deadline: Instant::now() + Duration::from_secs(60),
            origin: Origin::Client(client),
            caller: quorate_store::state::Caller::Trusted,
            patience: Patience::of(Origin::Client(client)),
            queues_until: None,
            permit: None,
            end: None,
        }
    }

    fn admission(writes_max: usize) -> Admission {
        Admission::new(&Limits { inflight_writes_max: writes_max, ..Limits::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_is_not_polled_does_not_block_others() {
        let admission = admission(1);
        let release = Arc::new(AtomicBool::new(false));
        let read = || {
            let (permit, release) = (admission.read(&call(1)).expect("a permit"), release.clone());
            let work = move || {
                while !release.load(Ordering::Relaxed) {
                    std::thread::sleep(Duration::from_millis(1));
                }
            };
            Box::pin(admission.start_read(
                ReadQueue::Large,
                permit,
                Instant::now() + Duration::from_secs(60),
                work,
            ))
        };
        let mut unpolled: Vec<_> = (0..LARGE_READS_MAX * 2).map(|_| read()).collect();
        for read in &mut unpolled {
            let _ = futures::poll!(read);
        }
        release.store(true, Ordering::Relaxed);
        read().await.map(drop).expect("a permit, once the earlier reads are done");
    }

    /// Regression: a few dozen scans used all CPU time, and raised the p99 of small requests to 100 ms.
    #[tokio::test]
    async fn large_reads_pause_for_as_long_as_they_ran() {
        const WORK: Duration = Duration::from_millis(10);
        const ROUNDS: u32 = 5;
        let (admission, call, began) = (admission(1), call(1), Instant::now());
        let read = async |_| {
            let permit = admission.read(&call)?;
            let work = || std::thread::sleep(WORK);
            admission.start_read(ReadQueue::Large, permit, call.deadline, work).await?.await
        };
        let reads = (0..ROUNDS * LARGE_READS_MAX as u32).map(read);
        futures::future::try_join_all(reads).await.expect("all reads");
        assert!(began.elapsed() >= (2 * ROUNDS - 1) * WORK, "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn a_refusal_names_the_limit_and_a_closed_gate_reports_shutdown() {
        let admission = admission(1);
        let held = admission.write(&call(1)).expect("the first request is admitted");
        assert!(!admission.is_idle());
        let refused = admission.write(&call(1)).err().map(|error| error.to_string());
        assert_eq!(refused.as_deref(), Some("overloaded: limits.inflight_writes_max is at its limit of 1"));
        assert!(admission.read(&call(1)).is_ok(), "reads have their own limit");
        drop(held);
        assert!(admission.is_idle());
        admission.close();
        assert!(matches!(admission.write(&call(1)), Err(Error::ShuttingDown)));
    }

    /// A client that issued thousands of writes must not starve all others.
    #[tokio::test]
    async fn a_greedy_client_cannot_starve_other_clients() {
        let admission = admission(100);
        let admit = |client, count| -> Vec<_> {
            (0..count).map_while(|_| admission.write(&call(client)).ok()).collect()
        };
        let mut greedy = admit(1, 20_000);
        assert_eq!(greedy.len(), 100, "a client may use all spare capacity");
        let polite = [admit(2, 10), admit(3, 10)];
        assert!(polite.iter().all(|admitted| admitted.len() == 10));
        greedy.truncate(90);
        assert!(admit(1, 1).is_empty(), "client 1 already exceeds its fair share");
        assert_eq!(admit(4, 1000).len(), 25, "the fourth client gets a quarter of the limit");
    }

    #[tokio::test]
    async fn keep_alives_are_admitted_beyond_the_limit() {
        let limits = Limits { inflight_reads_max: 1, ..Limits::default() };
        let admission = Admission::new(&limits);
        let _read = admission.read(&call(1)).expect("the first request is admitted");
        assert!(admission.read(&call(1)).is_err());
        assert!(admission.urgent_read(&call(1)).is_ok());
    }
}
