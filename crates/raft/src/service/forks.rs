//! Keeps two histories of one cluster apart, and tells other members enough to weigh them (docs/adr/0036-identity.md).

use std::collections::BTreeMap;

use openraft::async_runtime::WatchReceiver;
use quorate_types::{Error, NodeId};

use super::{LeaderHandler, PeerContext};
use crate::{
    codec::log_id,
    types::AppendEntriesRequest,
    wire::{EntryChecksum, LeaderLog},
};

/// The answer to a leader with another history. It makes the leader dial again, in case a wrong name has led it here.
pub fn other_history(leader: NodeId) -> Error {
    Error::WrongCluster(format!(
        "member {leader} leads, but lacks entries that the called member has committed (docs/runbook.md#lost-writes)"
    ))
}

impl<L: LeaderHandler> PeerContext<L> {
    /// Fails if the leader `from` lacks entries that this member has committed. Its heartbeats are then refused too,
    /// because they would keep this member from electing another leader.
    ///
    /// `address` is the one that the leader advertises.
    pub(super) fn check_same_history(
        &self,
        from: NodeId,
        address: &str,
        append: &AppendEntriesRequest,
        compared: &[EntryChecksum],
    ) -> Result<(), Error> {
        if !self.log.is_contradicted_by(append, compared) {
            return self.leader.check_leader(from, address);
        }

        self.leader.note_contradiction(from, address, append.vote.leader_id.term);
        Err(other_history(from))
    }

    /// Describes this member's log, if it is the leader. A former leader may have lost the end of its log in a crash.
    pub(super) fn leader_log(&self, compared_index: Option<u64>) -> Option<LeaderLog> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        if !metrics.state.is_leader() {
            return None;
        }

        let log = self.log.describe_for(metrics.vote, self.leader.milestones(), compared_index)?;
        Some(LeaderLog { followers: self.followers(), ..log })
    }

    /// Returns this leader, and the voters that have an entry of its term and still answer.
    fn followers(&self) -> BTreeMap<NodeId, String> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let silence_max = self.peers.timeouts().give_up();
        let follows = |id: &NodeId| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(id)?);
            let has_term = matched.is_some_and(|at| log_id(at).term == metrics.vote.leader_id.term);
            has_term && self.peers.row(*id).has_answered(silence_max)
        };

        let membership = metrics.membership_config.membership();
        let voters = membership.voter_ids().filter(|id| *id == metrics.id || follows(id));
        voters.filter_map(|id| Some((id, membership.get_node(&id)?.peer_addr.clone()))).collect()
    }
}
