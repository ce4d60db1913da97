//! How a hold has ended: one record of the facts, and one function that judges them.

#[cfg(test)]
mod tests;

use quorate_client::recipes::Loss;
use quorate_types::Error;
use tokio::time::Instant;

use crate::exit_code::{FAILED, INTERRUPTED, NEGATIVE};

/// What the holder knows about the end of its hold.
#[derive(Clone, Debug, Default)]
pub(super) struct HoldEnd {
    /// Why the holder has ended the hold early.
    pub interruption: Option<Interruption>,
    /// The signal that has arrived before the command could start.
    pub signal_before_start: Option<&'static str>,
    /// `None` if no command has run.
    pub job: Option<JobEnd>,
    /// Whether the command ran with `--once-per`.
    pub is_periodic: bool,
    /// Whether such a command has succeeded, but the write that records its success has not.
    pub is_unrecorded: bool,
    /// Why the lock was lost, as it was when the lock began to run out. Renewals may have succeeded again since.
    pub loss: Option<Loss>,
    pub release: Release,
}

/// A reason to end a command and its leftovers early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    LockExpiring,
    Unhealthy,
    Signal,
}

/// How a command and all its processes have ended.
#[derive(Clone, Debug, Default)]
pub(super) struct JobEnd {
    /// The command's exit code, as a shell reports it.
    pub code: u8,
    /// Whether the holder had received a signal by then. systemd signals all processes at once, so the command may have
    /// exited before the holder could react.
    pub holder_was_signalled: bool,
    /// Whether Ctrl-C ended the command while it had the terminal, so that no other process has received that signal.
    pub took_ctrl_c: bool,
    /// Whether a process that the command left running had to be ended after `--grace`.
    pub leftover_was_ended: bool,
    /// Whether the watchdog has signalled it, after which its exit code says nothing about its work.
    pub watchdog_has_signalled: bool,
    pub watchdog_notice: Option<Notice>,
    /// The lock's deadline, if the holder has seen the last process exit before it.
    pub safe_until: Option<Instant>,
}

/// What the watchdog has seen before the lock's deadline, while the holder was silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    /// The lock's key has vanished.
    LockBroken,
    /// All processes that it has found have exited. It can miss an orphan.
    EndedInTime,
}

/// The answer to the release of the lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Release {
    /// There is no answer, or none yet.
    #[default]
    Unknown,
    Confirmed,
    /// The lock was gone before it could have expired, so another client has broken it, at a time that is not known.
    Broken,
    /// The lock was gone, and may have expired.
    Gone,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The command has exited by itself with this code.
    Finished(u8),
    /// This signal has ended the wait for the command's start.
    NotStarted(&'static str),
    /// A signal has ended the hold, and this is the exit code.
    Interrupted(u8),
    /// A periodic command has exited with 0 after a signal, which is no success.
    Unfinished,
    /// A periodic command has exited with 0, but a process that it left running had to be ended. It is not run again,
    /// because every host would repeat a job that always leaves such a process behind.
    Incomplete,
    /// A periodic command has succeeded, but may run again.
    Unrecorded,
    Unhealthy,
    /// The lock was lost or was running out. The text says why, and whether an overlap is possible.
    LockLost(String),
}

impl Verdict {
    /// Whether `--once-per` counts the run for its period, so that no host repeats it.
    pub fn counts(&self) -> bool {
        matches!(self, Verdict::Finished(0) | Verdict::Incomplete)
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Verdict::Finished(code) | Verdict::Interrupted(code) => *code,
            Verdict::NotStarted(_) | Verdict::Unfinished | Verdict::Incomplete => NEGATIVE,
            Verdict::Unrecorded | Verdict::Unhealthy | Verdict::LockLost(_) => FAILED,
        }
    }
}

impl HoldEnd {
    /// The end of a hold in which `signal` has kept the command from starting.
    pub fn before_start(signal: &'static str) -> HoldEnd {
        HoldEnd { signal_before_start: Some(signal), ..HoldEnd::default() }
    }

    /// Records the answer to the release, which has just arrived.
    pub fn note_release(&mut self, answer: &Result<(), Error>) {
        let deadline = self.job.as_ref().and_then(|job| job.safe_until);
        self.release = match answer {
            Ok(()) => Release::Confirmed,
            Err(Error::LockLost { .. }) if deadline.is_some_and(|at| Instant::now() < at) => Release::Broken,
            Err(Error::LockLost { .. }) => Release::Gone,
            Err(_) => Release::Unknown,
        };
    }

    /// Judges the hold. Once a command has started, the most severe fact decides: the loss of the lock, then the service's
    /// health, and then a signal.
    pub fn judge(&self) -> Verdict {
        if let Some(signal) = self.signal_before_start {
            return Verdict::NotStarted(signal);
        }
        let job = self.job.clone().unwrap_or_default();

        let is_lost = matches!(self.release, Release::Broken | Release::Gone)
            || self.interruption == Some(Interruption::LockExpiring)
            || job.watchdog_has_signalled;
        if is_lost {
            return Verdict::LockLost(format!("{}; {}", self.cause_of_loss(), self.risk_of_overlap()));
        }
        if self.interruption == Some(Interruption::Unhealthy) {
            return Verdict::Unhealthy;
        }
        if self.is_unrecorded {
            return Verdict::Unrecorded;
        }
        if job.took_ctrl_c {
            return Verdict::Interrupted(INTERRUPTED);
        }

        let was_signalled = self.interruption == Some(Interruption::Signal) || job.holder_was_signalled;
        match job.code {
            0 if self.is_periodic && job.leftover_was_ended && !was_signalled => Verdict::Incomplete,
            code if !was_signalled => Verdict::Finished(code),
            0 if self.is_periodic => Verdict::Unfinished,
            code => Verdict::Interrupted(code),
        }
    }

    fn was_broken(&self) -> bool {
        self.release == Release::Broken
            || self.job.as_ref().is_some_and(|job| job.watchdog_notice == Some(Notice::LockBroken))
    }

    fn cause_of_loss(&self) -> String {
        match &self.loss {
            _ if self.was_broken() => {
                "its key was deleted or overwritten, or its lease was revoked".to_owned()
            }
            Some(loss) => loss.to_string(),
            None => "it expired before it could be released".to_owned(),
        }
    }

    /// Says only what was seen. Without an answer to the release, nothing is known about a deletion of the key.
    fn risk_of_overlap(&self) -> &'static str {
        let Some(job) = &self.job else { return "another client may hold it now" };
        let was_seen_gone =
            self.was_broken() || matches!(self.loss, Some(Loss::KeyDeleted | Loss::LeaseEnded));

        if !was_seen_gone && job.safe_until.is_some() {
            "the command had ended before the lock could expire"
        } else if !was_seen_gone && job.watchdog_notice == Some(Notice::EndedInTime) {
            "the processes that the watchdog found had exited in time, but it can miss a daemon"
        } else {
            "another client may have held it at the same time"
        }
    }
}
