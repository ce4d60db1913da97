//! Why one attempt of a call failed.
//!
//! The caller's [`Error`] does not say whether a member or the client itself produced it: both report
//! `Overloaded` and `Deadline`. Routing and retries depend on that difference, so attempts carry it.

use quorate_common::pb::convert;
use quorate_types::{Error, phrases};
use tonic::{Code, Status};

use super::retry::{self, Kind, Retry};

/// A failed attempt, with the error that the caller would see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AttemptError {
    /// The circuit breaker did not let the call through, so nothing was sent.
    HeldBack(Error),
    /// The call was sent, and the client timed out without a response. A timeout that the member itself reports is a
    /// response, and counts as `Other`.
    Silence(Error),
    /// The member answered with an error, or could not be reached.
    Other(Error),
}

impl AttemptError {
    /// Converts the status of a failed attempt.
    pub fn from_status(status: &Status, endpoint: &str, kind: Kind) -> AttemptError {
        if status.code() == Code::Unimplemented {
            return AttemptError::Other(Error::Protocol(format!(
                "{endpoint} does not serve Quorate's client API: is it a peer port, or another program?"
            )));
        }
        match convert::from_status(status, endpoint, kind.request()) {
            // A member attaches details to every error, so a timeout without details did not come from the member.
            late @ Error::Deadline { .. } if status.details().is_empty() => AttemptError::Silence(late),
            error => AttemptError::Other(error),
        }
    }

    pub fn error(&self) -> &Error {
        let (AttemptError::HeldBack(error) | AttemptError::Silence(error) | AttemptError::Other(error)) =
            self;
        error
    }

    /// Decides what a call of this kind does next.
    pub fn retry(&self, kind: Kind) -> Retry {
        match self {
            // A breaker guards one member, so its `retry_after` does not apply to the others.
            AttemptError::HeldBack(_) => Retry::OtherMember,
            AttemptError::Silence(error) | AttemptError::Other(error) => retry::decide(kind, error),
        }
    }

    /// Returns this failure, unless `earlier` is more informative.
    pub fn or_more_informative(self, earlier: Option<AttemptError>) -> AttemptError {
        earlier.filter(|earlier| earlier.rank() > self.rank()).unwrap_or(self)
    }

    /// Ranks failures by how informative they are. One saying that a write may have been applied ranks
    /// highest, followed by those about the cluster, a single member, an unresponsive member, and an
    /// unreachable member.
    fn rank(&self) -> u8 {
        match self {
            _ if self.error().maybe_committed() => 5,
            AttemptError::Other(Error::Connection { .. }) => 0,
            AttemptError::HeldBack(_) | AttemptError::Silence(_) => 1,
            // The last retry of a read can have so little time that its error says nothing about the member.
            AttemptError::Other(error) if phrases::is_late_arrival(error) => 1,
            AttemptError::Other(
                Error::NotReady(_) | Error::ShuttingDown | Error::Stopped(_) | Error::WrongRoute { .. },
            ) => 2,
            AttemptError::Other(Error::Deadline { .. }) => 3,
            AttemptError::Other(_) => 4,
        }
    }
}

impl From<Error> for AttemptError {
    fn from(error: Error) -> AttemptError {
        AttemptError::Other(error)
    }
}

impl From<AttemptError> for Error {
    fn from(failure: AttemptError) -> Error {
        let (AttemptError::HeldBack(error) | AttemptError::Silence(error) | AttemptError::Other(error)) =
            failure;
        without_members_end(error)
    }
}

/// Converts a member's error for the client's caller. `ShuttingDown` and `Stopped` are final, but a client's next call can
/// reach another member, or the same one after its restart.
pub(crate) fn without_members_end(error: Error) -> Error {
    match error {
        Error::ShuttingDown => Error::NotReady("it is shutting down".to_owned()),
        Error::Stopped(why) => Error::NotReady(format!("it has stopped: {why}")),
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const RETRY_AFTER: Duration = Duration::from_secs(4);

    fn overloaded() -> Error {
        let what = "the number of unanswered calls to a:1".into();
        Error::Overloaded { what, limit: 8, retry_after: RETRY_AFTER }
    }

    fn deadline(maybe_committed: bool) -> Error {
        Error::Deadline { waiting_for: "an answer from a:1".into(), maybe_committed }
    }

    #[test]
    fn a_refusal_by_the_breaker_concerns_one_member_and_the_same_text_from_a_member_does_not() {
        assert_eq!(AttemptError::HeldBack(overloaded()).retry(Kind::Write), Retry::OtherMember);
        assert_eq!(AttemptError::Other(overloaded()).retry(Kind::Write), Retry::After(RETRY_AFTER));
    }

    #[test]
    fn a_timeout_that_a_member_reports_is_not_silence() {
        let failure = |status| AttemptError::from_status(&status, "a:1", Kind::Read);
        assert_eq!(failure(convert::to_status(&deadline(false), "id")), AttemptError::Other(deadline(false)));
        assert!(matches!(failure(Status::deadline_exceeded("late")), AttemptError::Silence(_)));
    }

    #[test]
    fn the_caller_gets_the_most_informative_error() {
        let lost = Error::Connection { endpoint: "a:1".into(), why: "gone".into(), maybe_committed: false };
        let wrong_route =
            Error::WrongRoute { asked: "leader".into(), member: 2, role: "follower".into(), leader: None };
        let too_late = AttemptError::Other(phrases::late_arrival());
        let ascending = [
            vec![AttemptError::Other(lost)],
            vec![AttemptError::HeldBack(overloaded()), AttemptError::Silence(deadline(false)), too_late],
            vec![AttemptError::Other(Error::ShuttingDown), AttemptError::Other(wrong_route)],
            vec![AttemptError::Other(deadline(false))],
            vec![AttemptError::Other(Error::NoQuorum), AttemptError::Other(overloaded())],
            vec![AttemptError::Silence(deadline(true)), AttemptError::Other(deadline(true))],
        ];
        let ranked =
            || ascending.iter().enumerate().flat_map(|(rank, all)| all.iter().map(move |f| (rank, f)));
        for (earlier_rank, earlier) in ranked() {
            for (last_rank, last) in ranked() {
                let expected = if earlier_rank > last_rank { earlier } else { last };
                assert_eq!(&last.clone().or_more_informative(Some(earlier.clone())), expected);
            }
        }
    }
}
