//! Waits for the lock of the data directory, and then runs the member until this worker closes its store.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::Path,
    time::Duration,
};

use futures::FutureExt;
use quorate::{Config, Error, StartCause, server::serve_trusted};
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::socket::Socket;
use crate::{error::CallError, member::Member, worker::Worker};

/// How often a worker tries to get the lock. This delays a takeover.
const LOCK_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a start has failed.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// How often a start is tried before it counts as failed. A process that exits frees its files and ports one by one, so
/// they may be in use for a moment after its lock is free.
const ATTEMPTS_MAX: u32 = 10;

/// It has a thread of its own, so that the member does not delay the renewals of this worker's locks.
pub struct Standby(Worker);

impl Standby {
    /// Also returns the error of the latest start, if that has failed.
    pub fn start(config: Config) -> Result<(Standby, watch::Receiver<Option<CallError>>), CallError> {
        let ((failure, failures), (report, reported)) = (watch::channel(None), oneshot::channel());
        let stopped = reported.map(|stopped| stopped.unwrap_or(Err(Error::ShuttingDown)));
        let worker = Worker::start(stopped.boxed()).map_err(|error| Error::Stopped(error.to_string()))?;
        let task = Task { config, failure, stop: worker.closing().clone() };
        worker.spawn(task.run().map(|stopped| drop(report.send(stopped))).boxed());
        Ok((Standby(worker), failures))
    }

    pub async fn stop(&self) -> Result<(), Error> {
        self.0.closed().await
    }
}

/// Whether a start may succeed later without an operator.
pub fn may_pass(error: &CallError) -> bool {
    matches!(error, CallError::Start(StartCause::DataDirInUse | StartCause::Address, _))
}

struct Task {
    config: Config,
    failure: watch::Sender<Option<CallError>>,
    stop: CancellationToken,
}

impl Task {
    async fn run(self) -> Result<(), Error> {
        while let Some(taken_over) = self.stop.run_until_cancelled(self.take_over()).await {
            let error = match taken_over {
                Ok((member, lock)) => match self.serve(member, lock).await {
                    Ok(stopped) => return stopped,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            self.report(error);
            self.stop.run_until_cancelled(sleep(RESTART_PAUSE)).await;
        }
        Ok(())
    }

    async fn take_over(&self) -> Result<(Member, Lock), CallError> {
        let lock = loop {
            match Lock::try_new(&self.config.data_dir)
                .map_err(|error| self.blame_directory("lock", &error))?
            {
                Some(lock) => break lock,
                None => sleep(LOCK_INTERVAL).await,
            }
        };
        for _ in 1..ATTEMPTS_MAX {
            match Member::start(self.config.clone()).await {
                Err(error) if may_pass(&error) => sleep(LOCK_INTERVAL).await,
                started => return Ok((started?, lock)),
            }
        }
        Ok((Member::start(self.config.clone()).await?, lock))
    }

    /// Serves the workers until this one closes its store, and returns the outcome of the shutdown. A member that has failed
    /// keeps the lock, so that all workers see the failure, and nobody restarts a member that was removed.
    async fn serve(&self, member: Member, _lock: Lock) -> Result<Result<(), Error>, CallError> {
        let socket = Socket::new(&self.config.data_dir);
        let incoming = match socket.open() {
            Ok(incoming) => incoming,
            Err(error) => {
                member.shut_down().await?;
                return Err(self.blame_directory("open a socket in", &error));
            }
        };
        self.failure.send_replace(None);
        tracing::info!(pid = std::process::id(), "this worker runs the shared member");
        let serving = serve_trusted(member.node.clone(), incoming);
        let ((), stopped) = tokio::join!(serving, self.stop.cancelled().then(|()| member.shut_down()));
        socket.remove();
        Ok(stopped)
    }

    /// Logs the first of several equal failures.
    fn report(&self, error: CallError) {
        let text = error.to_string();
        if self.failure.send_replace(Some(error)).is_none_or(|earlier| earlier.to_string() != text) {
            tracing::error!(error = text, "this worker cannot start the shared member");
        }
    }

    fn blame_directory(&self, action: &str, error: &io::Error) -> CallError {
        let why = format!("cannot {action} data directory {}: {error}", self.config.data_dir.display());
        CallError::Start(StartCause::DataDir, Error::Invalid(why))
    }
}

/// The lock that elects a worker. It is on the directory itself, and the member has a lock of its own inside. So a
/// directory that a plain `Node` uses gives an error, and not an endless wait.
struct Lock(File);

impl Lock {
    /// Opens the directory anew each time, because a forked child would share the lock of a file that stays open.
    fn try_new(data_dir: &Path) -> io::Result<Option<Lock>> {
        fs::create_dir_all(data_dir)?;
        let directory = File::open(data_dir)?;
        match directory.try_lock() {
            Ok(()) => Ok(Some(Lock(directory))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for Lock {
    /// A child that has yet to call `exec` would keep a lock that is only closed.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
