//! Tracks the current leader and waits for leader changes.

mod campaign;
mod contact;
pub mod distance;
mod sickness;
pub mod transfer;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use openraft::{RaftMetrics, ServerState, async_runtime::WatchReceiver, metrics::RaftServerMetrics};
use quorate_common::pb::v1::Member;
use quorate_raft::{
    health::Health,
    log_store::LogStore,
    members::Members,
    peer_clients::{PeerClient, PeerClients},
    peers::{Peers, VoterSets},
    read_lease::ReadLeases,
    state_machine::Applier,
    timeouts::Timeouts,
    types::{Joined, Membership, Peer, Raft, TypeConfig},
};
use quorate_store::state::StateReader;
use quorate_telemetry::{debug, info};
use quorate_types::{Error, MemberRole, NodeId, error::LeaderHint, input::Address};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    base::Base,
    call::{Call, LeaderWait},
    handles::Handles,
    lifecycle::{Failure, Tasks},
};

/// A member has caught up if it is at most this many log entries behind. The leader can send that many in a
/// fraction of a second.
const LAG_MAX: u64 = 1000;

/// Knows who leads, decides when this member may campaign, and hands leadership over.
pub struct LeaderTracker {
    base: Arc<Base>,
    raft: Raft<Applier>,
    log: LogStore,
    state: StateReader,
    members: Arc<Members>,
    health: Arc<Health>,
    peers: Arc<Peers>,
    peer_clients: Arc<PeerClients>,
    read_leases: Arc<ReadLeases>,
    /// Signalled when the leader, the term, this member's role or the membership changes.
    changed: watch::Sender<()>,
    contact: contact::LeaderContact,
    restraint: campaign::Restraint,
    /// The queue of writes that wait for an answer from a distant quorum.
    quorum_waiters: tokio::sync::Mutex<()>,
}

impl LeaderTracker {
    /// Builds the part, and adds its tasks. The member does not campaign before `vote_guard` has passed.
    pub fn new(
        handles: &Handles,
        raft: &Raft<Applier>,
        vote_guard: Duration,
        tasks: &mut Tasks,
    ) -> Arc<LeaderTracker> {
        let leadership = Arc::new(LeaderTracker {
            base: handles.base.clone(),
            raft: raft.clone(),
            log: handles.log.clone(),
            state: handles.state.clone(),
            members: handles.members.clone(),
            health: handles.health.clone(),
            peers: handles.peers.clone(),
            peer_clients: handles.peer_clients.clone(),
            read_leases: handles.read_leases.clone(),
            changed: Default::default(),
            contact: contact::LeaderContact::new(handles.base.env.now()),
            restraint: Default::default(),
            quorum_waiters: Default::default(),
        });
        tasks.add_with_io("raft", follow_raft(leadership.clone()));
        let vote_guard = campaign::end_vote_guard(leadership.clone(), handles.identity.clone(), vote_guard);
        tasks.add_finite("vote guard", vote_guard);
        leadership
    }
}

/// The leader, as this member sees it.
pub enum Leader {
    Me,
    Other(NodeId, Peer),
    Unknown,
}

/// Decides when to retry an operation that needs a leader. Create it before the first attempt, so that
/// it notices a leader change during that attempt.
pub struct LeaderSearch<'a> {
    changes: LeadershipChanges,
    give_up: Instant,
    /// Whether the member was without a leader already when the search began.
    is_in_outage: bool,
    call: &'a Call,
}

impl LeaderSearch<'_> {
    /// When to abandon an attempt that changes nothing. During an outage, that is the end of the search, because
    /// the attempt is probably waiting for the lost leader.
    pub fn attempt_deadline(&self) -> Instant {
        if self.is_in_outage { self.give_up } else { self.call.deadline }
    }

    /// Waits until a retry might succeed. Returns `error`, the last attempt's error, if the search has
    /// timed out.
    pub async fn retry(&mut self, error: Error) -> Result<(), Error> {
        debug!(request_id = self.call.request_id, %error, "waiting for a leader");
        self.call.pause(self.changes.next(self.give_up)).await?;
        self.check_time(error)
    }

    /// Returns `error` if the search has timed out.
    pub fn check_time(&self, error: Error) -> Result<(), Error> {
        if Instant::now() < self.give_up { Ok(()) } else { Err(error) }
    }
}

