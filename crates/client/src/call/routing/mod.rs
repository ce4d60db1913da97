//! What the client knows about the cluster, and how it selects the endpoint for a request.
//!
//! The client starts with the configured endpoints. Answers show which member is at each of them
//! and which member is the leader. To select an endpoint, [`ClusterView::pick`] ranks those that the call
//! has not tried yet.
//!
//! If a member has no working configured endpoint, its advertised address is added and tried after the
//! configured ones. Proxies and port mappings in the configuration therefore stay in effect, and a client
//! continues to work when all members that it was configured with have been replaced.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_types::{Consistency, Error, Level, NodeId, Route, error::LeaderHint};
use tokio::time::Instant;

use super::{
    breaker::Breaker,
    failure::AttemptError,
    retry::{self, Kind, Retry},
};

/// How long an endpoint is ranked last after a failure.
const DOWN_FOR: Duration = Duration::from_secs(1);

/// The same for an address of another cluster, and for an advertised address that has never answered.
const USELESS_FOR: Duration = Duration::from_secs(30);

/// A member that fails a call after this time or later is avoided. An error that comes at once costs a call little.
pub(super) const WAIT_IN_VAIN: Duration = Duration::from_millis(200);

/// How long calls avoid a member at most, after it has made several calls wait in vain.
const AVOIDED_FOR_MAX: Duration = Duration::from_secs(32);

/// The maximum number of advertised addresses to store. Raft groups have 3 to 7 members.
const ADVERTISED_MAX: usize = 64;

/// Returns the effective route of a read: the requested route, or the leader for levels that only the leader
/// serves.
pub(crate) fn route_of_read(consistency: Consistency) -> Route {
    match (consistency.route, consistency.level) {
        (Route::Any | Route::Nearest, Level::LeaderLocal | Level::Lease | Level::LeaseOrIndex) => {
            Route::Leader
        }
        (route, _) => route,
    }
}

/// Orders endpoints, best first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    down: bool,
    /// How well the member's role suits the route.
    tier: u8,
    /// Used only for [`Route::Nearest`].
    round_trip: Duration,
    advertised: bool,
    /// Whether the last call failed.
    failed: bool,
    /// How many turns away the endpoint is in round-robin order.
    distance: usize,
}

#[derive(Debug)]
struct Endpoint {
    address: String,
    /// True if the address was advertised by a member, false if it was configured.
    advertised: bool,
    /// The member that last answered at this address.
    member: Option<NodeId>,
    /// Whether a member of this cluster has ever answered here.
    has_answered: bool,
    /// Whether another cluster answered here last.
    is_stranger: bool,
    /// Whether the member that answers here advertises this address, and no other member does.
    is_direct: bool,
    /// The endpoint is ranked last until this time. Set by a failure and cleared by the next answer.
    down_until: Option<Instant>,
    /// Until when calls avoid the endpoint, and for how long that is. An answer does not end this: a member that is
    /// cut off from the others still answers the calls that need no leader.
    avoided: Option<(Instant, Duration)>,
    /// The round-trip time, or `None` if it has not been measured since the last failure.
    round_trip: Option<Duration>,
    breaker: Arc<Breaker>,
}

impl Endpoint {
    fn new(address: String) -> Endpoint {
        Endpoint {
            address,
            advertised: false,
            member: None,
            has_answered: false,
            is_stranger: false,
            is_direct: false,
            down_until: None,
            avoided: None,
            round_trip: None,
            breaker: Arc::default(),
        }
    }
}

/// What the client knows about the cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    endpoints: Vec<Endpoint>,
    /// The index of the next endpoint in round-robin order.
    next: usize,
    /// The newest revision in any answer.
    revision: u64,
    /// The id of the cluster that answered first.
    cluster: Option<u64>,
    leader: Option<NodeId>,
    /// Whether `leader` comes from an error. Errors carry no term, so that leader's term may be newer than
    /// `term`.
    hinted: bool,
    /// The newest term seen.
    term: u64,
    /// The end of the longest backoff that an overloaded member has asked for.
    backoff_until: Option<Instant>,
}

impl ClusterView {
    /// Starts with the configured addresses. Round-robin begins at index `start`, which is random,
    /// so that clients are spread across the members.
    pub fn new(addresses: Vec<String>, start: usize) -> ClusterView {
        let endpoints = addresses.into_iter().map(Endpoint::new).collect();
        ClusterView { endpoints, next: start, ..ClusterView::default() }
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn learn_revision(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    /// The configured addresses.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.endpoints
            .iter()
            .filter(|endpoint| !endpoint.advertised)
            .map(|endpoint| endpoint.address.as_str())
    }

    /// The configured and the advertised addresses.
    pub fn all_addresses(&self) -> Vec<String> {
        self.endpoints.iter().map(|endpoint| endpoint.address.clone()).collect()
    }

    /// Whether an endpoint that once worked has failed its most recent call.
    pub fn has_failure(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.has_answered && endpoint.down_until.is_some())
    }

