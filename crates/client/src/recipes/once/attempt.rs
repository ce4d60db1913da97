//! The steps of one machine's attempt to run a job, which `quorate lock` and the libraries share.

use std::time::Duration;

use bytes::Bytes;
use jiff::{Timestamp, tz::TimeZone};
use quorate_types::{CallOptions, Error, ErrorClass, Put, error::printable};
use tokio::time::Instant;

use super::{
    job::Job,
    key::{key_of, last_run},
    record::{LastRun, Success},
    retry::retry,
    time::LocalTime,
};
use crate::{
    api::Api,
    recipes::{leaving::call_timeout, options::LockOptions, tenure::Tenure},
    zone::local_zone,
};

/// A success that lies this far in the future, and more than a period, shows that a clock is wrong.
const SKEW_MAX: Duration = Duration::from_mins(15);

/// An attempt that begins just before the end of its period may still wait this long for the lock.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// How long an attempt without a time limit waits for a cluster that is down. A wrong address must give an error, and a
/// nightly job must not start at noon.
const OUTAGE_MAX: Duration = Duration::from_hours(1);

/// One machine's attempt to run the job. It belongs to the period in which it began.
pub struct JobAttempt {
    name: Bytes,
    value: Bytes,
    job: Job,
    command: Option<u32>,
    zone: TimeZone,
    began: LocalTime,
    /// The caller's limit on the wait for the lock, and when that wait began.
    wait: Option<Duration>,
    waiting_since: Instant,
}

/// Whether the job has yet to succeed in a period.
pub enum Due {
    /// It has, and this is the last run under its lock.
    Yes(Option<LastRun>),
    /// It has succeeded, as this record shows.
    No(LastRun),
}

/// What an attempt does once it holds the lock.
pub enum Start {
    /// The job is due, and this is the record of its start.
    Run(LastRun),
    /// The job has succeeded meanwhile, as this record shows.
    Skip(LastRun),
    /// The lock was lost before the job could start, and there is time to wait for it again.
    QueueAgain(Error),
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
            wait: options.wait,
            waiting_since: Instant::now(),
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

    /// Records a checksum of the job's command with its run. The command does not identify the job, because it may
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