/// Converts a leader's error for this member's caller, who would take the end of the leader for the end of this member.
pub fn without_leaders_end(error: Error) -> Error {
    match error {
        Error::ShuttingDown | Error::Stopped(_) => Error::NoLeader,
        error => error,
    }
}

/// A subscription to leadership changes.
pub struct LeadershipChanges {
    changed: watch::Receiver<()>,
    /// The longest wait for a change. A retry may succeed even if the leader stays the same.
    interval: Duration,
}

impl LeadershipChanges {
    /// Waits for a change since the last call, for one heartbeat interval, or for `until`,
    /// whichever comes first.
    pub async fn next(&mut self, until: Instant) {
        self.until(until.min(Instant::now() + self.interval)).await;
    }

    /// Waits for a change since the last call, or for `until`.
    pub async fn until(&mut self, until: Instant) {
        let _ = timeout_at(until, self.changed()).await;
    }

    /// Waits for the next change. Never resolves once Raft has stopped.
    pub async fn changed(&mut self) {
        if self.changed.changed().await.is_err() {
            pending::<()>().await;
        }
    }
}

/// Announces the changes of the leader and the members. Returns the reason when Raft stops, as it does if its storage fails.
///
/// Raft's own metrics also change with each message from a leader, so no other task waits for them.
async fn follow_raft(leadership: Arc<LeaderTracker>) -> Failure {
    let (mut metrics, mut known, mut announced) = (leadership.raft.server_metrics(), None, None);
    loop {
        let now =
            Some(RaftServerMetrics { last_leader_contact: None, ..metrics.borrow_and_update().clone() });
        if now != announced {
            announced = now;
            leadership.changed.send_replace(());
            // A member that is alone has nobody to send heartbeats to, so their timer need not wake it.
            leadership.raft.runtime_config().heartbeat(leadership.membership().nodes().count() != 1);
        }
        let leader = leadership.leader_id();
        if leader != known {
            known = leader;
            leadership.base.measures.leader_changes.fetch_add(leader.is_some().into(), Relaxed);
            let (term, leader) = (leadership.term(), leader.map_or("none".to_owned(), |id| id.to_string()));
            info!(leader, term, "the leader has changed");
        }
        let has_stopped = metrics.borrow_watched().state == ServerState::Shutdown;
        if has_stopped || metrics.changed().await.is_err() {
            // Raft publishes the reason just after its state.
            let _ = leadership.raft.wait(None).metrics(|now| now.running_state.is_err(), "the reason").await;
            let running = leadership.raft.metrics().borrow_watched().running_state.clone();
            return running.map_or_else(|fatal| Failure::of(&fatal), |()| Failure::other("it stopped"));
        }
    }
}

impl LeaderTracker {
    pub fn timeouts(&self) -> Timeouts {
        self.peers.timeouts()
    }

    /// Whether a member has answered this leader within `silence_max`.
    pub fn has_answered(&self, id: NodeId, silence_max: Duration) -> bool {
        self.peers.row(id).has_answered(silence_max)
    }

    pub fn leader(&self) -> Leader {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        match self.leader_in(&metrics) {
            Some(id) if id == self.base.config.id && metrics.state == ServerState::Leader => Leader::Me,
            Some(id) if id == self.base.config.id => Leader::Unknown,
            Some(id) => {
                let peer = metrics.membership_config.membership().get_node(&id).cloned();
                peer.map_or(Leader::Unknown, |peer| Leader::Other(id, peer))
            }
            None => Leader::Unknown,
        }
    }

