//! The record of a lock's last run, and of each job's last success. It is stored as lines of `name: text`, an empty
//! line, and the runner's value.
//!
//! A record of a release up to 0.1.2 has the line `last-success` instead of the lines `job` and `success`. That success
//! may be the one of any job, so it counts for all.

use std::{fmt, time::SystemTime};

use bytes::Bytes;
use quorate_types::{Error, Revision};

use super::{job::Job, time::LocalTime};

/// The number of jobs that can share a lock. At this bound, the jobs whose period is over are forgotten.
const JOBS_MAX: usize = 256;

/// Stands for a missing part of a `success` line.
const UNKNOWN: &str = "-";

/// How far a run has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunState {
    /// The job is running, or its runner has died or lost the lock.
    Started,
    /// The job has succeeded, and does not run again in its period.
    Succeeded,
    /// The job has failed.
    Failed,
}

impl fmt::Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RunState::Started => "started",
            RunState::Succeeded => "succeeded",
            RunState::Failed => "failed",
        })
    }
}

/// The last success of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Success {
    /// The job that has succeeded. `None` if an earlier release has recorded the success.
    pub job: Option<Job>,
    /// When the attempt began.
    pub(super) due: LocalTime,
    /// A checksum of the command, if the job ran a command.
    pub command: Option<u32>,
}

impl Success {
    /// When the run was due.
    pub fn due(&self) -> SystemTime {
        self.due.system_time()
    }

    fn encode(&self) -> String {
        let command = self.command.map_or(UNKNOWN.to_owned(), |checksum| format!("{checksum:08x}"));
        let job = self.job.as_ref().map_or(UNKNOWN.to_owned(), Job::encode);
        format!("{} {command} {job}", self.due)
    }

    fn decode(text: &str) -> Option<Success> {
        let (due, rest) = text.split_once(' ')?;
        let (command, job) = rest.split_once(' ')?;
        Some(Success {
            job: if job == UNKNOWN { None } else { Some(Job::decode(job)?) },
            due: due.parse().ok()?,
            command: u32::from_str_radix(command, 16).ok(),
        })
    }
}

/// The last run under a lock, by any of its jobs. Its times are those of the runner's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// How far the run has come.
    pub state: RunState,
    /// The fencing token of the runner's lock.
    pub token: Revision,
    /// The value of the runner's lock, such as the name of its machine.
    pub value: Bytes,
    pub(super) started: LocalTime,
    finished: Option<LocalTime>,
    job: Option<Job>,
    /// A checksum of the command, if the run has one and its job has no name.
    #[doc(hidden)]
    pub command: Option<u32>,
    successes: Vec<Success>,
}

impl LastRun {
    /// When the job started.
    pub fn started(&self) -> SystemTime {
        self.started.system_time()
    }

    /// When the job ended, if it has.
    pub fn finished(&self) -> Option<SystemTime> {
        self.finished.map(LocalTime::system_time)
    }

    /// When the last successful run of the same job was due. That may have been an earlier run than this one.
    pub fn last_success(&self) -> Option<SystemTime> {
        self.success_of(self.job.as_ref()).map(Success::due)
    }

    /// Returns the job's own last success, or else that of an unknown job, which is always the older one.
    pub(super) fn success_of(&self, job: Option<&Job>) -> Option<&Success> {
        let find = |job| self.successes.iter().find(|success| success.job.as_ref() == job);
        find(job).or_else(|| find(None))
    }

    /// Returns the record of a run that follows `last`.
    pub(super) fn begin(
        job: Job,
        token: Revision,
        value: Bytes,
        started: LocalTime,
        last: Option<LastRun>,
    ) -> Result<LastRun, Error> {
        let mut successes = last.map(|last| last.successes).unwrap_or_default();
        let others = |successes: &[Success]| {
            successes.iter().filter_map(|success| success.job.as_ref()).filter(|other| **other != job).count()
        };

        // If the record is full, forget the jobs whose period is over, and refuse this job only if that makes no room.
        if others(&successes) >= JOBS_MAX {
            // The extra period allows for hosts whose clocks are behind.
            successes.retain(|Success { job, due, .. }| {
                job.as_ref().is_none_or(|job| job.period.number_of(*due) + 1 >= job.period.number_of(started))
            });
        }
        if others(&successes) >= JOBS_MAX {
            return Err(Error::Invalid(format!("{JOBS_MAX} jobs share this lock already: use another lock")));
        }

        Ok(LastRun {
            state: RunState::Started,
            token,
            value,
            started,
            finished: None,
            job: Some(job),
            command: None,
            successes,
        })
    }

    pub(super) fn end(mut self, finished: LocalTime, success: Option<Success>) -> LastRun {
        let state = if success.is_some() { RunState::Succeeded } else { RunState::Failed };
        if let Some(success) = success {
            self.successes.retain(|earlier| earlier.job != success.job);
            self.successes.push(success);
        }
        LastRun { state, finished: Some(finished), ..self }
    }

