//! A job that runs once per period, on one of several machines.
//!
//! Each machine works out the period from its own clock, the one that its scheduler reads too. So machines that
//! start the job at the same time of day agree on the period, however far their clocks are apart. The runner holds
//! a lock, and records its run in the key `<lock>.last-run`. Jobs with different periods or names can share a lock, and
//! a success counts only for its own job.
//!
//! Start with [`LockRequest::once_per`](crate::requests::LockRequest::once_per).

mod attempt;
mod job;
mod key;
mod period;
mod record;
mod retry;
mod time;

use std::{future::pending, time::Duration};

use quorate_types::{Error, LockMode};

pub use self::key::last_run;
pub use self::period::{MONTH, YEAR};
pub use self::record::{LastRun, RunState};
#[doc(hidden)]
pub use self::{
    attempt::{Due, JobAttempt, Start},
    job::Job,
    key::is_record,
    record::Success,
};
use super::{
    acquire::{Policy, acquire, log_interruptions},
    options::LockOptions,
    tenure::Tenure,
};
use crate::api::Api;

/// Implements [`LockRequest::once_per`](crate::requests::LockRequest::once_per).
pub(crate) async fn run<A: Api, T, E: From<Error>, W: Future<Output = Result<T, E>>>(
    api: &A,
    options: LockOptions,
    job: Option<String>,
    period: Duration,
    work: impl FnOnce(Tenure<A>) -> W,
) -> Result<Option<T>, E> {
    if options.mode != LockMode::Exclusive {
        return Err(Error::Invalid(format!("once_per needs an exclusive lock, not {}", options.mode)).into());
    }

    let mut attempt = JobAttempt::begin(&options, period)?;
    if let Some(name) = job {
        attempt = attempt.named(&name)?;
    }

    // Check before taking the lock, so that a job that is done costs only a read.
    if attempt.done_already(api, log_wait).await?.is_some() {
        return Ok(None);
    }

    let (guard, run) = loop {
        let options = LockOptions { wait: Some(attempt.wait_left()), ..options.clone() };
        let acquired = acquire(api, options, Policy::CAMPAIGN, pending(), log_interruptions()).await;
        let guard = acquired.map_err(Error::from)?;

        match attempt.start(&guard.tenure(), log_wait).await {
            Ok(Start::Run(run)) => break (guard, run),
            Ok(Start::QueueAgain(_)) => guard.end().await,
            ended @ (Ok(Start::Skip(_)) | Err(_)) => {
                guard.end().await;
                ended?;
                return Ok(None);
            }
        }
    };

    // The lock is released whatever the outcome, and only after the run is recorded.
    let outcome = run_and_record(&attempt, &guard.tenure(), run, work).await;
    guard.end().await;
    outcome.map(Some)
}

fn log_wait(error: &Error) {
    tracing::warn!(%error, "cannot read or write the record of a job: trying again");
}

async fn run_and_record<A: Api, T, E: From<Error>, W: Future<Output = Result<T, E>>>(
    attempt: &JobAttempt,
    tenure: &Tenure<A>,
    run: LastRun,
    work: impl FnOnce(Tenure<A>) -> W,
) -> Result<T, E> {
    let output = tenure.run(async { work(tenure.clone()).await }).await;
    let output = output.ok_or_else(|| tenure.lost_error())?;

    // The job's own error takes precedence over a failure to record it.
    if output.is_ok() {
        attempt.record_success(tenure, run, log_wait).await?;
    } else {
        let _ = attempt.record_failure(tenure, run).await;
    }
    output
}