    /// The voters, as of the last membership in the log. There are two sets during joint consensus.
    pub fn voters(&self) -> VoterSets {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }

    pub fn is_only_voter(&self) -> bool {
        let (metrics, own) = (self.raft.server_metrics(), self.base.config.id);
        let is_only = |voters: &BTreeSet<NodeId>| voters.iter().eq([&own]);
        matches!(&metrics.borrow_watched().membership_config.membership().get_joint_config()[..], [voters] if is_only(voters))
    }

    pub fn leader_id(&self) -> Option<NodeId> {
        self.leader_in(&self.raft.server_metrics().borrow_watched())
    }

    pub fn leader_in(&self, metrics: &RaftServerMetrics<TypeConfig>) -> Option<NodeId> {
        self.health.leader_since(metrics.vote.leader_id.term).or(metrics.current_leader)
    }

    /// The leader's id and client address, if known.
    pub fn leader_hint(&self) -> Option<LeaderHint> {
        match self.leader() {
            Leader::Other(id, peer) => Some(LeaderHint { id, client_addr: Address::tidy(&peer.client_addr) }),
            Leader::Me => Some(LeaderHint {
                id: self.base.config.id,
                client_addr: self.base.config.advertised().client,
            }),
            Leader::Unknown => None,
        }
    }

    /// Whether this member is the leader, as far as it knows.
    pub fn leads(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Leader && self.leader_in(&metrics) == Some(self.base.config.id)
    }

    /// Fails unless this member is the leader.
    pub fn check_is_leader(&self) -> Result<(), Error> {
        if self.leads() { Ok(()) } else { Err(self.not_leader()) }
    }

    /// The error for a request that only the leader can serve.
    pub fn not_leader(&self) -> Error {
        match self.leader() {
            Leader::Unknown => Error::NoLeader,
            _ => Error::NotLeader { leader: self.leader_hint() },
        }
    }

    pub fn role(&self) -> MemberRole {
        let state = self.raft.server_metrics().borrow_watched().state;
        match state {
            // Another member has been elected, but Raft's task is blocked on the disk and still reports this one as
            // leader.
            ServerState::Leader if self.health.is_sick() && !self.leads() => MemberRole::Follower,
            ServerState::Leader => MemberRole::Leader,
            ServerState::Follower => MemberRole::Follower,
            ServerState::Candidate => MemberRole::Candidate,
            ServerState::Learner => MemberRole::Learner,
            ServerState::Shutdown => MemberRole::Stopped,
        }
    }

