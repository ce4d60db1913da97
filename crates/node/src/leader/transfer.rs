//! Hands leadership to another voter (Raft thesis, section 3.10).
//!
//! During a transfer, openraft's leader refuses requests, which the node then retries, and sends no
//! heartbeats. openraft has no timeout for this state (hazard H7 in docs/adr/0002-openraft-alpha.md), so this
//! module adds one.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_raft::types::{RaftLogId, Vote, VoteRequest};
use quorate_telemetry::{info, warn};
use quorate_types::{Error, NodeId};
use tokio::time::{Instant, sleep, timeout_at};

use super::Leader;
use crate::{
    Inner, Node,
    call::cooperate,
    members::{has_answered, lagging_error},
};

/// The minimum time to wait for a new leader during a handover. Even with a very short election timeout, an
/// election needs time for disk syncs.
const HANDOVER_MIN: Duration = Duration::from_secs(1);

impl Node {
    /// Starts an election, as if a quorum had granted a pre-vote. For the simulator's scenarios.
    pub async fn campaign_without_pre_vote(&self) {
        // A member that has stopped does not campaign.
        let _ = self.inner.raft.trigger().elect(false).await;
    }

    /// Hands leadership to a reachable voter, and returns the id of the new leader.
    pub async fn transfer_leadership(&self) -> Result<NodeId, Error> {
        cooperate().await;
        let call = self.inner.begin_internal(self.inner.handover_timeout());
        self.inner.hand_over_to(0, &call).await.map(|handed| handed.id)
    }
}

impl Inner {
    /// How long to wait for a new leader.
    pub fn handover_timeout(&self) -> Duration {
        self.config.election_timeout_max.max(HANDOVER_MIN)
    }

    /// Hands leadership to the voter `to`, or to the best successor, and waits until another member takes
    /// over or the wait times out. A timeout is not an error.
    pub async fn hand_over(&self, to: Option<NodeId>, deadline: Instant) -> Result<(), Error> {
        self.transfer_to(self.successor(to)?, deadline).await
    }

    /// Like [`Inner::hand_over`], for a successor that has been chosen already.
    pub async fn transfer_to(&self, successor: NodeId, deadline: Instant) -> Result<(), Error> {
        info!(successor, "handing over leadership");
        // The transfer itself also waits for the grants, but gives up before that of a dead member has ended.
        let _ = timeout_at(deadline, self.read_leases.recall(&self.peer_clients)).await;
        // The timeout has its own task, so that it also applies if this call is cancelled.
        self.lifecycle.spawn_finite("handover timeout", self.step_down_after_timeout(successor));
        let handed = self.raft.trigger().transfer_leader(successor).await;
        handed.map_err(|error| Error::Stopped(error.to_string()))?;
        let until = deadline.min(Instant::now() + self.handover_timeout());
        let mut changes = self.leadership_changes();
        while Instant::now() < until && !matches!(self.leader(), Leader::Other(..)) {
            changes.next(until).await;
        }
        if !matches!(self.leader(), Leader::Other(..)) {
            warn!(successor, "no other member took over as leader in time");
        }
        Ok(())
    }

    /// Returns a task that makes this member step down if the transfer to `successor` times out.
    /// The member can then campaign again, which matters if no other member can win an election.
    ///
    /// Resuming the current term would be unsafe: a delayed transfer message could still trigger an election
    /// in which the followers ignore this leader's lease. Instead, this member steps down by voting for the
    /// successor in the next term. The vote is only recorded locally: the successor must still request it and
    /// pass the log check.
    fn step_down_after_timeout(&self, successor: NodeId) -> impl Future<Output = ()> + use<> {
        let (raft, timeout, term) = (self.raft.clone(), self.handover_timeout(), self.term());
        async move {
            sleep(timeout).await;
            if raft.server_metrics().borrow_watched().vote.leader_id.term == term {
                // Claim a log position in the next term. It is ahead of this member's log, so Raft grants the
                // vote.
                let last_log_id = Some(RaftLogId::new_term_index(term + 1, 0));
                let vote = Vote::new(term + 1, successor);
                // This fails only if Raft has stopped.
                let _ = raft.vote(VoteRequest { vote, last_log_id, leadership_transfer: true }).await;
            }
        }
    }

    /// Chooses the next leader: `to` if given, provided that it has caught up, or else the best voter.
    /// Voters are ranked by whether they have caught up, then by health, disk space and the length of their log.
    /// Only voters that answered within the last election timeout qualify. Fails if this member is not the
    /// leader.
    pub fn successor(&self, to: Option<NodeId>) -> Result<NodeId, Error> {
        self.check_is_leader()?;
        let metrics = self.raft.metrics().borrow_watched().clone();
        let mut voters: Vec<NodeId> = metrics.membership_config.membership().voter_ids().collect();
        if let Some(to) = to {
            voters.retain(|id| *id == to);
            if voters.is_empty() {
                return Err(Error::Invalid(format!("member {to} is not a voter and cannot be leader")));
            }
            // Raft refuses all requests until a new leader is elected, and a lagging candidate would lose the
            // election.
            if !self.is_caught_up(&metrics, to, self.config.election_timeout_max) {
                return Err(lagging_error(to));
            }
            if self.health.is_known_sick(to) {
                return Err(Error::ChangeRefused(format!("member {to} is sick: see `quorate status`")));
            }
        }
        let is_reachable = |id: &NodeId| has_answered(&metrics, *id, self.config.election_timeout_max);
        let others = metrics.replication.iter().flatten();
        let others = others.filter(|(id, _)| **id != metrics.id && voters.contains(id) && is_reachable(id));
        let is_caught_up = |id| self.is_caught_up(&metrics, id, self.config.election_timeout_max);
        let fitness = |id| (is_caught_up(id), !self.health.is_known_sick(id), self.followers.headroom(id));
        match others.max_by_key(|(id, matched)| (fitness(**id), matched.as_ref().map(|at| at.index()))) {
            Some((id, _)) => Ok(*id),
            None if to.is_none() && voters.len() < 2 => {
                Err(Error::Invalid("there is no other voter to take over".to_owned()))
            }
            None => Err(Error::NoQuorum),
        }
    }
}
