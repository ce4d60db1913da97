//! Waits for a lock, and stays out of its queue while the service is unhealthy.
//!
//! In an outage, it tries to join the queue until `--wait` expires, or without that option until `--timeout`. A
//! campaign of `--http` has no limit, and every candidate outlasts a full disk or index. A waiter that loses its
//! position joins again. The first health check runs to its end, even beyond `--wait`.

use std::time::Duration;

use quorate_client::{
    Client,
    recipes::{
        LockGuard, LockOptions,
        acquire::{Interruptions, Miss, Policy, acquire},
    },
};
use quorate_types::{Error, LockProgress};
use tokio::time::{Instant, timeout};

use super::health::{HealthCheck, unhealthy};
use crate::{Failure, args::HoldArgs, note, signals::Signals};

/// The time in the queue after a health check has used up `--wait`. No time at all would mean a single attempt, whose calls
/// take their whole timeout in an outage.
const QUEUE_TIME_MIN: Duration = Duration::from_millis(200);

/// Why a lock was not acquired.
pub(super) enum NotAcquired {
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
    pub health: Option<&'a mut HealthCheck<'h>>,
    pub policy: Policy,
    pub args: &'a HoldArgs,
}

impl Request<'_, '_> {
    /// Waits for the lock. `options.wait` limits the waits for the service and for the lock together.
    pub async fn acquire(mut self) -> Result<LockGuard<Client>, NotAcquired> {
        let (began, wait) = (Instant::now(), self.options.wait);
        let time_left =
            || wait.map(|wait| wait.saturating_sub(began.elapsed()).max(wait.min(QUEUE_TIME_MIN)));
        loop {
            self.wait_for_service(time_left).await?;
            let Some(guard) = self.queue(time_left()).await? else { continue };
            if !self.health.as_ref().is_some_and(|health| health.is_failing()) {
                return Ok(guard);
            }
            // If the release fails, the lease is revoked in the background.
            let _ = self.signals.interrupt(guard.release()).await.map_err(NotAcquired::Interrupted)?;
        }
    }

    /// Waits until a check passes. The first check is completed even if no time is left.
    async fn wait_for_service(
        &mut self,
        time_left: impl Fn() -> Option<Duration>,
    ) -> Result<(), NotAcquired> {
        let Some(health) = &mut self.health else { return Ok(()) };
        let healthy = async {
            if health.is_failing() || !health.passes().await {
                let recovered = timeout(time_left().unwrap_or(Duration::MAX), health.recovered()).await;
                recovered.map_err(|_| NotAcquired::Failed(health.failure()))?;
            }
            Ok(())
        };
        self.signals.interrupt(healthy).await.map_err(NotAcquired::Interrupted)?
    }

    /// Waits in the queue, or makes a single attempt if `wait` is zero. Leaves the queue and returns `None` if
    /// the service becomes unhealthy.
    async fn queue(&mut self, wait: Option<Duration>) -> Result<Option<LockGuard<Client>>, NotAcquired> {
        let options = LockOptions { wait, ..self.options.clone() };
        let mut signal = None;
        let stop = async {
            tokio::select! {
                name = self.signals.next() => signal = Some(name),
                () = unhealthy(self.health.as_deref_mut()) => {}
            }
        };
        let report = progress_printer(self.args);
        let miss = match acquire(self.client, options, self.policy, stop, report).await {
            Ok(guard) => return Ok(Some(guard)),
            Err(miss) => miss,
        };
        match miss {
            Miss::Stopped { .. } => signal.map_or(Ok(None), |signal| Err(NotAcquired::Interrupted(signal))),
            Miss::Busy => Err(NotAcquired::Busy),
            Miss::Unanswered => Err(NotAcquired::Unanswered),
            Miss::KeptOut(error) | Miss::Failed(error) => Err(NotAcquired::Failed(error.into())),
        }
    }
}

/// Returns a function that prints the progress of a wait, and each interruption once. `--quiet` hides only the progress.
fn progress_printer(args: &HoldArgs) -> impl FnMut(Result<&LockProgress, &Error>) + Send {
    let mut interruptions = Interruptions::default();
    move |progress| match (progress, interruptions.is_change(progress)) {
        (Ok(LockProgress::Queued { position, .. }), true) => {
            args.remark(format_args!("the cluster responds again; waiting for the lock, {position} ahead"))
        }
        (Ok(LockProgress::Queued { position, .. }), false) => {
            args.remark(format_args!("waiting for the lock, {position} ahead"))
        }
        (Err(error), true) => report_retry(error),
        (Ok(LockProgress::Granted(_)), _) | (Err(_), false) => {}
    }
}

/// Names the error that a wait is trying to outlast.
pub(super) fn report_retry(error: &Error) {
    note(format_args!("{error}; trying again"));
}
