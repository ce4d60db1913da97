//! The runtime of a test cluster. Owning it lets the cluster end all of its tasks when it is dropped.

use std::{io, panic::resume_unwind, thread, time::Duration};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Tests run in parallel, so each cluster gets few threads.
const WORKER_THREADS: usize = 2;

/// How long a drop waits for disk operations that are in progress.
const BLOCKING_WORK_TIME: Duration = Duration::from_secs(10);

pub(super) struct Background {
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl Background {
    pub fn start() -> io::Result<Background> {
        let mut builder = Builder::new_multi_thread();
        let runtime =
            builder.worker_threads(WORKER_THREADS).thread_name("quorate-cluster").enable_all().build()?;
        Ok(Background { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Runs `future` on this runtime, so that the tasks and sockets that it creates belong there.
    pub async fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        // The runtime outlives this call, so only a panic can keep the task from finishing.
        let task = AbortOnDropHandle::new(self.handle.spawn(future));
        task.await.unwrap_or_else(|panic| resume_unwind(panic.into_panic()))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        // tokio refuses to wait for a runtime on a thread of another runtime.
        let _ = thread::spawn(move || runtime.shutdown_timeout(BLOCKING_WORK_TIME)).join();
    }
}
