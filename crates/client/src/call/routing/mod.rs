//! What the client knows about the cluster, and how it selects the endpoint for a request.
//!
//! The client starts with the configured endpoints. Responses show which member is at each of them
//! and which member is the leader. To select an endpoint, [`ClusterView::pick`] ranks those that the call
//! has not tried yet.
//!
//! If a member has no working configured endpoint, its advertised address is added and tried after the
//! configured ones. Proxies and port mappings in the configuration therefore stay in effect, and a client
//! continues to work when all members that it was configured with have been replaced.

mod endpoint;
mod state;

use std::{collections::BTreeSet, time::Duration};

use quorate_types::{Consistency, Error, Level, NodeId, Route, error::LeaderHint};
use tokio::time::Instant;

pub(crate) use self::{
    endpoint::Endpoint,
    state::{EndpointState, Observation},
};
use self::{endpoint::Listing, state::Doubt};
use super::{
    failure::AttemptError,
    hedge_budget::HedgeBudget,
    pace::{self, Sign, Work},
    retry::{self, Kind, Retry},
};
use crate::pb::v1;

/// The maximum number of advertised addresses to store. Raft groups have 3 to 7 members.
const ADVERTISED_MAX: usize = 64;

/// The maximum number of unlisted endpoints to store. An unlisted endpoint is used only by calls that name its
/// address, such as `status`. At the limit, adding an endpoint evicts the oldest unlisted one.
const UNLISTED_MAX: usize = 128;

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
struct Rank {
    down: bool,
    /// The doubt about the endpoint if the route is [`Route::Leader`], because any member can forward such a call.
    doubt_for_leader: Doubt,
    /// How well the member's role suits the route.
    tier: u8,
    /// Whether the member has lost its leader. This does not count for [`Route::Leader`], because only reads keep it current.
    cut_off: bool,
    /// The round-trip time, which counts only for [`Route::Nearest`].
    round_trip: Duration,
    advertised: bool,
    doubt: Doubt,
    /// Whether the last call failed.
    failed: bool,
    /// How many steps away the endpoint is in round-robin order.
    distance: usize,
}

/// What the client knows about the cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    endpoints: Vec<Endpoint>,
    /// Whether advertised addresses are ignored, because the client cannot use them.
    is_confined: bool,
    /// The index of the next endpoint in round-robin order.
    next: usize,
    /// The newest revision in any response.
    revision: u64,
    /// The newest revision that an `eventual` read has returned.
    eventual_revision: u64,
    hedge_budgets: [HedgeBudget; Work::COUNT],
    /// The id that the client was given, or else that of the cluster that responded first.
    cluster: Option<u64>,
    /// Whether a member of that cluster has responded.
    has_met_cluster: bool,
    leader: Option<NodeId>,
    /// Whether `leader` comes from an error. Errors carry no term, so that leader's term may be newer than
    /// `term`.
    hinted: bool,
    /// The newest term seen.
    term: u64,
    /// The end of the longest backoff that an overloaded member has asked for.
    backoff_until: Option<Instant>,
    /// When the client last began to look for members that are cut off.
    surveyed: Option<Instant>,
}

impl ClusterView {
    /// Starts with the configured addresses. Round-robin begins `start` steps in, which is random,
    /// so that clients are spread across the members.
    pub fn new(addresses: Vec<String>, start: usize) -> ClusterView {
        let configured = |address| Endpoint { address, listing: Listing::Configured, ..Endpoint::default() };
        let endpoints = addresses.into_iter().map(configured).collect();
        ClusterView { endpoints, next: start, ..ClusterView::default() }
    }

    pub fn confined(self, is_confined: bool) -> ClusterView {
        ClusterView { is_confined, ..self }
    }

    pub fn of_cluster(self, cluster: Option<u64>) -> ClusterView {
        ClusterView { cluster, ..self }
    }

