//! Waits for the lock of the data directory, and then runs the member until this worker closes its store.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use quorate::{Error, StartCause, server::serve_trusted};
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    directory::{Directory, Obstacle},
    lock::Lock,
    socket::Socket,
};
use crate::{error::CallError, member::Member, worker::Worker};

/// How often a worker tries to get the lock. This delays a takeover.
const LOCK_INTERVAL: Duration = Duration::from_millis(50);

/// How often in a row a guest's start finds the lock free before it concludes that no other worker will take it.
const VACANT_POLLS_MAX: u32 = 20;

/// How often a start finds the lock held before it says why it waits.
const HELD_POLLS_BEFORE_WARNING: u64 = 100;

/// The pause after a start has failed.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// How often a start is tried before it counts as failed. A process that exits frees its files and ports one by one, so
/// they may be in use for a moment after its lock is free.
const ATTEMPTS_MAX: u32 = 10;

/// Waits until no other worker runs the member, and then runs it. It has a thread of its own, so that the member does
/// not delay the renewals of this worker's locks.
pub struct Standby(Worker);

impl Standby {
    /// Starts the standby's thread. The receiver has the error of the member's latest start, if that has failed.
    pub fn start(
        directory: Arc<Directory>,
    ) -> Result<(Standby, watch::Receiver<Option<CallError>>), CallError> {
        let ((failure, failures), (report, reported)) = (watch::channel(None), oneshot::channel());
        let stopped = reported.map(|stopped| stopped.unwrap_or(Err(Error::ShuttingDown)));
        let worker = Worker::start(stopped.boxed()).map_err(|error| Error::Stopped(error.to_string()))?;
        let task = Task { directory, failure, stop: worker.closing().clone() };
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
    directory: Arc<Directory>,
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
        let directory = &self.directory;
        let lock = self.await_lock().await?;

        // The first start of a replica can wait for long. If it is killed, no script may create a store in its place.
        if directory.is_empty() {
            directory.note_addresses(directory.has_addresses());
        }
        let member = self.start_member().await?;

        // Only the log shows peers that have never been in the settings.
        let has_peers = member.node.members().len() > 1;
        directory.note_addresses(has_peers || directory.has_addresses());
        if has_peers && !directory.has_addresses() {
            member.shut_down().await?;
            return Err(directory.explain(Obstacle::Peers));
        }
        Ok((member, lock))
    }

    /// Waits until this worker has the lock, and may run the member. The start of a guest fails if the lock stays free.
    async fn await_lock(&self) -> Result<Lock, CallError> {
        let directory = &self.directory;
        let cannot_lock =
            |error| directory.check_store().err().unwrap_or_else(|| directory.blame("lock", &error));
        let mut wait = Wait::default();
        loop {
            if !Lock::is_free(directory.path()).map_err(cannot_lock)? {
                wait.note_held(directory);
            } else if wait.may_take(directory)?
                && let Some(lock) = Lock::try_new(directory.path()).map_err(cannot_lock)?
            {
                return Ok(lock);
            }
            sleep(LOCK_INTERVAL).await;
        }
    }

    async fn start_member(&self) -> Result<Member, CallError> {
        let mut attempts = 1;
        loop {
            self.directory.check_store()?;
            match Member::start(self.directory.config.clone()).await {
                Err(error) if may_pass(&error) && attempts < ATTEMPTS_MAX => attempts += 1,
                started => return started,
            }
            sleep(LOCK_INTERVAL).await;
        }
    }

    /// Serves the workers until this one closes its store, and returns the outcome of the shutdown. A member that has failed
    /// keeps the lock, so that all workers see the failure, and nobody restarts a member that was removed.
    async fn serve(&self, member: Member, _lock: Lock) -> Result<Result<(), Error>, CallError> {
        let socket = Socket::new(self.directory.clone());
        let incoming = match socket.open() {
            Ok(incoming) => incoming,
            Err(error) => {
                member.shut_down().await?;
                return Err(self.directory.blame("open a socket in", &error));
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
}

/// What a worker has seen of the lock while it waits.
#[derive(Default)]
struct Wait {
    held_polls: u64,
    /// The polls since the lock was last held.
    vacant_polls: u32,
}

impl Wait {
    fn note_held(&mut self, directory: &Directory) {
        self.vacant_polls = 0;
        self.held_polls += 1;
        if self.held_polls == HELD_POLLS_BEFORE_WARNING && !directory.is_pinned() {
            tracing::warn!(
                data_dir = %directory.path().display(),
                "waiting for the process that runs the shared member: it may be recovering, waiting for other \
                 replicas, suspended, or another user's"
            );
        }
    }

    /// Decides whether this worker takes the free lock, keeps waiting, or fails.
    fn may_take(&mut self, directory: &Directory) -> Result<bool, CallError> {
        self.vacant_polls = self.vacant_polls.saturating_add(1);
        match directory.obstacle() {
            None => Ok(true),
            Some(Obstacle::Replaced) => Err(directory.explain(Obstacle::Replaced)),
            Some(_) if directory.is_pinned() || self.vacant_polls < VACANT_POLLS_MAX => Ok(false),
            // This is no takeover: the program of a lone store has been started again, without its addresses.
            Some(Obstacle::Addresses) if self.held_polls == 0 => Ok(true),
            Some(obstacle) => Err(directory.explain(obstacle)),
        }
    }
}
