//! A job that runs once per period, on one of several machines.
//!
//! Each machine works out the period from its own clock, the one that its scheduler reads too. So machines that
//! start the job at the same time of day agree on the period, however far their clocks are apart. The runner holds
//! a lock, and records its run in the key `<lock>.last-run`. Jobs with different periods or names can share a lock, and
//! a success counts only for its own job.
//!
//! Start with [`LockRequest::once_per`](crate::requests::LockRequest::once_per).

mod job;
mod period;
mod record;
mod time;

use std::{future::pending, time::Duration};

use bytes::Bytes;
use jiff::{Timestamp, tz::TimeZone};
use quorate_types::{
    CallOptions, Error, KeyRange, Level, LockMode, LockProgress, Put, Range, error::printable,
};

pub use self::period::{MONTH, YEAR};
pub use self::record::{LastRun, RunState};
use self::time::LocalTime;
#[doc(hidden)]
pub use self::{job::Job, record::Success};
use super::{
    acquire::{Policy, acquire, log_interruptions},
    backoff::Backoff,
    guard::LockGuard,
    leaving::call_timeout,
    lock::check_name,
    options::LockOptions,
    tenure::Tenure,
};
use crate::{any_store::erase, api::Api, zone::local_zone};

/// A success that lies this far in the future, and more than a period, shows that a clock is wrong.
const SKEW_MAX: Duration = Duration::from_mins(15);

/// An attempt that begins just before the end of its period may still wait this long for the lock.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// How long an attempt without a time limit waits for a cluster that is down. A wrong address must give an error, and a
/// nightly job must not start at noon.
const OUTAGE_MAX: Duration = Duration::from_hours(1);

/// What follows the lock's name in the key of the record. That key is not under `<name>/`, because etcd's clients wait
/// for every key there.
const KEY_SUFFIX: &[u8] = b".last-run";

/// Reads the last run under the lock `name`. Returns `None` if no job has run yet.
///
/// # Errors
/// `Invalid` for an empty name, or if the key holds other data; any error from a linearizable read.
pub async fn last_run<A: Api>(api: &A, name: &Bytes, options: CallOptions) -> Result<Option<LastRun>, Error> {
    check_name(name)?;

    let range = Range::new(KeyRange::key(key_of(name)));
    let mut answer = api.range_with(range, Level::Linearizable.into(), options).await?;
    let Some(kv) = answer.result.kvs.pop() else { return Ok(None) };

    let Some(run) = LastRun::decode(&kv.value) else {
        let key = printable(&kv.key);
        return Err(Error::Invalid(format!(
            "{key} is not the record of a run: delete it, or rename the lock"
        )));
    };
    Ok(Some(run))
}

/// Whether a pair is the record of a run, and not an application's data.
#[doc(hidden)]
pub fn is_record(key: &[u8], value: &Bytes) -> bool {
    key.ends_with(KEY_SUFFIX) && LastRun::decode(value).is_some()
}

fn key_of(name: &[u8]) -> Bytes {
    [name, KEY_SUFFIX].concat().into()
}

/// One machine's attempt to run the job. It belongs to the period in which it began.
#[doc(hidden)]
pub struct JobAttempt {
    name: Bytes,
    value: Bytes,
    job: Job,
    command: Option<u32>,
    zone: TimeZone,
    began: LocalTime,
}

/// Whether the job has yet to succeed in a period.
#[doc(hidden)]
pub enum Due {
    Yes(Option<LastRun>),
    No(LastRun),
}

impl JobAttempt {
    /// Begins an attempt in the current period.
    ///
    /// # Errors
    /// `Invalid` unless the period is a whole number of seconds, and at least one. Also if the period follows local time,
    /// and the host's time zone cannot be loaded.
    pub fn begin(options: &LockOptions, period: Duration) -> Result<JobAttempt, Error> {
        let job = Job::unnamed(period)?;
        let zone = match local_zone() {
            Err(why) if job.period.is_local() => return Err(Error::Invalid(why)),
            zone => zone.unwrap_or(TimeZone::UTC),
        };

        Ok(JobAttempt {
            name: options.name.clone(),
            value: options.value.clone(),
            job,
            command: None,
            began: LocalTime::new(Timestamp::now(), &zone),
            zone,
        })
    }

    fn now(&self) -> LocalTime {
        LocalTime::new(Timestamp::now(), &self.zone)
    }

    /// Tells the job apart from others with the same lock and period.
    ///
    /// # Errors
    /// `Invalid` if the name is empty, too long or not printable.
    pub fn named(self, name: &str) -> Result<JobAttempt, Error> {
        Ok(JobAttempt { job: self.job.named(name)?, ..self })
    }

    /// Records a checksum of the job's command with its success. The command does not identify the job, because it may
    /// contain a host's name or the time.
    pub fn with_command(self, checksum: u32) -> JobAttempt {
        JobAttempt { command: Some(checksum), ..self }
    }