    pub fn has_met_cluster(&self) -> bool {
        self.has_met_cluster
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn learn_revision(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    /// Forgets the revisions that the store has lost, because new watches would skip their numbers.
    pub fn roll_back(&mut self, revision: u64) {
        self.revision = revision;
        self.eventual_revision = self.eventual_revision.min(revision);
    }

    pub fn eventual_revision(&self) -> u64 {
        self.eventual_revision
    }

    pub fn learn_eventual_revision(&mut self, revision: u64) {
        self.eventual_revision = self.eventual_revision.max(revision);
    }

    /// Records that a survey begins, and returns true, unless the last one began less than `interval` ago.
    pub fn begin_survey(&mut self, interval: Duration, now: Instant) -> bool {
        let is_due = self.surveyed.is_none_or(|at| now >= at + interval);
        if is_due {
            self.surveyed = Some(now);
        }
        is_due
    }

    pub fn hedge_budget(&mut self, work: Work) -> &mut HedgeBudget {
        &mut self.hedge_budgets[work as usize]
    }

    /// Returns the time after which `work` is late at `address`. A member that has not done such work yet is compared
    /// with the slowest one that has.
    pub fn patience(&mut self, address: &str, work: Work) -> Duration {
        let elsewhere = self.listed().filter_map(|it| it.state.pace(work).usual_max()).max();
        let state = &self.endpoint(address).state;
        let round_trip = state.pace(Work::Local).usual_max().unwrap_or_default();
        let usual = state.pace(work).usual_max().or(elsewhere.map(|usual| usual + round_trip));
        pace::patience(work, usual, round_trip)
    }

    /// Records that `work`, which `began` at that time, has succeeded at `address`.
    pub fn learn_answer(&mut self, address: &str, work: Work, began: Instant, now: Instant) {
        self.endpoint(address).record(Observation::Paced(work, Sign::Took(now - began)), now);
        self.hedge_budget(work).note_answer();
    }

    /// Records that the member at `address` is silent. Returns false if that was known.
    pub fn learn_silence(&mut self, address: &str, work: Work, now: Instant) -> bool {
        // A leader that is cut off never says that it has been replaced.
        self.learn_hint(address, None);

        let endpoint = self.endpoint(address);
        let is_news = endpoint.state.missing_since().is_none();
        endpoint.record(Observation::Paced(work, Sign::Overtaken), now);
        is_news
    }

    /// The cluster that this client belongs to, if it was given one or a member has responded.
    pub fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    /// The configured and the advertised endpoints.
    pub fn listed(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|endpoint| endpoint.listing != Listing::Unlisted)
    }

    /// The endpoints of the leader. There are none if the leader or its address is unknown.
    pub fn of_leader(&self) -> impl Iterator<Item = &Endpoint> {
        self.listed().filter(|endpoint| self.is_leader(endpoint))
    }

    fn is_leader(&self, endpoint: &Endpoint) -> bool {
        self.leader.is_some() && endpoint.member == self.leader
    }

    /// Whether the address of `member` is known.
    pub fn knows(&self, member: NodeId) -> bool {
        self.listed().any(|endpoint| endpoint.member == Some(member))
    }

    /// Returns the endpoint with this address. An unknown address is added as unlisted.
    pub fn endpoint(&mut self, address: &str) -> &mut Endpoint {
        if let Some(index) = self.endpoints.iter().position(|endpoint| endpoint.address == address) {
            return &mut self.endpoints[index];
        }

        if self.endpoints.len() - self.listed().count() >= UNLISTED_MAX {
            self.endpoints.extract_if(.., |endpoint| endpoint.listing == Listing::Unlisted).next();
        }
        self.endpoints.push(Endpoint { address: address.to_owned(), ..Endpoint::default() });
        self.endpoints.last_mut().expect("it has just been added")
    }

    /// Selects the best endpoint for `route` that is not in `tried`:
    /// - for any member, the next one in round-robin order;
    /// - for the nearest member, the one with the shortest round trip;
    /// - for the leader, any member if the leader is unknown: it forwards the request or names the
    ///   leader;
    /// - for a follower, the leader last;
    /// - for a specific member, only that member.
    pub fn pick(&mut self, route: Route, tried: &BTreeSet<String>, now: Instant) -> Option<&Endpoint> {
        let untried =
            self.ranks(route, now).filter(|(_, index)| !tried.contains(&self.endpoints[*index].address));
        let (_, index) = untried.min()?;
        self.next = (index + 1) % self.endpoints.len();
        Some(&self.endpoints[index])
    }

    /// Returns the addresses that suit `route`, best first.
    pub fn ranked(&self, route: Route, now: Instant) -> Vec<String> {
        let ranks: BTreeSet<_> = self.ranks(route, now).collect();
        ranks.into_iter().map(|(_, index)| self.endpoints[index].address.clone()).collect()
    }

    /// Returns the endpoints that suit `route` and are not in `tried`.
    pub fn untried(&self, route: Route, tried: &BTreeSet<String>) -> impl Iterator<Item = &Endpoint> {
        self.listed().filter(move |it| !tried.contains(&it.address) && self.tier(route, it).is_some())
    }

    fn ranks(&self, route: Route, now: Instant) -> impl Iterator<Item = (Rank, usize)> {
        (0..self.endpoints.len()).filter_map(move |index| Some((self.rank(route, index, now)?, index)))
    }

    /// How well the role of an endpoint's member suits `route`. 0 is best, and `None` means not at all.
    fn tier(&self, route: Route, endpoint: &Endpoint) -> Option<u8> {
        if endpoint.listing == Listing::Unlisted {
            return None;
        }

        let is_leader = self.is_leader(endpoint);
        match (route, endpoint.member) {
            (Route::Any | Route::Nearest, _) => Some(0),
            (Route::Leader, _) => Some(u8::from(!is_leader)),
            (Route::Follower, None) => Some(1),
            (Route::Follower, Some(_)) => Some(2 * u8::from(is_leader)),
            (Route::Member(id), Some(member)) => (id == member).then_some(0),
            (Route::Member(id), None) => (!self.knows(id)).then_some(1),
        }
    }

    /// Ranks an endpoint. The lowest rank is tried first, and `None` means never.
    fn rank(&self, route: Route, index: usize, now: Instant) -> Option<Rank> {
        let count = self.endpoints.len();
        let endpoint = &self.endpoints[index];
        let state = &endpoint.state;
        let tier = self.tier(route, endpoint)?;

        let is_for_leader = route == Route::Leader;
        let is_avoided = state.is_avoided(now);
        let doubt = state.doubt(now);
        // A detour gains nothing if the leader responds.
        let is_detour_useful = is_for_leader && (tier > 0 || doubt == Doubt::Missing);

        // Even a follower that has failed is more promising than the leader, which is certain to refuse.
        let has_wrong_role = route == Route::Follower && self.is_leader(endpoint);
        let is_down = state.down_until().is_some_and(|until| now < until);

        Some(Rank {
            // Calls for the leader do not treat an avoided endpoint as down. During an election every follower makes
            // calls wait and is then avoided, but it must still rank ahead of a leader that really is down.
            down: is_down || has_wrong_role || is_avoided && !is_for_leader,
            doubt_for_leader: if is_detour_useful { doubt } else { Doubt::None },
            tier,
            cut_off: !is_for_leader && state.is_cut_off(),
            round_trip: state.round_trip().filter(|_| route == Route::Nearest).unwrap_or(Duration::MAX),
            advertised: endpoint.is_advertised(),
            doubt,
            // Any member can forward a call to the leader, so there is no need to risk one that has failed.
            failed: is_for_leader && (is_avoided || state.down_until().is_some()),
            distance: (index + count - self.next % count) % count,
        })
    }

    /// Lists the `targets` of all SRV records, in place of the earlier ones. An earlier target stays while it has a
    /// connection, because a name server may leave out a member that is only briefly not ready.
    pub fn learn_srv_targets(&mut self, targets: &[String]) {
        for endpoint in &mut self.endpoints {
            let is_wanted = endpoint.connection().is_some() || targets.iter().any(|it| it == endpoint.name());
            if endpoint.listing == Listing::SrvTarget && !is_wanted {
                endpoint.listing = Listing::Unlisted;
            }
        }

        for target in targets {
            let endpoint = self.endpoint(&Endpoint::address_of(target));
            if endpoint.listing != Listing::Configured {
                endpoint.listing = Listing::SrvTarget;
                endpoint.absolute = Some(target.clone());
            }
        }
    }

    /// Records that `member` itself responded at `address`.
    pub fn learn_member(&mut self, address: &str, member: NodeId) {
        let endpoint = self.endpoint(address);
        endpoint.member = Some(member);
        endpoint.record(Observation::Identified, Instant::now());
        if endpoint.is_configured() {
            self.unlist_advertised(|id| id == member);
        }
    }

    /// Stops routing calls to the advertised addresses of the members that `is_unwanted` selects.
    fn unlist_advertised(&mut self, is_unwanted: impl Fn(NodeId) -> bool) {
        for endpoint in &mut self.endpoints {
            if endpoint.is_advertised() && endpoint.member.is_some_and(&is_unwanted) {
                endpoint.listing = Listing::Unlisted;
            }
        }
    }

    /// Records the member list that was received from `address`.
    ///
    /// # Errors
    /// `WrongCluster`.
    pub fn learn_members(&mut self, address: &str, list: &v1::MembersResponse) -> Result<(), Error> {
        // Check the cluster first, so that nothing is learned from the list of another one.
        let header = list.header.clone().unwrap_or_default();
        self.learn_cluster(address, header.cluster_id)?;
        self.learn_member(address, header.member_id);

        let owners = list.members.iter().filter(|member| member.client_addr == address);
        self.endpoint(address).is_direct = owners.map(|member| member.id).eq([header.member_id]);
        for member in list.members.iter().filter(|member| member.client_addr != address) {
            self.learn_advertised(member.id, &member.client_addr);
        }

        let is_member = |id| list.members.iter().any(|member| member.id == id);
        // Forget members only if the list is from the newest known term and includes its sender. A member
        // that has just joined, or has been removed, may have an outdated list.
        if is_member(header.member_id) && header.term >= self.term {
            self.unlist_advertised(|id| !is_member(id));
        }

        let leader = list.members.iter().find(|member| member.is_leader);
        self.learn_leader(header.term, leader.map(|member| member.id));
        Ok(())
    }

    /// Records the cluster id in a response from `address`. 0 means that the response had none. The first id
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
            self.has_met_cluster = true;
            return Ok(());
        }

