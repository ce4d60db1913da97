//! Finds a member whose address another member has taken, and whose data no replica has any more.
//!
//! An empty replica replaces the member at its own address, so none would ever replace this one. It would keep its vote,
//! and the cluster would survive one failure less than its size promises.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use quorate_raft::types::{Membership, Peer};
use quorate_types::NodeId;
use tokio::time::timeout;

use super::MembershipChanges;
use crate::identity::calls::Via;

impl MembershipChanges {
    /// Returns a member that shares its listed address with another, and runs nowhere.
    pub(super) async fn displaced_member(&self, membership: &Membership) -> Option<NodeId> {
        let suspects: BTreeSet<_> = membership
            .nodes()
            .filter(|(_, peer)| self.base.config.peers.contains(&peer.peer_addr))
            .filter(|(id, peer)| shares_address(membership, **id, peer))
            .map(|(id, _)| *id)
            .collect();
        if suspects.is_empty() {
            return None;
        }

        let running = self.roll_call(membership).await?;
        suspects.difference(&running).next().copied()
    }

    /// Returns the running members, if one answers at every known address. A silent machine may have any member's volume.
    async fn roll_call(&self, membership: &Membership) -> Option<BTreeSet<NodeId>> {
        let of_members = membership.nodes().map(|(_, peer)| &peer.peer_addr);
        let addresses: BTreeSet<_> = of_members.chain(&self.base.config.peers).collect();

        let calls = addresses.iter().map(|address| self.calls.identify(Via::Anybody, address));
        let patience = self.leadership.timeouts().first_answers();
        let replies = timeout(patience, try_join_all(calls)).await.ok()?.ok()?;

        // A member may move to an address that only another member lists.
        let has_asked_all = replies.iter().flat_map(|reply| &reply.peers).all(|it| addresses.contains(it));
        let are_all_members = replies.iter().all(|reply| reply.cluster_id == self.base.cluster_id);

        let running = replies.iter().map(|reply| reply.member_id).collect();
        (has_asked_all && are_all_members).then_some(running)
    }
}

/// A member and its replacement do not count, because the promotion of the one removes the other.
fn shares_address(membership: &Membership, id: NodeId, peer: &Peer) -> bool {
    let others = || membership.nodes().filter(|(other, _)| **other != id).map(|(_, other)| other);
    let is_in_replacement = peer.replaces != 0 || others().any(|other| other.replaces == id);
    !is_in_replacement && others().any(|other| other.peer_addr == peer.peer_addr)
}
