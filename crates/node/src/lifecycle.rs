//! The lifecycle of a member: whether it is ready, has failed or is stopping, and its background
//! tasks.
//!
//! A background task never exits unnoticed. If one panics, or exits while the member still needs it,
//! the member fails with the task's name and the reason.

use std::{
    error::Error as StdError,
    fmt::Display,
    future::{Future, pending},
    io, mem,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
};

use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use quorate_common::{end::End, env::pausable};
use quorate_store::io_error_in;
use quorate_telemetry::error;
use quorate_types::{Error, error::panic_text};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// A member's lifecycle state, tracked from the moment its peer listener starts. All clones share it.
#[derive(Clone, Default)]
pub struct Lifecycle {
    ready: watch::Sender<bool>,
    conditions: Arc<Mutex<Conditions>>,
    failed: watch::Sender<Option<Failure>>,
    on_failure: Arc<OnceLock<OnFailure>>,
    end: Arc<End>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

type OnFailure = Box<dyn Fn(&str) + Send + Sync>;

/// Why a member has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    /// The kind of the I/O error behind the failure. It selects the advice, for example to free up space.
    pub io_kind: Option<io::ErrorKind>,
}

impl Failure {
    pub fn of(error: &(dyn StdError + 'static)) -> Failure {
        Failure { reason: error.to_string(), io_kind: io_error_in(error).map(io::Error::kind) }
    }

    /// Describes a failure that no I/O error has caused.
    pub fn other(reason: impl Display) -> Failure {
        Failure { reason: reason.to_string(), io_kind: None }
    }

    /// Names the part of the member that has failed.
    pub fn within(self, part: &str) -> Failure {
        Failure { reason: format!("{part}: {}", self.reason), ..self }
    }
}

/// What a member's readiness depends on.
#[derive(Default)]
struct Conditions {
    has_been_ready: bool,
    /// Whether the member stands aside. This one can end.
    is_suspended: bool,
    /// Whether the member has failed or begun to stop.
    is_over: bool,
}

impl Lifecycle {
    /// Whether a quorum has confirmed this member's position, and it neither stands aside, nor has failed or begun to stop.
    pub fn is_ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// Whether a quorum has confirmed this member's position since it started.
    pub fn has_been_ready(&self) -> bool {
        self.conditions.lock().has_been_ready
    }

    /// Whether the member has failed or begun to stop.
    pub fn is_over(&self) -> bool {
        self.conditions.lock().is_over
    }

    /// Notes that a quorum has confirmed this member's position.
    pub fn set_ready(&self) {
        self.change(|conditions| conditions.has_been_ready = true);
    }

    /// Makes the member unready for good.
    pub fn set_unready(&self) {
        self.change(|conditions| conditions.is_over = true);
    }

    /// Makes the member unready while `is_suspended`. Returns whether that is a change for a member that still runs.
    pub fn suspend(&self, is_suspended: bool) -> bool {
        self.change(|it| mem::replace(&mut it.is_suspended, is_suspended) != is_suspended && !it.is_over)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Conditions) -> T) -> T {
        let mut conditions = self.conditions.lock();
        let result = change(&mut conditions);
        let is_ready = conditions.has_been_ready && !conditions.is_suspended && !conditions.is_over;
        self.ready.send_if_modified(|ready| mem::replace(ready, is_ready) != is_ready);
        result
    }

    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Sets a callback for the first failure. It runs before [`Lifecycle::failure`] resolves.
    pub fn on_failure(&self, react: impl Fn(&str) + Send + Sync + 'static) {
        let react = self.on_failure.get_or_init(|| Box::new(react));
        if let Some(failure) = &*self.failed.borrow() {
            react(&failure.reason);
        }
    }

    /// Like [`Lifecycle::fail_with`], for a failure that no I/O error has caused.
    pub fn fail(&self, reason: &str) {
        self.fail_with(Failure::other(reason));
    }

    /// Records the first failure. Later failures and failures during shutdown are ignored.
    pub fn fail_with(&self, failure: Failure) {
        if self.stop.is_cancelled() {
            return;
        }
        let reason = &*failure.reason;
        let is_first = self.failed.send_if_modified(|failed| {
            if failed.is_some() {
                return false;
            }
            self.end.reach(Error::Stopped(reason.to_owned()));
            if let Some(react) = self.on_failure.get() {
                react(reason);
            }
            *failed = Some(failure.clone());
            true
        });
        self.set_unready();
        if is_first {
            error!(reason, "member has failed");
        }
    }

