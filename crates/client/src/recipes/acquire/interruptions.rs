//! Reports an interruption of a wait once when it begins, and once when it ends.

use quorate_types::{Error, ErrorClass, LockProgress};

/// Remembers what has interrupted a wait, so that the same cause is not reported at every retry.
#[derive(Debug, Default)]
pub struct Interruptions {
    cause: Option<&'static str>,
}

impl Interruptions {
    /// Records a report of [`acquire`](super::acquire). Returns whether it begins an interruption, or ends one.
    pub fn is_change(&mut self, progress: Result<&LockProgress, &Error>) -> bool {
        // The errors of an outage vary from call to call, so they count as one cause.
        let cause = progress.err().map(|error| if error.is_outage(true) { "outage" } else { error.reason() });
        let previous = std::mem::replace(&mut self.cause, cause);
        previous != cause
    }
}

/// Returns a `report` for [`acquire`](super::acquire) that logs each change.
pub fn log_interruptions() -> impl FnMut(Result<&LockProgress, &Error>) + Send {
    let mut interruptions = Interruptions::default();
    move |progress| match (progress, interruptions.is_change(progress)) {
        (Err(error), true) => tracing::warn!(%error, "cannot wait for a lock or an election: trying again"),
        (Ok(_), true) => tracing::info!("the cluster responds again"),
        (_, false) => {}
    }
}

#[test]
fn the_errors_of_an_outage_are_one_interruption_and_a_lost_lease_is_another() {
    let mut interruptions = Interruptions::default();
    assert!(interruptions.is_change(Err(&Error::NoQuorum)));
    assert!(!interruptions.is_change(Err(&Error::deadline("a session"))));
    assert!(interruptions.is_change(Err(&Error::LeaseNotFound(1))));
}
