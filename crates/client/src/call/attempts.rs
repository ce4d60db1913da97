//! What a retry loop remembers of its earlier attempts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_types::{Error, LimitKind};
use tokio::time::Instant;

use super::{
    failure::AttemptError,
    plan::Plan,
    retry::{self, Retry},
};

/// How long a call waits for room that may never return, such as that for a lease. The caller's own leases may fill it.
const ROOM_WAIT: Duration = Duration::from_secs(5);

/// The retry state of a call.
#[derive(Default)]
pub(crate) struct Attempts {
    /// Endpoints tried in this round. A round ends when every endpoint has been tried.
    pub(super) tried: BTreeSet<String>,
    /// Endpoints at which another retry loop of the call is waiting.
    pub(super) busy: BTreeSet<String>,
    /// The number of backoff pauses so far.
    pauses: u32,
    /// The number of tokens that members have refused.
    pub(super) refused_tokens: u32,
    /// The number of connections that turned out to be closed.
    pub(super) closed_connections: u32,
    /// Whether the call gives up at the end of this round. Set by [`retry::Retry::EachMemberOnce`].
    pub(super) last_round: bool,
    /// The most informative failure so far.
    pub(super) failure: Option<AttemptError>,
    /// When the call first found no room in the cluster, or at any member.
    full_since: Option<Instant>,
    /// Unreachable endpoints, each with the cause of its first failure.
    connect_errors: BTreeMap<String, String>,
}

impl Attempts {
    /// Returns the state of a call that never uses these endpoints.
    pub(crate) fn avoiding(endpoints: BTreeSet<String>) -> Attempts {
        Attempts { busy: endpoints, ..Attempts::default() }
    }

    /// Decides what the call does after `failure`, while this round has `others` endpoints left. This is where a call acts
    /// on the kind of a limit.
    pub(super) fn decide(&mut self, plan: &Plan, failure: &AttemptError, others: usize) -> Retry {
        let error = failure.error();
        let is_unknown = self.failure.as_ref().is_some_and(|earlier| earlier.error().maybe_committed());

        match error.limit_kind() {
            Some(LimitKind::Member) if others > 0 => Retry::OtherMember,
            // Only a retry with the same sequence number can settle an unknown outcome.
            _ if is_unknown => failure.retry(plan.kind),
            Some(LimitKind::Session) if plan.can_renumber && retry::is_session_full(error) => Retry::Never,
            Some(LimitKind::Member | LimitKind::Cluster) => {
                let waited = self.full_since.get_or_insert_with(Instant::now).elapsed();
                if waited < ROOM_WAIT { failure.retry(plan.kind) } else { Retry::Never }
            }
            _ => failure.retry(plan.kind),
        }
    }

    /// The most informative error of all attempts. If no endpoint could be reached, the error lists them all.
    pub(super) fn most_informative(&mut self, last: AttemptError) -> AttemptError {
        self.record_connect_error(last.error());
        match last.or_more_informative(self.failure.take()) {
            AttemptError::Other(error @ Error::Connection { maybe_committed: false, .. }) => {
                AttemptError::Other(retry::unreachable(&self.connect_errors).unwrap_or(error))
            }
            failure => failure,
        }
    }

    pub(super) fn record_connect_error(&mut self, error: &Error) {
        if let Error::Connection { endpoint, why, maybe_committed: false } = error {
            self.connect_errors.entry(endpoint.clone()).or_insert_with(|| why.clone());
        }
    }

    /// Records why `srv:NAME` has no targets. `None` means that it has some, whose own errors count instead.
    pub(super) fn record_lookup(&mut self, name: &str, why_empty: Option<&str>) {
        self.connect_errors.remove(name);
        self.connect_errors.extend(why_empty.map(|why| (name.to_owned(), why.to_owned())));
    }

    /// Whether the call has paused for longer than an election usually takes.
    pub(super) fn is_prolonged(&self) -> bool {
        self.pauses > 5
    }

    pub(super) fn next_pause(&mut self, jitter: f64) -> Duration {
        let pause = retry::pause(self.pauses, jitter);
        self.pauses += 1;
        pause
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::{CallOptions, Capacity, Route};

    use super::{retry::Kind, *};
    use crate::Client;

    const RETRY_AFTER: Duration = Duration::from_secs(1);
    const WAIT: Retry = Retry::After(RETRY_AFTER);

    fn write() -> Plan {
        let client = Client::connect(["a:1"]).expect("a client");
        let plan = client.plan(Kind::IdempotentWrite, Route::Leader, CallOptions::default());
        Plan { can_renumber: true, ..plan.expect("a plan") }
    }

    fn full(capacity: Capacity) -> AttemptError {
        Error::Overloaded { what: capacity.name().to_owned(), limit: 1, retry_after: RETRY_AFTER }.into()
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_acts_on_the_kind_of_a_limit() {
        for (capacity, others, at_first, later) in [
            (Capacity::InflightWrites, 2, WAIT, WAIT),
            (Capacity::Connections, 2, Retry::OtherMember, Retry::OtherMember),
            (Capacity::Connections, 0, WAIT, Retry::Never),
            (Capacity::Leases, 2, WAIT, Retry::Never),
            (Capacity::ResponseMemory, 2, Retry::Never, Retry::Never),
        ] {
            let mut attempts = Attempts::default();
            assert_eq!(attempts.decide(&write(), &full(capacity), others), at_first, "{capacity:?}");
            tokio::time::advance(ROOM_WAIT).await;
            assert_eq!(attempts.decide(&write(), &full(capacity), others), later, "{capacity:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_limit_ends_a_write_whose_outcome_is_unknown() {
        for &capacity in Capacity::ALL {
            let unknown = Error::UnknownOutcome("the leader changed".into());
            let mut attempts = Attempts { failure: Some(unknown.into()), ..Attempts::default() };
            assert_eq!(attempts.decide(&write(), &full(capacity), 0), WAIT, "{capacity:?}");
            tokio::time::advance(ROOM_WAIT).await;
            assert_eq!(attempts.decide(&write(), &full(capacity), 0), WAIT, "{capacity:?}");
        }
    }
}
