//! The threads that run the clients.
//!
//! Each thread has its own single-threaded runtime, and all clients of a connection run on one
//! thread. A connection therefore never wakes a task on another thread, and requests that are made
//! at the same time are sent together. Compared with a shared runtime, this saved a third of the client's CPU
//! time per call in our measurements.

use std::{future::Future, thread, time::Duration};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
    task::JoinSet,
    time::timeout,
};

use super::BenchError;

/// A pool of threads and the clients running on them. Dropping the pool stops both.
pub(super) struct Threads {
    threads: Vec<Thread>,
    clients: JoinSet<()>,
}

struct Thread {
    runtime: Handle,
    /// The thread exits when this is dropped.
    _stop: oneshot::Sender<()>,
}

impl Threads {
    /// # Errors
    /// Fails if the system cannot start another thread.
    pub fn start(count: usize) -> Result<Threads, BenchError> {
        let threads = (0..count.max(1)).map(|_| Thread::start()).collect::<Result<_, _>>()?;
        Ok(Threads { threads, clients: JoinSet::new() })
    }

    /// Runs a future on a connection's thread, and waits for its result.
    ///
    /// # Errors
    /// Fails if the future panics.
    pub async fn run_on<T: Send + 'static>(
        &self,
        connection: usize,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, BenchError> {
        let done = self.runtime(connection).spawn(work).await;
        done.map_err(|error| BenchError::io("a client failed")(error.into()))
    }

    /// Starts a client on its connection's thread.
    pub fn spawn(&mut self, connection: usize, client: impl Future<Output = ()> + Send + 'static) {
        let runtime = self.runtime(connection).clone();
        self.clients.spawn_on(client, &runtime);
    }

    /// Waits up to `limit` for the clients to finish, then aborts any that remain.
    pub async fn finish(&mut self, limit: Duration) {
        let all = async { while self.clients.join_next().await.is_some() {} };
        let _ = timeout(limit, all).await;
        self.clients.abort_all();
    }

    fn runtime(&self, connection: usize) -> &Handle {
        &self.threads[connection % self.threads.len()].runtime
    }
}

impl Thread {
    fn start() -> Result<Thread, BenchError> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::io("cannot start a thread"))?;
        let (stop, stopped) = oneshot::channel();
        let thread = Thread { runtime: runtime.handle().clone(), _stop: stop };
        let work = move || {
            let _ = runtime.block_on(stopped);
            runtime.shutdown_background();
        };
        let started = thread::Builder::new().name("load".into()).spawn(work);
        started.map_err(BenchError::io("cannot start a thread"))?;
        Ok(thread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_clients_of_a_connection_run_on_one_thread() {
        let mut threads = Threads::start(2).expect("threads");
        let mut ids = Vec::new();
        for connection in 0..4 {
            ids.push(threads.run_on(connection, async { thread::current().id() }).await.expect("an id"));
        }
        assert!(ids[0] == ids[2] && ids[1] == ids[3] && ids[0] != ids[1], "{ids:?}");
        let (sender, id) = oneshot::channel();
        threads.spawn(1, async {
            let _ = sender.send(thread::current().id());
        });
        assert_eq!(id.await, Ok(ids[1]));
    }

    #[tokio::test]
    async fn a_client_that_hangs_is_aborted() {
        let mut threads = Threads::start(1).expect("threads");
        let (sender, aborted) = oneshot::channel::<()>();
        threads.spawn(0, async {
            std::future::pending::<()>().await;
            drop(sender);
        });
        threads.finish(Duration::from_millis(10)).await;
        assert!(aborted.await.is_err());
    }
}
