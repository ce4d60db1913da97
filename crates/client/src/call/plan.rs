//! The plan of a call: where it may go, until when, and how it may be retried.

use std::{collections::BTreeSet, time::Duration};

use quorate_common::pb::metadata::REQUEST_ID;
use quorate_types::Route;
use tokio::time::Instant;
use tonic::{Request, metadata::AsciiMetadataValue};

use super::{pace::Work, retry::Kind, routing::ClusterView};

/// The parameters shared by all attempts of a call.
pub(crate) struct Plan {
    pub kind: Kind,
    pub route: Route,
    pub deadline: Instant,
    pub work: Work,
    /// Whether the call may try a second member while it waits for the first. [`Kind::Write`] never does.
    pub may_hedge: bool,
    /// Whether the call bypasses the circuit breaker.
    pub(super) is_urgent: bool,
    /// Whether the call is a login, which needs no token and must not wait for a call that does.
    pub(super) is_login: bool,
    /// Whether the call leaves out advertised addresses while a configured endpoint responds.
    pub keeps_to_endpoints: bool,
    /// Whether the call ends if its member has the wrong role, because the client can reach no other member.
    pub(super) ends_at_wrong_role: bool,
    /// Whether the call is a read that the leader answers alone, and is worth a second connection for that.
    pub(super) seeks_leader: bool,
    /// Whether the call is a write that ends if its session is full, to begin again with another sequence number.
    pub can_renumber: bool,
    /// If set, the first attempt goes to this endpoint, whatever the route is.
    pub(super) first_endpoint: Option<String>,
    pub(super) request_id: AsciiMetadataValue,
}

impl Plan {
    /// The addresses that count as tried in every round, because the call keeps to its configured endpoints.
    pub(super) fn left_out(&self, view: &ClusterView) -> BTreeSet<String> {
        let left_out = view.listed().filter(|it| self.keeps_to_endpoints && it.is_advertised());
        left_out.map(|it| it.address.clone()).collect()
    }

    pub fn doing(self, work: Work) -> Plan {
        Plan { work, ..self }
    }

    /// Exempts a keep-alive from the circuit breaker. Otherwise the client's own load could make its
    /// leases expire.
    pub fn urgent(self) -> Plan {
        Plan { is_urgent: true, ..self }
    }

    /// Marks a login. It is urgent, because keep-alives wait for it. It is not hedged, because members count failed logins.
    pub(super) fn for_login(self, first_endpoint: Option<String>) -> Plan {
        Plan { is_login: true, may_hedge: false, first_endpoint, ..self.urgent() }
    }

    /// Whether the call needs the leader, and can afford to wait for a member that has one.
    pub(super) fn waits_for_leader(&self) -> bool {
        self.route == Route::Leader && !self.is_urgent
    }

    /// The time until the deadline.
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Adds the metadata: the call's request id, and this attempt's timeout.
    pub(super) fn request(&self, mut request: Request<()>, deadline: Instant) -> Request<()> {
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        request.metadata_mut().insert(REQUEST_ID, self.request_id.clone());
        request
    }
}
