//! Tracks the current leader and waits for leader changes.

pub mod campaign;
pub mod contact;
pub mod distance;
pub mod transfer;

use std::{future::pending, time::Duration};

use openraft::{
    ServerState, async_runtime::WatchReceiver, metrics::RaftServerMetrics,
    type_config::alias::WatchReceiverOf,
};
use quorate_raft::{
    peer_clients::PeerClient,
    space::VoterSets,
    types::{Peer, TypeConfig},
};
use quorate_telemetry::debug;
use quorate_types::{Error, MemberRole, NodeId, error::LeaderHint, input::Address};
use tokio::time::{Instant, timeout_at};

use super::{Inner, call::Call};

/// A lower bound on how long a call keeps looking for a leader, if its deadline allows. Elections involve
/// disk syncs, so they can be slow even with a short election timeout.
const LEADER_WAIT_MIN: Duration = Duration::from_secs(3);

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
    request_id: &'a str,
}

impl LeaderSearch<'_> {
    /// Waits until a retry might succeed. Returns `error`, the last attempt's error, if the search has
    /// timed out.
    pub async fn retry(&mut self, error: Error) -> Result<(), Error> {
        debug!(request_id = self.request_id, %error, "waiting for a leader");
        self.changes.next(self.give_up).await;
        if Instant::now() < self.give_up { Ok(()) } else { Err(error) }
    }
}

/// A subscription to leadership changes.
pub struct LeadershipChanges {
    metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    /// The longest wait for a change. A retry may succeed even if the leader stays the same.
    interval: Duration,
}

impl LeadershipChanges {
    /// Waits for a change since the last call, for one heartbeat interval, or for `until`,
    /// whichever comes first.
    pub async fn next(&mut self, until: Instant) {
        let until = until.min(Instant::now() + self.interval);
        let _ = timeout_at(until, self.changed()).await;
    }

    /// Waits for the next change. Never resolves once Raft has stopped.
    async fn changed(&mut self) {
        if self.metrics.changed().await.is_err() {
            pending::<()>().await;
        }
    }
}

impl crate::Node {
    pub fn is_leader(&self) -> bool {
        matches!(self.inner.leader(), Leader::Me)
    }
}

impl Inner {
    pub fn leader(&self) -> Leader {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        match self.leader_in(&metrics) {
            Some(id) if id == self.config.id && metrics.state == ServerState::Leader => Leader::Me,
            Some(id) if id == self.config.id => Leader::Unknown,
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
            Leader::Me => {
                Some(LeaderHint { id: self.config.id, client_addr: self.config.advertised().client })
            }
            Leader::Unknown => None,
        }
    }

    /// Whether this member is the leader, as far as it knows.
    pub fn leads(&self) -> bool {
        matches!(self.leader(), Leader::Me)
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
            // Raft is waiting for the disk, and has not noticed its successor.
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
    pub fn leadership_changes(&self) -> LeadershipChanges {
        let mut metrics = self.raft.server_metrics();
        // A new receiver from openraft reports the current value as a change, so mark that value as seen.
        let _ = metrics.borrow_and_update();
        LeadershipChanges { metrics, interval: self.config.heartbeat }
    }

    /// Waits for a response from `leader`. Gives up as soon as the leader changes, because the old
    /// leader may never answer.
    pub async fn await_leader<T>(
        &self,
        leader: NodeId,
        answer: impl Future<Output = Result<Result<T, Error>, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            answer = answer => answer.flatten(),
            () = self.not_led_by(leader) => Err(Error::NoLeader),
        }
    }

    /// Waits until the member `id` is no longer the leader.
    pub async fn not_led_by(&self, id: NodeId) {
        let mut changes = self.leadership_changes();
        while self.leader_id() == Some(id) {
            match self.health.is_sick() {
                // Raft may not announce the change.
                true => changes.next(Instant::now() + self.config.heartbeat).await,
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
        let mut search = self.search_leader(call);
        loop {
            let attempt = match self.leader() {
                Leader::Me => here().await,
                Leader::Other(id, peer) => {
                    let client = self.peer_clients.to(id, &peer.peer_addr).map_err(Error::Protocol)?;
                    there(id, client).await
                }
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

    /// Starts a search for a leader on behalf of `call`. It lasts for a few elections, if the
    /// call's deadline allows.
    pub fn search_leader<'a>(&self, call: &'a Call) -> LeaderSearch<'a> {
        let elections = (self.answer_timeout() * 3).max(LEADER_WAIT_MIN);
        let give_up = call.deadline.min(Instant::now() + elections);
        LeaderSearch { changes: self.leadership_changes(), give_up, request_id: &call.request_id }
    }
}
