//! What a retry loop remembers of its earlier attempts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_types::Error;

use super::{failure::AttemptError, retry};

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
    /// Unreachable endpoints, each with the cause of its first failure.
    connect_errors: BTreeMap<String, String>,
}

impl Attempts {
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
