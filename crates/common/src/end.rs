//! The end of a member, which is final: it has failed, was removed or has shut down. The member's calls and its program's
//! locks both watch this one record.

use futures::FutureExt;
use quorate_types::{Error, ErrorClass};
use tokio::sync::SetOnce;
use tokio_util::{future::FutureExt as _, sync::CancellationToken};

/// Tells calls that their member serves no more, and why.
///
/// A shutdown takes two steps, so that running writes can finish. It first [closes](End::close) the member, and
/// [reaches](End::reach) the end later. A failure takes both steps at once.
#[derive(Debug, Default)]
pub struct End {
    cause: SetOnce<Error>,
    reached: CancellationToken,
}

impl End {
    /// Refuses new calls, and further attempts of running ones. The first cause counts.
    pub fn close(&self, cause: Error) {
        let _ = self.cause.set(cause);
    }

    /// Also ends all waits.
    pub fn reach(&self, cause: Error) {
        self.close(cause);
        self.reached.cancel();
    }

    /// Fails with the cause once the member is closed.
    pub fn check(&self) -> Result<(), Error> {
        self.cause.get().cloned().map_or(Ok(()), Err)
    }

    /// Resolves with the cause once the member is closed.
    pub async fn closed(&self) -> Error {
        self.cause.wait().await.clone()
    }

    /// Awaits `future`, or fails with the cause when the end is reached.
    pub fn unless_reached<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Error>> {
        let cause = || self.cause.get().cloned().expect("the cause is set first");
        future.with_cancellation_token(&self.reached).map(move |output| output.ok_or_else(cause))
    }

    /// Makes the error of a call name the cause, if the member has closed meanwhile. The member's parts know only that
    /// something is gone. A definite answer stays, and so does an unknown outcome.
    pub fn explain(&self, error: Error) -> Error {
        let Err(cause) = self.check() else { return error };
        match error {
            // The message names the cause only once.
            Error::UnknownOutcome(why) if why.ends_with(&cause.to_string()) => Error::UnknownOutcome(why),
            Error::UnknownOutcome(why) => Error::UnknownOutcome(format!("{why}; {cause}")),
            error if error.maybe_committed() => Error::UnknownOutcome(cause.to_string()),
            error if error.is_outage(true) => cause,
            error => error,
        }
    }
}

#[test]
fn the_cause_replaces_neither_an_answer_nor_an_unknown_outcome() {
    let end = End::default();
    assert_eq!(end.explain(Error::NoLeader), Error::NoLeader);

    let cause = Error::Stopped("its disk failed".into());
    end.reach(cause.clone());
    end.reach(Error::ShuttingDown);
    assert_eq!(end.explain(Error::NoLeader), cause);
    assert_eq!(end.explain(Error::ShuttingDown), cause);
    assert_eq!(end.explain(Error::LeaseNotFound(7)), Error::LeaseNotFound(7));

    let late = Error::Deadline { waiting_for: "the write".into(), maybe_committed: true };
    for error in [late, Error::UnknownOutcome("Raft has stopped".into())] {
        let explained = end.explain(error);
        assert!(explained.maybe_committed() && explained.to_string().ends_with("its disk failed"));
    }
}
