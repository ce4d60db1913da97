//! Decides where a refused watch goes next, and when it gives up.
//!
//! A refusal starts a round, in which the watch tries each other endpoint once. Without a refusal there is no round, so
//! an outage never ends a watch.

use std::{collections::BTreeSet, time::Duration};

use quorate_types::Error;
use tokio::time::Instant;

/// A failed attempt to start or keep a watch.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The endpoint that has failed. `None` if none of the remaining ones could be used.
    pub address: Option<String>,
    pub error: Error,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    /// No member has refused the watch in this round, so the failure is an ordinary one.
    Retry,
    NextMember,
    NextRound,
    GiveUp(Error),
}

#[derive(Default)]
pub struct Search {
    /// The endpoints that have refused or failed in this round.
    pub tried: BTreeSet<String>,
    /// The latest refusal in this round.
    pub refusal: Option<Error>,
    /// The time of the first refusal in any round.
    refused_since: Option<Instant>,
}

impl Search {
    /// Records a failure. Further rounds follow until the watch has been refused for `patience`.
    pub fn step(
        &mut self,
        failure: &Failure,
        endpoints: &[String],
        patience: Duration,
        now: Instant,
    ) -> Step {
        // The kind of the limit does not matter: a member without memory for another stream reports it as load.
        if failure.address.is_some() && matches!(failure.error, Error::Overloaded { .. }) {
            self.refusal = Some(failure.error.clone());
            self.refused_since.get_or_insert(now);
        }
        let Some(refusal) = self.refusal.clone() else { return Step::Retry };

        let is_new = failure.address.clone().is_some_and(|address| self.tried.insert(address));
        if is_new && endpoints.iter().any(|address| !self.tried.contains(address)) {
            return Step::NextMember;
        }

        self.tried.clear();
        self.refusal = None;
        if self.refused_since.is_some_and(|since| now - since >= patience) {
            Step::GiveUp(refusal)
        } else {
            Step::NextRound
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(5);

    fn full() -> Error {
        Error::Overloaded { what: "limits.watches_max".into(), limit: 1, retry_after: Duration::ZERO }
    }

    /// Returns a function that reports a failure to one search, some seconds after its start.
    fn search() -> impl FnMut(u64, Option<&str>, Error) -> Step {
        let began = Instant::now();
        let endpoints = ["a", "b", "c"].map(String::from);
        let mut search = Search::default();

        move |seconds, address, error| {
            let failure = Failure { address: address.map(String::from), error };
            search.step(&failure, &endpoints, PATIENCE, began + Duration::from_secs(seconds))
        }
    }

    #[test]
    fn a_watch_gives_up_once_the_members_that_respond_have_refused_it_for_a_while() {
        let mut step = search();
        assert_eq!(step(0, Some("a"), full()), Step::NextMember);
        assert_eq!(step(0, Some("b"), Error::ShuttingDown), Step::NextMember);
        assert_eq!(step(0, Some("c"), full()), Step::NextRound);

        assert_eq!(step(5, Some("c"), full()), Step::NextMember);
        assert_eq!(step(5, None, Error::NoLeader), Step::GiveUp(full()));
    }

    #[test]
    fn an_outage_after_a_refusal_does_not_end_a_watch() {
        let mut step = search();
        assert_eq!(step(0, Some("a"), full()), Step::NextMember);
        assert_eq!(step(1, None, Error::NoLeader), Step::NextRound);
        assert_eq!(step(60, None, Error::NoLeader), Step::Retry);
    }
}
