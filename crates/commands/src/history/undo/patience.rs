//! Waits out temporary errors once the plan is made. The history may be gone by then, so an undo that gave up could not
//! be repeated.

use std::{cell::Cell, fmt::Display, time::Duration};

use quorate_types::{Error, ErrorClass, Limit};
use tokio::time::Instant;

use crate::{Failure, interrupt::Interrupt, note, progress::Progress};

/// The pause before a call is repeated. The client has already retried it until its timeout, unless it was rejected.
const PAUSE: Duration = Duration::from_millis(250);

/// How often the same reason for waiting is printed.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Patience<'a> {
    pub interrupt: &'a Interrupt,
    progress: &'a Progress,
    /// A dry run has nothing to lose, so it does not wait.
    is_dry_run: bool,
    /// The reason that was printed last, and when.
    printed: Cell<Option<(&'static str, Instant)>>,
}

impl<'a> Patience<'a> {
    pub fn new(interrupt: &'a Interrupt, progress: &'a Progress, is_dry_run: bool) -> Self {
        Patience { interrupt, progress, is_dry_run, printed: Cell::new(None) }
    }

    /// Repeats a call, which must be safe to repeat, until it gets a result or an error that waiting cannot fix.
    pub async fn retry<T, F>(&self, mut call: impl FnMut() -> F) -> Result<Result<T, Error>, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        loop {
            match call().await {
                Err(error) if is_temporary(&error) => self.wait_out(error).await?,
                outcome => return Ok(outcome),
            }
        }
    }

    /// Pauses before a failed call is repeated. Fails if the error is permanent, or if a signal arrives.
    pub async fn wait_out(&self, error: Error) -> Result<(), Failure> {
        if self.is_dry_run || !is_temporary(&error) {
            return Err(error.into());
        }
        self.interrupt.check()?;

        let is_known =
            |(reason, at): (&str, Instant)| reason == error.reason() && at.elapsed() < REMINDER_INTERVAL;
        if !self.printed.get().is_some_and(is_known) {
            self.printed.set(Some((error.reason(), Instant::now())));
            self.note(format_args!(
                "waiting for {}: {error}. This process holds the old values, so a compaction does no harm while it runs. \
                 Ctrl-C gives up",
                awaited(&error)
            ));
        }
        self.interrupt.sleep(PAUSE).await
    }

    /// Prints a note in place of the progress line.
    pub fn note(&self, message: impl Display) {
        self.progress.clear();
        note(message);
    }
}

/// Whether the same call may succeed later.
pub(super) fn is_temporary(error: &Error) -> bool {
    error.can_heal(true) && !matches!(error, Error::Compacted { .. } | Error::LeaseNotFound(_))
}

fn awaited(error: &Error) -> &'static str {
    match error {
        _ if error.limit() == Some(Limit::IndexBytes) => "room in the index",
        Error::NoSpace { .. } => "disk space",
        _ => "the cluster",
    }
}