    /// The cluster that this client belongs to, once a member has answered.
    pub fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    pub fn is_configured(&self, address: &str) -> bool {
        self.is(address, |endpoint| !endpoint.advertised)
    }

    pub fn is_advertised(&self, address: &str) -> bool {
        self.is(address, |endpoint| endpoint.advertised)
    }

    /// Whether a new connection to `address` may lead to another member.
    pub fn may_be_balancer(&self, address: &str) -> bool {
        self.is(address, |endpoint| !endpoint.is_direct)
    }

    /// Whether the last call to `address` succeeded, and none has recently waited in vain.
    pub fn is_healthy(&self, address: &str, now: Instant) -> bool {
        self.is(address, |it| it.down_until.is_none() && it.avoided.is_none_or(|(until, _)| now >= until))
    }

    /// Whether the endpoint at `index` is configured, or has answered.
    pub fn is_proven(&self, index: usize) -> bool {
        !self.endpoints[index].advertised || self.endpoints[index].has_answered
    }

    pub fn has_reached_leader(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.has_answered && endpoint.member == self.leader)
    }

    /// Whether all configured endpoints lead to other clusters.
    pub fn has_only_strangers(&self) -> bool {
        self.endpoints.iter().all(|endpoint| endpoint.advertised || endpoint.is_stranger)
    }

    fn is(&self, address: &str, test: impl Fn(&Endpoint) -> bool) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.address == address && test(endpoint))
    }

    /// Whether the leader has an address whose most recent call did not fail.
    pub fn is_leader_up(&self) -> bool {
        self.leader.is_some()
            && self.endpoints.iter().any(|it| it.member == self.leader && it.down_until.is_none())
    }

    /// Whether the leader or its address is unknown.
    pub fn lacks_leader(&self) -> bool {
        !self.leader.is_some_and(|leader| self.knows(leader))
    }

    /// Whether the address of `member` is known.
    pub fn knows(&self, member: NodeId) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.member == Some(member))
    }

    /// The ids of all known members.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.endpoints.iter().filter_map(|endpoint| endpoint.member).collect()
    }

    /// Selects the best address for `route` that is not in `tried`:
    /// - for any member, each one in turn;
    /// - for the nearest member, the one with the shortest round trip;
    /// - for the leader, any member if the leader is unknown: it forwards the request or names the
    ///   leader;
    /// - for a follower, the leader last;
    /// - for a specific member, only that member.
    pub fn pick(&mut self, route: Route, tried: &BTreeSet<String>, now: Instant) -> Option<String> {
        let (_, index) = self.untried(route, tried, now).min()?;
        self.next = (index + 1) % self.endpoints.len();
        Some(self.endpoints[index].address.clone())
    }

    /// Returns the addresses that suit `route`, best first.
    pub fn ranked(&self, route: Route, now: Instant) -> Vec<String> {
        let ranks: BTreeSet<_> = self.untried(route, &BTreeSet::new(), now).collect();
        ranks.into_iter().map(|(_, index)| self.endpoints[index].address.clone()).collect()
    }

    /// Returns the rank and index of each endpoint that suits `route` and is not in `tried`.
    pub fn untried(
        &self,
        route: Route,
        tried: &BTreeSet<String>,
        now: Instant,
    ) -> impl Iterator<Item = (Rank, usize)> {
        let untried = move |index: &usize| !tried.contains(&self.endpoints[*index].address);
        let ranked = move |index| Some((self.rank(route, index, now)?, index));
        (0..self.endpoints.len()).filter(untried).filter_map(ranked)
    }

    /// Ranks an endpoint. The lowest rank is tried first, and `None` means never. When routing to the leader,
    /// an endpoint whose last call failed ranks after otherwise equal endpoints, even once [`DOWN_FOR`] has
    /// passed. Any member can forward the request, so there is no need to risk the failed endpoint.
    fn rank(&self, route: Route, index: usize, now: Instant) -> Option<Rank> {
        let endpoint = &self.endpoints[index];
        let is_leader = endpoint.member.is_some() && endpoint.member == self.leader;
        let tier = match (route, endpoint.member) {
            (Route::Any | Route::Nearest, _) => 0,
            (Route::Leader, _) => u8::from(!is_leader),
            (Route::Follower, None) => 1,
            (Route::Follower, Some(_)) => 2 * u8::from(is_leader),
            (Route::Member(id), Some(member)) if id == member => 0,
            (Route::Member(id), None) if !self.knows(id) => 1,
            (Route::Member(_), _) => return None,
        };
        let is_avoided = endpoint.avoided.is_some_and(|(until, _)| now < until);
        let is_down = endpoint.down_until.is_some_and(|until| now < until);
        // All followers make calls wait during an election. A leader that is down must still rank after them.
        let down = is_down || is_avoided && route != Route::Leader;
        let count = self.endpoints.len();
        let distance = (index + count - self.next % count) % count;
        let failed = route == Route::Leader && (is_avoided || endpoint.down_until.is_some());
        let round_trip = endpoint.round_trip.filter(|_| route == Route::Nearest).unwrap_or(Duration::MAX);
        Some(Rank { down, tier, round_trip, advertised: endpoint.advertised, failed, distance })
    }

    /// Returns the circuit breaker of `address`. An unknown address gets a new breaker on every call.
    pub fn breaker(&mut self, address: &str) -> Arc<Breaker> {
        self.endpoint(address).map(|endpoint| endpoint.breaker.clone()).unwrap_or_default()
    }

    /// Records the round-trip time to `address`. `None` if it did not answer.
    pub fn learn_round_trip(&mut self, address: &str, round_trip: Option<Duration>) {
        if let Some(endpoint) = self.endpoint(address) {
            endpoint.round_trip = round_trip;
        }
    }

    /// Records that `member` itself answered at `address`.
    pub fn learn_member(&mut self, address: &str, member: NodeId) {
        let Some(endpoint) = self.endpoint(address) else { return };
        endpoint.member = Some(member);
        (endpoint.down_until, endpoint.has_answered, endpoint.is_stranger) = (None, true, false);
        if !endpoint.advertised {
            self.endpoints.retain(|endpoint| !endpoint.advertised || endpoint.member != Some(member));
        }
    }

    /// Records whether `address` belongs to one member alone.
    pub fn learn_direct(&mut self, address: &str, is_direct: bool) {
        if let Some(endpoint) = self.endpoint(address) {
            endpoint.is_direct = is_direct;
        }
    }

    /// Records that no member of this cluster answers at `address`.
    pub fn learn_unreachable(&mut self, address: &str, error: &Error, now: Instant) {
        let Some(endpoint) = self.endpoint(address) else { return };
        let is_stranger = matches!(error, Error::WrongCluster(_));
        if is_stranger && !endpoint.is_stranger && !endpoint.advertised {
            tracing::warn!(%error, "an endpoint leads to another cluster, and is not used");
        }
        let is_useless = is_stranger || endpoint.advertised && !endpoint.has_answered;
        endpoint.down_until = Some(now + if is_useless { USELESS_FOR } else { DOWN_FOR });
        (endpoint.is_stranger, endpoint.round_trip) = (is_stranger, None);
    }

    /// Whether `term` is at least as new as every term seen so far.
    pub fn is_current(&self, term: u64) -> bool {
        term >= self.term
    }

    /// Forgets the advertised addresses of former members.
    pub fn keep_members(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.endpoints.retain(|endpoint| !endpoint.advertised || endpoint.member.is_some_and(&is_member));
    }

    /// Records the cluster id in an answer from `address`. 0 means that the answer had none. The first id
    /// determines which cluster this client belongs to.
    ///
    /// # Errors
    /// `WrongCluster` for any other id.
    pub fn learn_cluster(&mut self, address: &str, cluster: u64) -> Result<(), Error> {
        if cluster == 0 {
            return Ok(());
        }
        let known = *self.cluster.get_or_insert(cluster);
        if cluster == known {
            return Ok(());
        }
        let why = format!("{address} belongs to cluster {cluster}, but this client uses cluster {known}");
        Err(Error::WrongCluster(why))
    }

    /// Records that `address` is reachable, without recording which member answered.
    pub fn learn_up(&mut self, address: &str) {
        if let Some(endpoint) = self.endpoint(address) {
            endpoint.down_until = None;
        }
    }

    /// Records the leader reported by an answer in `term`. `None` means that the member knew of no leader.
    pub fn learn_leader(&mut self, term: u64, leader: Option<NodeId>) {
        self.learn_term(term);
        if term == self.term && leader.is_some() {
            self.leader = leader;
            self.hinted = false;
        }
    }

    /// Records the term of an answer. A newer term invalidates the known leader, unless that leader was named
    /// by an error and may therefore belong to the new term.
    pub fn learn_term(&mut self, term: u64) {
        if term > self.term {
            self.term = term;
            self.leader = self.leader.filter(|_| self.hinted);
            self.hinted = false;
        }
    }

    /// Records the client address that `member` advertises.
    pub fn learn_advertised(&mut self, member: NodeId, address: &str) {
        if address.is_empty() || member == 0 {
            return;
        }
        // Earlier releases stored addresses as they were typed.
        let address = &*quorate_types::input::Address::tidy(address);
        if let Some(endpoint) = self.endpoint(address) {
            endpoint.member = Some(member);
            return;
        }
        let count = self.endpoints.iter().filter(|endpoint| endpoint.advertised).count();
        let new = || Endpoint { advertised: true, member: Some(member), ..Endpoint::new(address.to_owned()) };
        // A configured address that does not answer may be out of date.
        let is_current = |endpoint: &Endpoint| endpoint.advertised || endpoint.down_until.is_none();
        let mut known = self.endpoints.iter_mut().filter(|endpoint| endpoint.member == Some(member));
        match known.find(|endpoint| is_current(endpoint)) {
            Some(known) if known.advertised => *known = new(),
            Some(_) => {}
            None if count < ADVERTISED_MAX => self.endpoints.push(new()),
            None => {}
        }
    }

    /// Records that an overloaded member has asked for a backoff.
    pub fn learn_backoff(&mut self, retry_after: Duration, now: Instant) {
        self.backoff_until = self.backoff_until.max(Some(now + retry_after.min(retry::TIMEOUT_MAX)));
    }

    /// The time until every backoff that a member has asked for is over.
    pub fn backoff_left(&self, now: Instant) -> Duration {
        self.backoff_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    /// Updates the view after a failed attempt on `address`.
    pub fn learn_failure(&mut self, address: &str, failure: &AttemptError, now: Instant) {
        match failure {
            AttemptError::HeldBack(_) | AttemptError::Silence(_) => {
                self.mark_down(address, now);
                self.learn_round_trip(address, None);
            }
            AttemptError::Other(error) => self.learn_error(address, error, now),
        }
    }

    /// Updates the view after the member at `address` answered with an error, or could not be reached.
    pub fn learn_error(&mut self, address: &str, error: &Error, now: Instant) {
        match error {
            Error::NotLeader { leader } => self.learn_hint(address, leader.as_ref()),
            // A leader without a quorum may have been replaced already.
            Error::NoQuorum => self.learn_hint(address, None),
            Error::WrongRoute { member, leader, .. } => {
                self.learn_member(address, *member);
                self.learn_hint(address, leader.as_ref());
            }
            Error::Connection { .. }
            | Error::Deadline { .. }
            | Error::NotReady(_)
            | Error::ShuttingDown
            | Error::Stopped(_)
            | Error::Removed(_) => self.mark_down(address, now),
            Error::WrongCluster(_) => self.learn_unreachable(address, error, now),
            Error::Overloaded { retry_after, .. } => self.learn_backoff(*retry_after, now),
            _ => {}
        }
        // Discard the round-trip time after a retryable error. A partitioned or overloaded member answers
        // probes quickly, and would otherwise remain the nearest even though it cannot serve reads.
        if retry::decide(Kind::Read, error) != Retry::Never {
            self.learn_round_trip(address, None);
        }
    }

    fn mark_down(&mut self, address: &str, now: Instant) {
        if let Some(endpoint) = self.endpoint(address) {
            endpoint.down_until = Some(now + DOWN_FOR);
        }
    }

    /// Records that a call has `waited` in vain for `address`. The pause before the next try is several times as long,
    /// and grows with each further one.
    pub fn avoid(&mut self, address: &str, waited: Duration, now: Instant) {
        let Some(Endpoint { avoided, .. }) = self.endpoint(address) else { return };
        let base = match *avoided {
            Some((until, _)) if now < until => return,
            Some((until, pause)) if now < until + AVOIDED_FOR_MAX => pause.max(waited),
            _ => waited,
        };
        let pause = base.saturating_mul(4).clamp(DOWN_FOR, AVOIDED_FOR_MAX);
        *avoided = Some((now + pause, pause));
    }

    /// Records that the member at `address` knows no leader, so that calls would probably wait there in vain.
    pub fn learn_leaderless(&mut self, address: &str, now: Instant) {
        if self.addresses().any(|other| other != address) {
            self.avoid(address, DOWN_FOR, now);
        }
    }

    /// Applies the leader hint from an error. Without a hint, the member at `address` is no longer considered
    /// the leader.
    fn learn_hint(&mut self, address: &str, hint: Option<&LeaderHint>) {
        match hint {
            Some(hint) => {
                self.leader = Some(hint.id);
                self.hinted = true;
                self.learn_advertised(hint.id, &hint.client_addr);
            }
            None => {
                let member = self.endpoint(address).and_then(|endpoint| endpoint.member);
                if member.is_some() && member == self.leader {
                    self.leader = None;
                }
            }
        }
    }

    fn endpoint(&mut self, address: &str) -> Option<&mut Endpoint> {
        self.endpoints.iter_mut().find(|endpoint| endpoint.address == address)
    }
}

#[cfg(test)]
mod tests;
