//! Tells apart the jobs that share a lock.

use std::{fmt, time::Duration};

use quorate_types::{Error, error::printable, terminal::is_control};

use super::period::Period;

/// The longest name of a job. The names of all jobs of a lock are stored in one value.
const NAME_BYTES_MAX: usize = 128;

/// A job of a lock. Two jobs are the same if they have the same period and the same name, which may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub(super) period: Period,
    name: String,
}

impl Job {
    pub(super) fn unnamed(period: Duration) -> Result<Job, Error> {
        Ok(Job { period: Period::new(period)?, name: String::new() })
    }

    pub(super) fn named(self, name: &str) -> Result<Job, Error> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(is_control) {
            return Err(Error::Invalid(format!(
                "the job's name is {}: it must have 1 to {NAME_BYTES_MAX} bytes, and no control characters",
                printable(name.as_bytes())
            )));
        }
        Ok(Job { name: name.to_owned(), ..self })
    }

    /// The name that the caller gave the job.
    pub fn name(&self) -> Option<&str> {
        Some(self.name.as_str()).filter(|name| !name.is_empty())
    }

    /// How often the job runs.
    pub fn period(&self) -> Duration {
        self.period.duration()
    }

    /// Returns the period in seconds, followed by the name.
    pub(super) fn encode(&self) -> String {
        let seconds = self.period().as_secs();
        self.name().map_or_else(|| seconds.to_string(), |name| format!("{seconds} {name}"))
    }

    pub(super) fn decode(text: &str) -> Option<Job> {
        let (seconds, name) = text.split_once(' ').unwrap_or((text, ""));
        let job = Job::unnamed(Duration::from_secs(seconds.parse().ok()?)).ok()?;
        Some(Job { name: name.to_owned(), ..job })
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name().map_or_else(String::new, |name| format!(" {name:?}"));
        write!(f, "job{name} once per {}", humantime::format_duration(self.period()))
    }
}
