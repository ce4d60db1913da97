//! The async runtime for openraft: tokio, with injectable randomness and time.
//!
//! In a simulation, the random election timeouts are derived from the seed. Time comes from the
//! process's clock, which tests can speed up or slow down
//! ([`quorate_common::env::follow_clock_file`]).

use std::{
    future::Future,
    io,
    ops::{Add, AddAssign, Sub, SubAssign},
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use openraft::OptionalSend;
use openraft_rt::{AsyncRuntime, Instant as _};
use openraft_rt_tokio::TokioRuntime;
use quorate_common::env::{blocking, pausable, random, skewed, to_machine_time};
use quorate_types::error::panic_text;
use rand::{TryRng, rand_core::utils};
use tokio::{task_local, time::Instant};

/// Runs disk I/O on a blocking thread.
pub async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.map_err(io::Error::other)?
}

task_local! {
    /// Called with the reason when an openraft task panics.
    static ON_PANIC: Arc<dyn Fn(&str) + Send + Sync>;
}

/// Runs `start`, which starts openraft. From then on, `on_panic` is called when one of its tasks
/// panics. openraft itself detects only some panics. If its timer task died, for example, it would
/// silently stop campaigning.
pub async fn reporting_panics<T>(
    on_panic: impl Fn(&str) + Send + Sync + 'static,
    start: impl Future<Output = T>,
) -> T {
    ON_PANIC.scope(Arc::new(on_panic), start).await
}

/// The runtime passed to openraft. It delegates to tokio for everything that it does not override.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

/// A random number generator backed by [`random`].
pub struct EnvRng;

impl TryRng for EnvRng {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok((random() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(random())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        utils::fill_bytes_via_next_word(bytes, || self.try_next_u64())
    }
}

/// An instant on this process's clock. It never decreases, even if a test changes the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftInstant(Instant);

impl openraft_rt::Instant for RaftInstant {
    fn now() -> RaftInstant {
        RaftInstant(skewed(Instant::now()))
    }

    fn checked_add(&self, time: Duration) -> Option<RaftInstant> {
        self.0.checked_add(time).map(RaftInstant)
    }

    fn checked_sub(&self, time: Duration) -> Option<RaftInstant> {
        self.0.checked_sub(time).map(RaftInstant)
    }
}

impl Add<Duration> for RaftInstant {
    type Output = RaftInstant;

    fn add(self, time: Duration) -> RaftInstant {
        RaftInstant(self.0 + time)
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, time: Duration) {
        self.0 += time;
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = RaftInstant;

    fn sub(self, time: Duration) -> RaftInstant {
        RaftInstant(self.0 - time)
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, time: Duration) {
        self.0 -= time;
    }
}

impl Sub<RaftInstant> for RaftInstant {
    type Output = Duration;

    fn sub(self, earlier: RaftInstant) -> Duration {
        self.0.duration_since(earlier.0)
    }
}

/// Spawns a task that inherits the panic handler. The box lets all tasks share one copy of this code.
fn spawn_reporting<T: Send + 'static>(task: BoxFuture<'static, T>) -> tokio::task::JoinHandle<T> {
    let task = pausable(task);
    let Ok(on_panic) = ON_PANIC.try_with(Arc::clone) else { return TokioRuntime::spawn(task) };
    TokioRuntime::spawn(ON_PANIC.scope(on_panic.clone(), async move {
        AssertUnwindSafe(task).catch_unwind().await.unwrap_or_else(|panic| {
            on_panic(panic_text(&*panic));
            resume_unwind(panic)
        })
    }))
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = RaftInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = EnvRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        spawn_reporting(future.boxed())
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(to_machine_time(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Self::sleep(deadline.saturating_duration_since(RaftInstant::now()))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(within: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(to_machine_time(within), future)
    }

    fn timeout_at<R, F>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        Self::timeout(deadline.saturating_duration_since(RaftInstant::now()), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> EnvRng {
        EnvRng
    }

    fn new(threads: usize) -> Self {
        Runtime(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let done = blocking(work);
        async { done.await.map_err(io::Error::other) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_panic_in_any_task_is_reported() {
        let (report, mut reported) = mpsc::channel(2);
        let on_panic = move |reason: &str| report.try_send(reason.to_owned()).expect("space");
        let outer: Result<(), _> = reporting_panics(on_panic, async {
            let task = Runtime::spawn(async {
                // openraft does not wait for every task that it starts.
                drop(Runtime::spawn(async { panic!("inner") }));
                panic!("outer")
            });
            task.await
        })
        .await;
        assert!(outer.expect_err("a panic").is_panic(), "openraft sees it too");
        let mut reasons = [reported.recv().await, reported.recv().await];
        reasons.sort();
        assert_eq!(reasons.map(Option::unwrap_or_default), ["inner", "outer"]);
    }
}
