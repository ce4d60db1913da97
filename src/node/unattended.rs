//! Starts and shutdowns that run to their end even if nobody waits for them any longer.

use std::{panic::resume_unwind, sync::LazyLock, time::Duration};

use futures::future::BoxFuture;
use tokio::{runtime::Handle, task::JoinHandle, time::timeout};
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// The work that nobody waits for. It holds data directories and ports until it ends.
static UNATTENDED: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);

/// Waits up to `limit` for abandoned starts and shutdowns.
pub(super) async fn await_all(limit: Duration) {
    UNATTENDED.close();
    let _ = timeout(limit, UNATTENDED.wait()).await;
}

/// Runs `work` in the background.
pub(super) fn spawn(work: impl Future<Output = ()> + Send + 'static, runtime: &Handle) {
    UNATTENDED.spawn_on(work, runtime);
}

/// Returns the result of `work`, or `None` if the runtime ends first. If this future is dropped, the work goes on in the
/// background, and its result is dropped.
pub(super) async fn complete<T: Send + 'static>(work: BoxFuture<'static, T>) -> Option<T> {
    let mut running = Running { task: None, runtime: Handle::current() };
    let task = running.task.insert(tokio::spawn(work.in_current_span()));
    let ended = task.await;
    running.task = None;

    match ended {
        Ok(result) => Some(result),
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

struct Running<T: Send + 'static> {
    /// `None` once the task has ended.
    task: Option<JoinHandle<T>>,
    runtime: Handle,
}

impl<T: Send + 'static> Drop for Running<T> {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            spawn(async { drop(task.await) }, &self.runtime);
        }
    }
}