    pub(super) fn encode(&self) -> Bytes {
        let fields = [
            ("state", Some(self.state.to_string())),
            ("token", Some(self.token.to_string())),
            ("started", Some(self.started.to_string())),
            ("finished", self.finished.map(|time| time.to_string())),
            ("job", self.job.as_ref().map(Job::encode)),
            ("command", self.command.map(|checksum| format!("{checksum:08x}"))),
        ];
        let successes = self.successes.iter().map(|success| ("success", Some(success.encode())));

        let line = |(name, text): (&str, Option<String>)| Some(format!("{name}: {}\n", text?));
        let lines: String = fields.into_iter().chain(successes).filter_map(line).collect();
        [lines.as_bytes(), b"\n", &self.value].concat().into()
    }

    /// Parses a stored record. Ignores unknown lines, so that a later release can add some.
    pub(super) fn decode(stored: &Bytes) -> Option<LastRun> {
        let end = stored.windows(2).position(|pair| pair == b"\n\n")?;
        let lines = str::from_utf8(&stored[..end]).ok()?.lines();

        let fields = |name: &'static str| {
            lines.clone().filter_map(move |line| line.strip_prefix(name)?.strip_prefix(": "))
        };
        let field = |name| fields(name).next();
        let time = |name| field(name).map(str::parse::<LocalTime>).transpose().ok();

        let state = field("state")?;
        let states = [RunState::Started, RunState::Succeeded, RunState::Failed];
        let state = states.into_iter().find(|known| known.to_string() == state)?;

        // A record without a job comes from an earlier release, which knows only `last-success`.
        let job = match field("job") {
            Some(job) => Some(Job::decode(job)?),
            None => None,
        };
        let successes = if job.is_some() {
            fields("success").map(Success::decode).collect::<Option<_>>()?
        } else {
            let due = time("last-success")?;
            Vec::from_iter(due.map(|due| Success { job: None, due, command: None }))
        };

        Some(LastRun {
            state,
            token: field("token")?.parse().ok()?,
            value: stored.slice(end + 2..),
            started: time("started")??,
            finished: time("finished")?,
            job,
            command: field("command").and_then(|checksum| u32::from_str_radix(checksum, 16).ok()),
            successes,
        })
    }
}

// For `quorate lock`, which prints the record.
#[doc(hidden)]
impl LastRun {
    /// The job that has run. `None` if an earlier release has run it.
    pub fn job(&self) -> Option<&Job> {
        self.job.as_ref()
    }

    pub fn successes(&self) -> &[Success] {
        &self.successes
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn job(hours: u64) -> Job {
        Job::unnamed(Duration::from_hours(hours)).unwrap()
    }

    fn succeed(job: Job, at: &str, last: Option<LastRun>) -> Result<LastRun, Error> {
        let due = at.parse().unwrap();
        let run = LastRun::begin(job.clone(), 9, "host".into(), due, last)?;
        Ok(run.end(due, Some(Success { job: Some(job), due, command: Some(0xabc) })))
    }

    #[test]
    fn a_record_of_an_earlier_release_is_read_and_its_success_is_kept() {
        let stored = Bytes::from_static(
            b"state: failed\ntoken: 7\nstarted: 2027-01-05T02:00:00.000+01:00\nfinished: 2027-01-05T02:10:00.500+01:00\n\
              last-success: 2027-01-04T02:00:00.000+01:00\n\nhost\n\nstate: succeeded\xff",
        );
        let run = LastRun::decode(&stored).unwrap();
        assert_eq!((run.state, run.token, &run.value[..4]), (RunState::Failed, 7, &b"host"[..]));
        assert_eq!(LastRun::decode(&"state: failed\n\n".into()), None);

        let run = succeed(job(1), "2027-01-05T03:00:00Z", Some(run)).unwrap();
        let run = succeed(job(24).named("full backup").unwrap(), "2027-01-05T02:59:00Z", Some(run)).unwrap();
        let expected = "state: succeeded\ntoken: 9\nstarted: 2027-01-05T02:59:00.000Z\n\
                        finished: 2027-01-05T02:59:00.000Z\n\
                        job: 86400 full backup\nsuccess: 2027-01-04T02:00:00.000+01:00 - -\n\
                        success: 2027-01-05T03:00:00.000Z 00000abc 3600\n\
                        success: 2027-01-05T02:59:00.000Z 00000abc 86400 full backup\n\nhost";
        assert_eq!(run.encode(), expected);
        assert_eq!(LastRun::decode(&expected.into()), Some(run));
    }

    #[test]
    fn a_full_record_forgets_only_jobs_whose_period_is_over() {
        let named = |number: usize| job(1).named(&number.to_string()).unwrap();
        let mut last = succeed(job(24), "2027-01-05T00:00:00Z", None).ok();
        for number in 1..JOBS_MAX {
            last = Some(succeed(named(number), "2027-01-05T00:00:00Z", last).unwrap());
        }
        assert!(succeed(named(0), "2027-01-05T01:00:00Z", last.clone()).is_err());
        assert!(succeed(named(1), "2027-01-05T01:00:00Z", last.clone()).is_ok());
        let later = succeed(named(0), "2027-01-05T02:00:00Z", last).unwrap();
        let jobs: Vec<_> = later.successes.into_iter().filter_map(|success| success.job).collect();
        assert_eq!(jobs, [job(24), named(0)]);
    }
}