        let why = format!("{address} belongs to cluster {cluster}, but this client uses cluster {known}");
        Err(Error::WrongCluster(why))
    }

    /// Records the leader reported by a response in `term`. `None` means that the member knew of no leader.
    pub fn learn_leader(&mut self, term: u64, leader: Option<NodeId>) {
        self.learn_term(term);
        if term == self.term && leader.is_some() {
            self.leader = leader;
            self.hinted = false;
        }
    }

    /// Records the term of a response. A newer term invalidates the known leader, unless that leader was named
    /// by an error and may therefore belong to the new term.
    pub fn learn_term(&mut self, term: u64) {
        if term > self.term {
            self.term = term;
            self.leader = self.leader.filter(|_| self.hinted);
            self.hinted = false;
        }
    }

    /// Records the client address that `member` advertises.
    fn learn_advertised(&mut self, member: NodeId, address: &str) {
        if self.is_confined || address.is_empty() || member == 0 {
            return;
        }

        // Earlier releases stored addresses as they were typed.
        let address = &*quorate_types::input::Address::tidy(address);
        if self.listed().all(|endpoint| endpoint.address != address) {
            // A configured address that is down may be out of date, so it does not replace the advertised one.
            let works =
                |endpoint: &Endpoint| endpoint.is_configured() && endpoint.state.down_until().is_none();
            if self.listed().any(|endpoint| endpoint.member == Some(member) && works(endpoint)) {
                return;
            }

            self.unlist_advertised(|id| id == member);
            if self.listed().filter(|endpoint| endpoint.is_advertised()).count() >= ADVERTISED_MAX {
                return;
            }
            self.endpoint(address).listing = Listing::Advertised;
        }

        self.endpoint(address).member = Some(member);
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
            AttemptError::HeldBack(error) | AttemptError::Silence(error) => {
                self.endpoint(address).record(Observation::Failed(error.clone()), now);
            }
            AttemptError::Other(error) => self.learn_error(address, error, now),
        }
    }

    /// Avoids a member that has not served a call, whatever the reason. If no other member is left, the cause is the
    /// cluster's, such as an election or an overload, and the members that respond take turns again.
    pub fn learn_refusal(&mut self, address: &str, waited: Duration, now: Instant) {
        self.endpoint(address).record(Observation::Refused(waited), now);

        let responds = |it: &Endpoint| it.state.down_until().is_none() && it.state.missing_since().is_none();
        if self.listed().any(|it| responds(it) && !it.state.is_avoided(now)) {
            return;
        }
        for endpoint in self.endpoints.iter_mut().filter(|it| responds(it)) {
            endpoint.record(Observation::Excused, now);
        }
    }

    /// Updates the view after the member at `address` responded with an error, or could not be reached.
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
            | Error::Removed(_)
            | Error::WrongCluster(_) => {
                self.endpoint(address).record(Observation::Failed(error.clone()), now)
            }
            Error::Overloaded { retry_after, .. } => self.learn_backoff(*retry_after, now),
            _ => {}
        }

        // Discard the round-trip time after a retryable error. A partitioned or overloaded member responds to
        // probes quickly, and would otherwise remain the nearest even though it cannot serve reads.
        if retry::decide(Kind::Read, error) != Retry::Never {
            self.endpoint(address).record(Observation::RoundTrip(None), now);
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
                let member = self.endpoint(address).member;
                if member.is_some() && member == self.leader {
                    self.leader = None;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