    /// Returns the last success in `record` that counts for this job.
    pub fn success_in<'a>(&self, record: &'a LastRun) -> Option<&'a Success> {
        record.success_of(Some(&self.job))
    }

    /// Whether `run` counts as one of this job. A run by an earlier release counts for every job.
    pub fn owns(&self, run: &LastRun) -> bool {
        run.job().is_none_or(|job| *job == self.job)
    }

    /// Whether `success` is known to be that of a different command.
    pub fn is_other_command(&self, success: &Success) -> bool {
        self.command.zip(success.command).is_some_and(|(own, other)| own != other)
    }

    /// Reads whether the job has yet to succeed in the period of this attempt.
    ///
    /// # Errors
    /// Those of [`last_run`]. `Invalid` if a clock is so wrong that the job would be skipped for several periods.
    pub async fn is_due<A: Api>(&self, api: &A) -> Result<Due, Error> {
        self.is_due_within(api, None).await
    }

    async fn is_due_within<A: Api>(&self, api: &A, timeout: Option<Duration>) -> Result<Due, Error> {
        let last = last_run(api, &self.name, CallOptions { timeout, ..CallOptions::default() }).await?;
        let Some(run) = &last else { return Ok(Due::Yes(None)) };
        let Some(success) = self.success_in(run).map(|success| success.due) else {
            return Ok(Due::Yes(last));
        };

        // A success that lies far in the future would keep the job from running until then.
        if success.since(self.now()) > self.job.period.duration().max(SKEW_MAX) {
            return Err(Error::Invalid(format!(
                "the job last succeeded at {success}, but this machine's clock shows {}: correct the clock that is \
                 wrong, and if it was the runner's, delete the key {}",
                self.now(),
                printable(&key_of(&self.name))
            )));
        }

        let is_done = self.job.period.number_of(success) >= self.job.period.number_of(self.began);
        Ok(if is_done { Due::No(run.clone()) } else { Due::Yes(last) })
    }

    /// Checks, before the caller waits for the lock, whether the job has already succeeded in this period. Returns that
    /// run if it has.
    ///
    /// Otherwise this shortens `wait` by the time that the check took, and so that it ends with the period. An outage
    /// is no error while some of `wait` remains, because the caller checks again once it holds the lock. Without a `wait`,
    /// the check itself waits for the cluster, and gives `report` each error that it outlasts.
    ///
    /// # Errors
    /// Those of [`JobAttempt::is_due`].
    pub async fn done_already<A: Api>(
        &self,
        api: &A,
        wait: &mut Option<Duration>,
        report: impl FnMut(Result<&LockProgress, &Error>),
    ) -> Result<Option<LastRun>, Error> {
        let began = api.env().now();
        let timeout = call_timeout(&erase(api), wait.filter(|wait| !wait.is_zero()));
        let due = match wait {
            Some(_) => self.is_due_within(api, timeout).await,
            None => self.is_due_after_outage(api, report).await,
        };

        // Shorten the wait first, because an outage is an error only if no time remains.
        *wait = wait.map(|wait| wait.saturating_sub(api.env().now().since(began)));
        let has_time_left = wait.is_some_and(|wait| !wait.is_zero());
        match due {
            Ok(Due::No(run)) => return Ok(Some(run)),
            Ok(Due::Yes(_)) => {}
            Err(error) if error.is_outage(api.fails_over()) && has_time_left => {}
            Err(error) => return Err(error),
        }

        *wait = Some(self.time_left().min(wait.unwrap_or(Duration::MAX)));
        Ok(None)
    }

    /// Repeats [`JobAttempt::is_due`] during an outage, for at most [`OUTAGE_MAX`], and not beyond the period.
    async fn is_due_after_outage<A: Api>(
        &self,
        api: &A,
        mut report: impl FnMut(Result<&LockProgress, &Error>),
    ) -> Result<Due, Error> {
        let store = erase(api);
        let deadline = api.env().now() + self.time_left().min(OUTAGE_MAX);
        let time_left = || deadline.since(api.env().now());

        let mut backoff = Backoff::default();
        loop {
            match self.is_due_within(api, call_timeout(&store, Some(time_left()))).await {
                Err(error) if error.is_outage(api.fails_over()) && !time_left().is_zero() => {
                    report(Err(&error));
                    backoff.pause(&store, &error).await?;
                }
                due => return due,
            }
        }
    }

    /// How much longer this attempt may start the job.
    fn time_left(&self) -> Duration {
        let elapsed = self.now().since(self.began);
        self.job.period.rest_after(self.began, &self.zone).max(WAIT_MIN).saturating_sub(elapsed)
    }

    /// Whether `run` started before the period of this attempt.
    pub fn is_after(&self, run: &LastRun) -> bool {
        self.job.period.number_of(run.started) < self.job.period.number_of(self.began)
    }

    /// Records that the job starts under `tenure`. `last` is the previous run, as [`JobAttempt::is_due`] read it while
    /// the lock was held.
    ///
    /// # Errors
    /// `LockLost`, or a refusal of the write. `Deadline` if the period is over. `Invalid` if too many jobs share the lock.
    pub async fn start<A: Api>(&self, tenure: &Tenure<A>, last: Option<LastRun>) -> Result<LastRun, Error> {
        if self.time_left().is_zero() {
            return Err(Error::deadline("the lock until the period was over"));
        }

        // Other machines derive the period of a run from its start time. Because of `WAIT_MIN`, the job can start just
        // after its period has ended. The record then shows when the attempt began, which lies in the right period.
        let now = self.now();
        let is_same_period = self.job.period.number_of(now) == self.job.period.number_of(self.began);
        let started = if is_same_period { now } else { self.began };

        let run = LastRun::begin(self.job.clone(), tenure.token(), self.value.clone(), started, last)?;
        self.record(tenure, &run, || !self.time_left().is_zero()).await?;
        Ok(run)
    }

    /// Records how the job has ended.
    ///
    /// # Errors
    /// The same as for [`JobAttempt::start`].
    pub async fn finish<A: Api>(
        &self,
        tenure: &Tenure<A>,
        run: LastRun,
        succeeded: bool,
    ) -> Result<(), Error> {
        let success = Success { job: Some(self.job.clone()), due: self.began, command: self.command };
        let run = run.end(self.now(), succeeded.then_some(success));
        self.record(tenure, &run, || true).await
    }

    /// Writes the record, and tries again for as long as the lock is held and `is_in_time`.
    async fn record<A: Api>(
        &self,
        tenure: &Tenure<A>,
        run: &LastRun,
        is_in_time: impl Fn() -> bool,
    ) -> Result<(), Error> {
        let api = tenure.store();
        let put = Put { key: key_of(&self.name), value: run.encode(), ..Put::default() };

        let mut backoff = Backoff::default();
        loop {
            let options = CallOptions { guards: vec![tenure.guard()], ..CallOptions::default() };
            match api.put_with(put.clone(), options).await {
                Err(lost @ Error::LockLost { .. }) => return Err(lost),
                Err(error) if error.can_heal(api.fails_over()) && tenure.is_held() && is_in_time() => {
                    backoff.pause(tenure.any_store(), &error).await?;
                }
                written => return written.map(drop),
            }
        }
    }
}

