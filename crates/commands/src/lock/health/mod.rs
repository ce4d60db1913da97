//! The health of the service that a lock is held for, according to `--health`.
//!
//! Checks run only while one of the methods of [`HealthCheck`] is awaited. Dropping such a future kills the check
//! in progress, which then counts neither as passed nor as failed.

mod check;

use std::time::Duration;

use humantime::format_duration;
use tokio::time::{Instant, sleep, timeout};

use self::check::Runner;
pub use self::check::run_health_check;
use crate::{
    Failure,
    args::{HealthArgs, HoldArgs},
    note,
};

/// How long this process delays its exit for a check that is being killed.
const KILL_WAIT: Duration = Duration::from_secs(2);

/// A health check and its latest results.
pub(super) struct HealthCheck<'a> {
    check: &'a str,
    args: &'a HealthArgs,
    /// Whether the service runs without the lock. Otherwise it is the command, and cannot be checked earlier.
    pub is_external: bool,
    runner: Runner,
    /// When the last check ended.
    checked_at: Option<Instant>,
    /// The number of failed checks since the last one that passed.
    failures: u32,
    /// How the last failed check ended, such as `exited with 7`.
    last_failure: String,
}

impl<'a> HealthCheck<'a> {
    /// Returns `None` without `--health`.
    pub fn new(hold: &'a HoldArgs) -> Option<HealthCheck<'a>> {
        Some(HealthCheck {
            check: hold.health.health.as_deref()?,
            args: &hold.health,
            is_external: hold.health.health_external || hold.command.is_empty(),
            runner: Runner::default(),
            checked_at: None,
            failures: 0,
            last_failure: String::new(),
        })
    }

    /// Whether the last check failed.
    pub fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// Waits until the next check is due, runs it, and returns whether it passed.
    pub async fn passes(&mut self) -> bool {
        if let Some(checked_at) = self.checked_at {
            sleep(self.args.health_interval.saturating_sub(checked_at.elapsed())).await;
        }
        let outcome = timeout(self.args.health_timeout, self.runner.run(self.check)).await;
        self.checked_at = Some(Instant::now());
        self.last_failure = match outcome {
            Ok(Ok(0)) => {
                self.failures = 0;
                return true;
            }
            Ok(Ok(code)) => format!("exited with {code}"),
            Ok(Err(why)) => format!("could not run: {why}"),
            Err(_) => format!("took longer than {}", format_duration(self.args.health_timeout)),
        };
        self.failures = self.failures.saturating_add(1);
        false
    }

    /// Resolves when a check passes.
    pub async fn recovered(&mut self) {
        note(format_args!("waiting until the service is healthy: the check {}", self.last_failure));
        while !self.passes().await {}
    }

    /// Waits until a command that has just started passes a check. Returns false if it is unhealthy instead.
    /// Failures count only after `--health-start`.
    pub async fn started(&mut self) -> bool {
        let began = Instant::now();
        self.failures = 0;
        while !self.passes().await {
            if began.elapsed() < self.args.health_start {
                self.failures = 0;
            } else if self.is_unhealthy() {
                return false;
            }
        }
        true
    }

    /// Resolves when too many checks in a row have failed.
    pub async fn failed(&mut self) {
        while !self.is_unhealthy() {
            self.passes().await;
        }
    }

    fn is_unhealthy(&self) -> bool {
        self.failures >= self.args.health_failures.get()
    }

    /// The failure to report when the service is unhealthy.
    pub fn failure(&self) -> Failure {
        Failure::other(format!("the service is unhealthy: the check {}", self.last_failure))
    }

    /// Waits until the processes of the last check are gone.
    pub async fn close(mut self) {
        let _ = timeout(KILL_WAIT, self.runner.helper_exited()).await;
    }
}

/// Resolves when the service is unhealthy, and so never if there is no check.
pub(super) async fn unhealthy(health: Option<&mut HealthCheck<'_>>) {
    match health {
        Some(health) => health.failed().await,
        None => std::future::pending().await,
    }
}
