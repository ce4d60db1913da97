//! Stops a command between two of its writes when a signal arrives, so that it knows exactly what it has written.

use std::{pin::pin, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{Failure, exit_code, signals::Signals};

/// How long a write may still take after a signal. A call with the default timeout ends by itself within this time.
const LAST_WRITE_TIME_MAX: Duration = Duration::from_secs(6);

/// Tells a command whether a signal has arrived.
#[derive(Default)]
pub struct Interrupt(CancellationToken);

impl Interrupt {
    /// Runs `work`, which calls [`Interrupt::check`] between its writes. If it does not end soon after a signal, or if a
    /// second signal arrives, it is dropped.
    pub async fn run<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let signals = Signals::all();
        let mut signals =
            signals.map_err(|error| Failure::other(format!("cannot handle signals: {error}")))?;

        let mut work = pin!(work);
        tokio::select! {
            outcome = &mut work => return outcome,
            _ = signals.next() => self.0.cancel(),
        }

        tokio::select! {
            outcome = work => outcome,
            _ = signals.next() => Err(interrupted()),
            () = sleep(LAST_WRITE_TIME_MAX) => Err(interrupted()),
        }
    }

    /// Fails if a signal has arrived.
    pub fn check(&self) -> Result<(), Failure> {
        if self.0.is_cancelled() { Err(interrupted()) } else { Ok(()) }
    }

    /// Sleeps, but fails as soon as a signal arrives.
    pub async fn sleep(&self, time: Duration) -> Result<(), Failure> {
        self.0.run_until_cancelled(sleep(time)).await.ok_or_else(interrupted)
    }
}

fn interrupted() -> Failure {
    Failure::new(exit_code::INTERRUPTED, "interrupted")
}
