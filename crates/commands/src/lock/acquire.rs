//! Waits for a lock, and stays out of its queue while the service is unhealthy.

use std::{pin::pin, time::Duration};

use futures::{FutureExt, future::FusedFuture};
use quorate_client::{
    Client,
    recipes::{
        LockGuard, LockOptions, Recipes,
        lock::{THE_LOCK, inspect},
        lock_through_outages,
    },
};
use quorate_types::{CallOptions, Error, LockProgress};
use tokio::time::{Instant, timeout};

use super::health::{Health, unhealthy};
use crate::{Failure, note, signals::Signals};

/// Why a lock was not acquired.
pub(super) enum Missed {
    /// Another client held the lock when `--wait` ended.
    Busy,
    /// `--wait` ended before the cluster said whether the lock is free.
    Unanswered,
    /// The signal of this name arrived.
    Interrupted(&'static str),
    Failed(Failure),
}

/// A wait for a lock.
pub(super) struct Request<'a, 'h> {
    pub client: &'a Client,
    pub options: &'a LockOptions,
    pub signals: &'a mut Signals,
    /// The check that must pass first.
    pub health: Option<&'a mut Health<'h>>,
    /// Whether to keep trying if the cluster is down from the start. Later outages never end the wait.
    pub waits_for_cluster: bool,
    /// Whether the cluster must still answer when the wait ends, for the lock to count as busy.
    pub confirms_busy: bool,
}

impl Request<'_, '_> {
    /// Waits for the lock. `options.wait` limits the waits for the service and for the lock together.
    pub async fn acquire(mut self) -> Result<LockGuard<Client>, Missed> {
        let (began, wait) = (Instant::now(), self.options.wait);
        let time_left = || wait.map(|wait| wait.saturating_sub(began.elapsed()));
        loop {
            self.wait_for_service(time_left).await?;
            let Some(guard) = self.queue(time_left()).await? else { continue };
            if !self.health.as_ref().is_some_and(|health| health.is_failing()) {
                return Ok(guard);
            }
            // If the release fails, the lease is revoked in the background.
            let _ = guard.release().await;
        }
    }

    /// Waits until a check passes. The first check is completed even if no time is left.
    async fn wait_for_service(&mut self, time_left: impl Fn() -> Option<Duration>) -> Result<(), Missed> {
        let Some(health) = &mut self.health else { return Ok(()) };
        let healthy = async {
            if health.is_failing() || !health.passes().await {
                let recovered = timeout(time_left().unwrap_or(Duration::MAX), health.recovered()).await;
                recovered.map_err(|_| Missed::Failed(health.failure()))?;
            }
            Ok(())
        };
        tokio::select! {
            healthy = healthy => healthy,
            signal = self.signals.next() => Err(Missed::Interrupted(signal)),
        }
    }

    /// Waits in the queue, or makes a single attempt if `wait` is zero. Leaves the queue and returns `None` if
    /// the service becomes unhealthy.
    async fn queue(&mut self, wait: Option<Duration>) -> Result<Option<LockGuard<Client>>, Missed> {
        let (client, options) = (self.client, LockOptions { wait, ..self.options.clone() });
        if wait == Some(Duration::ZERO) {
            let guard = client.try_lock(options).await.map_err(|error| Missed::Failed(error.into()))?;
            return guard.map(Some).ok_or(Missed::Busy);
        }
        let (mut reporter, mut stopped_with) = (Reporter::default(), None);
        let stop = async {
            stopped_with = Some(tokio::select! {
                signal = self.signals.next() => Err(Missed::Interrupted(signal)),
                () = unhealthy(self.health.as_deref_mut()) => Ok(None),
            });
        };
        let acquired = async {
            let mut stop = pin!(stop.fuse());
            if !self.waits_for_cluster {
                match client
                    .lock_until(options.clone(), &mut stop, |progress| reporter.report(Ok(progress)))
                    .await
                {
                    Err(error) if reporter.has_joined && !stop.is_terminated() => {
                        reporter.report(Err(&error))
                    }
                    outcome => return outcome,
                }
            }
            lock_through_outages(client, options, stop, |progress| reporter.report(progress)).await
        };
        match acquired.await {
            Ok(guard) => Ok(Some(guard)),
            Err(Error::Deadline { waiting_for, .. }) if waiting_for == THE_LOCK => match stopped_with {
                Some(outcome) => outcome,
                None if reporter.is_queued => Err(self.busy_unless_silent().await),
                None => {
                    Err(reporter.last_error.map_or(Missed::Unanswered, |error| Missed::Failed(error.into())))
                }
            },
            Err(error) => Err(Missed::Failed(error.into())),
        }
    }

    /// Explains a wait that ended in the queue. A waiter hears nothing during an outage, just as behind a holder.
    async fn busy_unless_silent(&mut self) -> Missed {
        if !self.confirms_busy {
            return Missed::Busy;
        }
        tokio::select! {
            answer = inspect(self.client, &self.options.name, CallOptions::default()) => {
                answer.map_or(Missed::Unanswered, |_| Missed::Busy)
            }
            signal = self.signals.next() => Missed::Interrupted(signal),
        }
    }
}

/// Prints the progress of a wait.
#[derive(Default)]
struct Reporter {
    /// Whether the last news was that other clients are ahead.
    is_queued: bool,
    /// Whether the client has ever been in the queue.
    has_joined: bool,
    /// The error that keeps the client out of the queue. An error that repeats is printed once.
    last_error: Option<Error>,
}

impl Reporter {
    fn report(&mut self, progress: Result<&LockProgress, &Error>) {
        match progress {
            Ok(LockProgress::Queued { position, .. }) => {
                note(format_args!("waiting for the lock, {position} ahead"))
            }
            Err(error) if self.last_error.as_ref().map(Error::reason) != Some(error.reason()) => {
                note(format_args!("{error}; trying again"))
            }
            Ok(LockProgress::Granted(_)) | Err(_) => {}
        }
        self.is_queued = matches!(progress, Ok(LockProgress::Queued { .. }));
        self.has_joined |= progress.is_ok();
        self.last_error = progress.err().cloned();
    }
}