    /// Whether the `checksum` of a run or a success is known to be that of a different command.
    pub fn is_other_command(&self, checksum: Option<u32>) -> bool {
        self.command.zip(checksum).is_some_and(|(own, other)| own != other)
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
    /// With a limit on the wait, an outage is no error while some of it remains, because the caller checks again once it
    /// holds the lock. Without one, the check itself waits for the cluster, for at most [`OUTAGE_MAX`] and not beyond the
    /// period. `report` receives the cause of that wait.
    ///
    /// # Errors
    /// Those of [`JobAttempt::is_due`].
    pub async fn done_already<A: Api>(
        &self,
        api: &A,
        report: impl FnMut(&Error),
    ) -> Result<Option<LastRun>, Error> {
        let store = api.shared_backend();
        let is_outage = |error: &Error| error.is_outage(api.fails_over());

        let due = match self.wait {
            Some(wait) => {
                let timeout = call_timeout(&store, Some(wait).filter(|wait| !wait.is_zero()));
                match self.is_due_within(api, timeout).await {
                    Err(error) if is_outage(&error) && self.waiting_since.elapsed() < wait => {
                        return Ok(None);
                    }
                    due => due?,
                }
            }
            None => {
                let deadline = api.env().now() + self.time_left().min(OUTAGE_MAX);
                let time_left = || deadline.since(api.env().now());

                let read = || self.is_due_within(api, call_timeout(&store, Some(time_left())));
                retry(&store, read, |error| is_outage(error) && !time_left().is_zero(), report).await?
            }
        };

        Ok(match due {
            Due::Yes(_) => None,
            Due::No(run) => Some(run),
        })
    }

    /// How much longer this attempt may wait for the lock. No wait lasts beyond the period.
    pub fn wait_left(&self) -> Duration {
        let wait = self.wait.unwrap_or(Duration::MAX);
        wait.saturating_sub(self.waiting_since.elapsed()).min(self.time_left())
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

    /// Checks again under the lock whether the job is due, because the previous holder may have run it. If so, records its
    /// start. `report` receives the cause of each wait.
    ///
    /// # Errors
    /// Those of [`JobAttempt::is_due`], or a refusal of the write. `Deadline` if the period is over. `Invalid` if too many
    /// jobs share the lock.
    pub async fn start<A: Api>(
        &self,
        tenure: &Tenure<A>,
        report: impl FnMut(&Error),
    ) -> Result<Start, Error> {
        // An outage soon costs the lock, but a full store can last, so it also counts against the caller's limit.
        let may_retry = |error: &Error| {
            let time_left = if error.is_outage(true) { self.time_left() } else { self.wait_left() };
            can_retry_under(tenure, error) && !time_left.is_zero()
        };

        match retry(tenure.shared_backend(), || self.try_to_start(tenure), may_retry, report).await {
            Err(error) if error.can_heal(tenure.store().fails_over()) && !self.wait_left().is_zero() => {
                Ok(Start::QueueAgain(error))
            }
            start => start,
        }
    }

    async fn try_to_start<A: Api>(&self, tenure: &Tenure<A>) -> Result<Start, Error> {
        let last = match self.is_due(tenure.store()).await? {
            Due::Yes(last) => last,
            Due::No(run) => return Ok(Start::Skip(run)),
        };
        if self.time_left().is_zero() {
            return Err(Error::deadline("the lock until the period was over"));
        }

        // Other machines derive the period of a run from its start time. Because of `WAIT_MIN`, the job can start just
        // after its period has ended. The record then shows when the attempt began, which lies in the right period.
        let now = self.now();
        let is_same_period = self.job.period.number_of(now) == self.job.period.number_of(self.began);
        let started = if is_same_period { now } else { self.began };

        let mut run = LastRun::begin(self.job.clone(), tenure.token(), self.value.clone(), started, last)?;
        run.command = self.command;
        self.write(tenure, &run).await?;
        Ok(Start::Run(run))
    }

    /// Records that the job has succeeded, and tries again for as long as the lock is held. `report` receives the cause of
    /// each wait.
    ///
    /// # Errors
    /// `LockLost`, or the last error of the write.
    pub async fn record_success<A: Api>(
        &self,
        tenure: &Tenure<A>,
        run: LastRun,
        report: impl FnMut(&Error),
    ) -> Result<(), Error> {
        let success = Success { job: Some(self.job.clone()), due: self.began, command: self.command };
        let run = run.end(self.now(), Some(success));

        let may_retry = |error: &Error| can_retry_under(tenure, error);
        retry(tenure.shared_backend(), || self.write(tenure, &run), may_retry, report).await
    }

    /// Records that the job has failed. It tries only once, because the job runs again whether or not this succeeds.
    ///
    /// # Errors
    /// Any error of a guarded write.
    pub async fn record_failure<A: Api>(&self, tenure: &Tenure<A>, run: LastRun) -> Result<(), Error> {
        self.write(tenure, &run.end(self.now(), None)).await
    }

    async fn write<A: Api>(&self, tenure: &Tenure<A>, run: &LastRun) -> Result<(), Error> {
        let put = Put { key: key_of(&self.name), value: run.encode(), ..Put::default() };
        let options = CallOptions { guards: vec![tenure.guard()], ..CallOptions::default() };
        tenure.store().put_with(put, options).await.map(drop)
    }
}

/// Whether a call that has failed with `error` may still succeed under the same lock.
fn can_retry_under<A: Api>(tenure: &Tenure<A>, error: &Error) -> bool {
    let is_lost = matches!(error, Error::LockLost { .. }) || !tenure.is_held();
    !is_lost && error.can_heal(tenure.store().fails_over())
}