    /// Resolves with the reason when the member fails.
    pub fn failure(&self) -> impl Future<Output = Failure> + Send + 'static {
        let mut failed = self.failed.subscribe();
        async move {
            let reason = failed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
            let Some(reason) = reason else { return pending().await };
            reason
        }
    }

    /// The member's end, which its calls look out for.
    pub fn end(&self) -> &Arc<End> {
        &self.end
    }

    /// Whether the member has failed.
    pub fn has_failed(&self) -> bool {
        self.failed.borrow().is_some()
    }

    /// Makes the member fail if the current runtime ends before the member stops. The runtime drops all tasks then, so
    /// none of them could report that.
    pub fn fail_with_runtime(&self) {
        let guard = RuntimeGuard(self.clone());
        self.spawn_finite("runtime", async move {
            let _guard = guard;
            pending().await
        });
    }

    /// Runs a task that may finish before the member stops.
    pub fn spawn_finite(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_until_stop(name, task.map(|()| None).boxed());
    }

    /// Takes a boxed task, so that tokio's machinery is compiled once for all of them.
    fn spawn_until_stop(&self, name: &'static str, task: BoxFuture<'static, Option<Failure>>) {
        let stop = self.stop.clone();
        self.supervise(name, async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => None,
                reason = task => reason,
            }
        });
    }

    /// Runs a task that [`Lifecycle::stop`] does not cancel. If it returns a reason while the member
    /// is running, the member fails.
    pub fn spawn_last(
        &self,
        name: &'static str,
        task: impl Future<Output = Option<String>> + Send + 'static,
    ) {
        self.supervise(name, task.map(|reason| reason.map(Failure::other)));
    }

    /// Runs a task, and fails the member if the task panics or returns a failure.
    fn supervise(&self, name: &'static str, task: impl Future<Output = Option<Failure>> + Send + 'static) {
        let lifecycle = self.clone();
        self.tasks.spawn(pausable(async move {
            let ended = AssertUnwindSafe(task).catch_unwind().await;
            let failure =
                ended.unwrap_or_else(|panic| Some(Failure::other(panic_text(&*panic)).within("panicked")));
            if let Some(failure) = failure {
                lifecycle.fail_with(failure.within(&format!("background task {name}")));
            }
        }));
    }

    /// Returns a token that is cancelled when the member stops.
    pub fn stopping(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Cancels the background tasks and the peer listener.
    pub fn stop(&self) {
        self.end.reach(Error::ShuttingDown);
        self.stop.cancel();
        self.tasks.close();
    }

    /// Waits for all tasks to exit after [`Lifecycle::stop`].
    pub async fn stopped(&self) {
        self.tasks.wait().await;
    }
}

/// Fails the member when it is dropped, unless the member has stopped.
struct RuntimeGuard(Lifecycle);

impl Drop for RuntimeGuard {
    fn drop(&mut self) {
        self.0
            .fail("its tokio runtime has ended: keep the runtime alive until `Node::shutdown` has returned");
    }
}

/// Background tasks that have not started yet.
#[derive(Default)]
pub struct Tasks(Vec<Start>);

type Start = Box<dyn FnOnce(&Lifecycle) + Send>;

impl Tasks {
    /// Adds a task that runs until the member stops. If the task exits earlier, the member fails, and the task's
    /// output is the reason.
    pub fn add(&mut self, name: &'static str, task: impl Future<Output: Display> + Send + 'static) {
        self.add_with_io(name, task.map(Failure::other));
    }

    /// Like [`Tasks::add`], for a task that an I/O error can end.
    pub fn add_with_io(&mut self, name: &'static str, task: impl Future<Output = Failure> + Send + 'static) {
        let task = task.map(Some).boxed();
        self.0.push(Box::new(move |lifecycle| lifecycle.spawn_until_stop(name, task)));
    }

    /// Adds a task for [`Lifecycle::spawn_finite`].
    pub fn add_finite(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.0.push(Box::new(move |lifecycle| lifecycle.spawn_finite(name, task)));
    }

    /// Adds a task for [`Lifecycle::spawn_last`].
    pub fn add_last(
        &mut self,
        name: &'static str,
        task: impl Future<Output = Option<String>> + Send + 'static,
    ) {
        self.0.push(Box::new(move |lifecycle| lifecycle.spawn_last(name, task)));
    }

    pub fn start(self, lifecycle: &Lifecycle) {
        for start in self.0 {
            start(lifecycle);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    impl Lifecycle {
        pub fn spawn(&self, name: &'static str, task: impl Future<Output: Display> + Send + 'static) {
            let mut tasks = Tasks::default();
            tasks.add(name, task);
            tasks.start(self);
        }
    }

    #[tokio::test]
    async fn a_task_that_panics_or_exits_fails_the_member() {
        let panicking = Lifecycle::default();
        panicking.set_ready();
        panicking.spawn_finite("leases", async { panic!("no {}", "stderr") });
        assert_eq!(panicking.failure().await.reason, "background task leases: panicked: no stderr");
        panicking.set_ready();
        assert!(!panicking.is_ready(), "a failure is final");

        let ending = Lifecycle::default();
        ending.spawn("flushes", async { "disk full" });
        assert_eq!(ending.failure().await.reason, "background task flushes: disk full");
    }

    #[tokio::test]
    async fn a_task_that_is_done_or_stopped_does_not_fail_the_member() {
        let lifecycle = Lifecycle::default();
        lifecycle.spawn_finite("done", async {});
        lifecycle.spawn("endless", pending::<String>());
        let stop = lifecycle.stopping();
        lifecycle.spawn_last("last", async move {
            stop.cancelled().await;
            Some("the end".to_owned())
        });
        tokio::task::yield_now().await;
        lifecycle.stop();
        lifecycle.stopped().await;
        assert_eq!(lifecycle.failure().now_or_never(), None);
    }

    #[test]
    fn a_failure_is_handled_once_even_if_it_precedes_the_handler() {
        let handled = Arc::new(AtomicUsize::new(0));
        for comes_first in [false, true] {
            let (lifecycle, count) = (Lifecycle::default(), handled.clone());
            if comes_first {
                lifecycle.fail("early");
            }
            lifecycle.on_failure(move |_| {
                count.fetch_add(1, Ordering::Relaxed);
            });
            lifecycle.fail("late");
            lifecycle.fail("later");
        }
        assert_eq!(handled.load(Ordering::Relaxed), 2);
    }
}