    pub fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term
    }

    /// Subscribes to future leadership changes.
    pub fn changes(&self) -> LeadershipChanges {
        LeadershipChanges { changed: self.changed.subscribe(), interval: self.base.config.heartbeat }
    }

    /// Waits for a response from `leader`. Gives up as soon as the leader changes, because the old
    /// leader may never answer.
    pub async fn await_leader<T>(
        &self,
        leader: NodeId,
        answer: impl Future<Output = Result<Result<T, Error>, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            answer = answer => answer?.map_err(without_leaders_end),
            () = self.not_led_by(leader) => Err(Error::NoLeader),
        }
    }

    /// Waits until the member `id` is no longer the leader.
    pub async fn not_led_by(&self, id: NodeId) {
        let mut changes = self.changes();
        while self.leader_id() == Some(id) {
            match self.health.is_sick() {
                // On a sick member, Raft's task may be blocked and never announce the change, so poll as well.
                true => changes.next(Instant::now() + self.base.config.heartbeat).await,
                false => changes.changed().await,
            }
        }
    }

    /// Calls the leader: `here` if this member is the leader, otherwise `there` with a client for the leader.
    /// If the error shows that the call had no effect, waits for a new leader and retries.
    pub async fn call_leader<T, Here, There>(
        &self,
        call: &Call,
        here: impl Fn() -> Here,
        there: impl Fn(NodeId, PeerClient) -> There,
    ) -> Result<T, Error>
    where
        Here: Future<Output = Result<T, Error>>,
        There: Future<Output = Result<T, Error>>,
    {
        let mut search = self.search_leader(call)?;
        loop {
            let attempt = match self.leader() {
                Leader::Me => here().await,
                Leader::Other(id, peer) => match self.peer_clients.to(id, &peer.peer_addr) {
                    Ok(client) => there(id, client).await,
                    Err(unreachable) => Err(unreachable),
                },
                Leader::Unknown => Err(Error::NoLeader),
            };
            match attempt {
                Err(
                    error @ (Error::NotLeader { .. }
                    | Error::NoLeader
                    | Error::NotReady(_)
                    | Error::WrongCluster(_)
                    | Error::Connection { maybe_committed: false, .. }),
                ) => search.retry(error).await?,
                answer => return answer,
            }
        }
    }

    /// Starts a search for a leader on behalf of `call`. It lasts as long as the call's [`LeaderWait`] and its deadline allow.
    ///
    /// # Errors
    /// `NoLeader` if the time is over already, or `NoQuorum` on a leader.
    pub fn search_leader<'a>(&self, call: &'a Call) -> Result<LeaderSearch<'a>, Error> {
        let waited = match call.patience.for_leader {
            LeaderWait::FromOutage => self.leaderless_for(),
            LeaderWait::FromCall | LeaderWait::None => Duration::ZERO,
        };
        let left = self.timeouts().leader_search().saturating_sub(waited);
        if left.is_zero() {
            return Err(self.outage_error());
        }

        let left = if call.patience.for_leader == LeaderWait::None { Duration::ZERO } else { left };
        let give_up = call.deadline.min(Instant::now() + left);
        Ok(LeaderSearch { changes: self.changes(), give_up, is_in_outage: !waited.is_zero(), call })
    }

    /// The error for a call that has found no leader with a quorum.
    pub fn outage_error(&self) -> Error {
        if self.leads() { Error::NoQuorum } else { Error::NoLeader }
    }

    /// Returns the address that this member uses for each member of the last membership in the log.
    pub fn peer_addrs(&self) -> BTreeMap<NodeId, String> {
        let newest = |id, logged: &String| self.members.peer_addr(id).unwrap_or_else(|| logged.clone());
        self.membership().nodes().map(|(id, peer)| (*id, newest(*id, &peer.peer_addr))).collect()
    }

    /// Returns the last membership in the log, which may not be applied yet.
    pub fn membership(&self) -> Membership {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().clone()
    }

    /// Returns whether a member has answered this leader within `silence_max` and is at most [`LAG_MAX`] log
    /// entries behind.
    pub fn is_caught_up(&self, metrics: &RaftMetrics<TypeConfig>, id: NodeId, silence_max: Duration) -> bool {
        if id == self.base.config.id {
            return true;
        }
        let matched = metrics.replication.as_ref().and_then(|matched| matched.get(&id).cloned().flatten());
        let lag = matched.map(|at| metrics.last_log_index.unwrap_or(0).saturating_sub(at.index()));
        self.has_answered(id, silence_max) && lag.is_some_and(|lag| lag <= LAG_MAX)
    }

    pub fn leading_term(&self) -> Option<u64> {
        self.leads().then(|| self.term())
    }

    /// Whether this leader has applied everything that its predecessors have committed.
    pub fn has_applied_earlier_terms(&self) -> bool {
        self.state.view().applied.is_some_and(|at| at.term == self.term())
    }

    pub fn list_members(&self) -> Vec<Member> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let member = |(id, peer): (&NodeId, &Peer)| Member {
            id: *id,
            peer_addr: Address::tidy(&peer.peer_addr),
            client_addr: Address::tidy(&peer.client_addr),
            voter: voters.contains(id),
            is_leader: self.leader_in(&metrics) == Some(*id),
            is_replica: peer.is_replica,
            replaces: peer.replaces,
            is_expected: peer.joined == Joined::Expected,
        };
        membership.nodes().map(member).collect()
    }
}