/// Implements [`LockRequest::once_per`](crate::requests::LockRequest::once_per).
pub(crate) async fn run<A: Api, T, E: From<Error>, W: Future<Output = Result<T, E>>>(
    api: &A,
    mut options: LockOptions,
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
    if attempt.done_already(api, &mut options.wait, log_interruptions()).await?.is_some() {
        return Ok(None);
    }

    let Some((guard, run)) = start_when_possible(api, &attempt, options).await? else { return Ok(None) };

    // The lock is released whatever the outcome, and only after the run is recorded.
    let outcome = run_and_record(&attempt, &guard.tenure(), run, work).await;
    guard.end().await;
    outcome.map(Some)
}

/// Takes the lock, and records that the job starts. Returns `None` if the job has succeeded in this period meanwhile.
///
/// Until `options.wait` has passed, it starts over after each error that can heal.
async fn start_when_possible<A: Api>(
    api: &A,
    attempt: &JobAttempt,
    options: LockOptions,
) -> Result<Option<(LockGuard<A>, LastRun)>, Error> {
    let began = api.env().now();
    let time_left = || options.wait.map(|wait| wait.saturating_sub(api.env().now().since(began)));

    let mut backoff = Backoff::default();
    loop {
        let options = LockOptions { wait: time_left(), ..options.clone() };
        let guard = acquire(api, options, Policy::CAMPAIGN, pending(), log_interruptions()).await?;

        let failure = match start_if_due(attempt, &guard.tenure()).await {
            Ok(Some(run)) => return Ok(Some((guard, run))),
            ended => ended.err(),
        };
        guard.end().await;

        let Some(error) = failure else { return Ok(None) };
        if !error.can_heal(api.fails_over()) || time_left() == Some(Duration::ZERO) {
            return Err(error);
        }
        backoff.pause(&erase(api), &error).await?;
    }
}

/// Checks again under the lock whether the job is due, because the previous holder may have run it.
async fn start_if_due<A: Api>(attempt: &JobAttempt, tenure: &Tenure<A>) -> Result<Option<LastRun>, Error> {
    match attempt.is_due(tenure.store()).await? {
        Due::Yes(last) => attempt.start(tenure, last).await.map(Some),
        Due::No(_) => Ok(None),
    }
}

async fn run_and_record<A: Api, T, E: From<Error>, W: Future<Output = Result<T, E>>>(
    attempt: &JobAttempt,
    tenure: &Tenure<A>,
    run: LastRun,
    work: impl FnOnce(Tenure<A>) -> W,
) -> Result<T, E> {
    let output = tenure.run(async { work(tenure.clone()).await }).await;
    let output = output.ok_or_else(|| tenure.lost_error())?;

    // A failure is recorded too. The job's own error takes precedence over a failure to record it.
    let recorded = attempt.finish(tenure, run, output.is_ok()).await;
    let output = output?;
    recorded?;
    Ok(output)
}
