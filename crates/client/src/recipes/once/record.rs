//! The record of a job's last run. It is stored as lines of `name: text`, an empty line, and the runner's value.

use std::{fmt, time::SystemTime};

use bytes::Bytes;
use chrono::{DateTime, FixedOffset, SecondsFormat};
use quorate_types::Revision;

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

/// The last run of a job. Its times are those of the runner's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// How far the run has come.
    pub state: RunState,
    /// The fencing token of the runner's lock.
    pub token: Revision,
    /// The value of the runner's lock, such as the name of its machine.
    pub value: Bytes,
    pub(super) started: DateTime<FixedOffset>,
    finished: Option<DateTime<FixedOffset>>,
    /// When the last try that succeeded began. That may have been an earlier run.
    pub(super) last_success: Option<DateTime<FixedOffset>>,
}

impl LastRun {
    /// When the job started.
    pub fn started(&self) -> SystemTime {
        self.started.into()
    }

    /// When the job ended, if it has.
    pub fn finished(&self) -> Option<SystemTime> {
        self.finished.map(Into::into)
    }

    /// When the last successful run was due. That may have been an earlier run than this one.
    pub fn last_success(&self) -> Option<SystemTime> {
        self.last_success.map(Into::into)
    }

    pub(super) fn begin(
        token: Revision,
        value: Bytes,
        started: DateTime<FixedOffset>,
        last_success: Option<DateTime<FixedOffset>>,
    ) -> LastRun {
        LastRun { state: RunState::Started, token, value, started, finished: None, last_success }
    }

    pub(super) fn end(
        self,
        finished: DateTime<FixedOffset>,
        success: Option<DateTime<FixedOffset>>,
    ) -> LastRun {
        let state = if success.is_some() { RunState::Succeeded } else { RunState::Failed };
        LastRun { state, finished: Some(finished), last_success: success.or(self.last_success), ..self }
    }

    pub(super) fn encode(&self) -> Bytes {
        let times = [
            ("started", Some(self.started)),
            ("finished", self.finished),
            ("last-success", self.last_success),
        ];
        let line = |(name, time): (_, Option<DateTime<FixedOffset>>)| {
            Some(format!("{name}: {}\n", time?.to_rfc3339_opts(SecondsFormat::Millis, true)))
        };
        let times: String = times.into_iter().filter_map(line).collect();
        [format!("state: {}\ntoken: {}\n{times}\n", self.state, self.token).as_bytes(), &self.value]
            .concat()
            .into()
    }

    /// Ignores lines that it does not know, so that a later release can add some.
    pub(super) fn decode(stored: &Bytes) -> Option<LastRun> {
        let end = stored.windows(2).position(|pair| pair == b"\n\n")?;
        let lines = str::from_utf8(&stored[..end]).ok()?.lines();
        let field = |name: &str| lines.clone().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let time = |name| field(name).map(DateTime::parse_from_rfc3339).transpose().ok();
        let (states, state) = ([RunState::Started, RunState::Succeeded, RunState::Failed], field("state")?);
        Some(LastRun {
            state: states.into_iter().find(|known| known.to_string() == state)?,
            token: field("token")?.parse().ok()?,
            value: stored.slice(end + 2..),
            started: time("started")??,
            finished: time("finished")?,
            last_success: time("last-success")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_record_is_read_and_written_unchanged() {
        let stored = Bytes::from_static(
            b"state: failed\ntoken: 7\nstarted: 2027-01-05T02:00:00.000+01:00\nfinished: 2027-01-05T02:10:00.500+01:00\n\
              last-success: 2027-01-04T02:00:00.000+01:00\n\nhost\n\nstate: succeeded\xff",
        );
        let run = LastRun::decode(&stored).unwrap();
        assert_eq!((run.state, run.token, &run.value[..4]), (RunState::Failed, 7, &b"host"[..]));
        assert_eq!(run.encode(), stored);
        assert_eq!(LastRun::decode(&"state: failed\n\n".into()), None);
    }
}
