//! The members of the cluster, as of the last entry that this member has applied.
//!
//! openraft also tracks the current members, but does not remember removed ones. Ids are assigned in
//! ascending order and never reused. Any id that has been assigned but is not in the membership therefore
//! belongs to a removed member.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use quorate_store::state::{self, Operation, Rules};
use quorate_types::{Error, NodeId};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

use super::{
    codec::{CodecError, decode_membership},
    format,
    types::{Membership, Peer},
};

/// The members and their addresses. The state machine updates them.
#[derive(Debug, Default)]
pub struct Members {
    known: RwLock<Known>,
    changing: AsyncMutex<()>,
}

#[derive(Debug, Default)]
struct Known {
    peers: BTreeMap<NodeId, Peer>,
    /// The peer addresses that members have announced, and that no applied membership has yet.
    announced: BTreeMap<NodeId, String>,
    /// The last new address that each member has announced, whether or not it was accepted.
    claimed: BTreeMap<NodeId, String>,
    /// The highest id that the cluster has ever assigned.
    highest_id: NodeId,
}

impl Known {
    /// Records a membership and the highest previously assigned id. Returns the new highest id.
    fn update(&mut self, membership: &Membership, highest_id: NodeId) -> NodeId {
        let peers: BTreeMap<_, _> = membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
        self.announced.retain(|id, _| {
            self.peers.get(id).zip(peers.get(id)).is_some_and(|(old, new)| old.peer_addr == new.peer_addr)
        });
        self.claimed.retain(|id, _| peers.contains_key(id));
        self.peers = peers;
        let newest = self.peers.keys().next_back().copied().unwrap_or(0);
        self.highest_id = self.highest_id.max(newest).max(highest_id);
        self.highest_id
    }
}

/// Whether an id belongs to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    /// The id belongs to a member.
    Member,
    /// The id is higher than any known id. This member may not yet have applied the entry that adds it.
    Unknown,
    /// The id belonged to a member that was removed. It is never assigned again.
    Removed,
}

impl Members {
    /// Returns a guard to hold during a membership change, or `None` if another change is in progress.
    pub fn begin_change(&self) -> Option<MutexGuard<'_, ()>> {
        self.changing.try_lock().ok()
    }

    /// Like [`begin_change`](Self::begin_change), but waits for the change in progress to end.
    pub async fn queue_change(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Records the membership of an entry. Returns the highest id that was ever assigned.
    pub fn update(&self, membership: &Membership) -> NodeId {
        self.known.write().update(membership, 0)
    }

    /// Replaces the members with those in a stored state, such as a snapshot.
    pub fn replace(&self, stored: Option<state::Membership>) -> Result<(), CodecError> {
        let Some((_, encoded)) = stored else { return Ok(()) };
        let (membership, highest_id) = decode_membership(encoded)?;
        self.known.write().update(&membership, highest_id);
        Ok(())
    }

    /// Uses the address that a member has announced, until a membership changes its address. Otherwise the
    /// leader might not reach enough members to commit the address change.
    pub fn use_announced(&self, id: NodeId, peer_addr: String) {
        self.known.write().announced.insert(id, peer_addr);
    }

    /// Returns to the membership's addresses for all members but `kept`.
    pub fn forget_announced_except(&self, kept: [NodeId; 2]) {
        self.known.write().announced.retain(|id, _| kept.contains(id));
    }

    /// Remembers the address that a member has announced, without using it.
    pub fn note_claimed(&self, id: NodeId, peer_addr: String) {
        self.known.write().claimed.insert(id, peer_addr);
    }

    pub fn claimed_addr(&self, id: NodeId) -> Option<String> {
        self.known.read().claimed.get(&id).cloned()
    }

    /// Returns the peer address of a member.
    pub fn peer_addr(&self, id: NodeId) -> Option<String> {
        let known = self.known.read();
        known.announced.get(&id).or_else(|| Some(&known.peers.get(&id)?.peer_addr)).cloned()
    }

    /// Checks that every member's log format supports `operation`.
    pub fn check_format(&self, operation: &Operation) -> Result<(), Error> {
        let needed = format::first_format(operation);
        if needed == 1 {
            return Ok(());
        }
        let known = self.known.read();
        match known.peers.iter().find(|(_, peer)| peer.format < needed) {
            None => Ok(()),
            Some((id, _)) => Err(Error::ChangeRefused(format!(
                "member {id} may run an older version, which cannot read this operation. Once all members are \
                 upgraded, run `quorate upgrade`"
            ))),
        }
    }

    /// Returns the newest log format that all members are known to support.
    pub fn log_format(&self) -> u32 {
        format::of_cluster(self.known.read().peers.values())
    }

    /// Returns the rules by which the next entry is applied, or `None` if this version does not know them.
    pub fn rules(&self) -> Option<Rules> {
        Rules::of_format(self.log_format())
    }

    /// Returns the highest id that the cluster has ever assigned.
    pub fn highest_id(&self) -> NodeId {
        self.known.read().highest_id
    }

    /// Returns the ids of the current members.
    pub fn ids(&self) -> Vec<NodeId> {
        self.known.read().peers.keys().copied().collect()
    }

    /// Returns whether an id belongs to a current member, a removed member, or neither.
    pub fn status(&self, id: NodeId) -> MemberStatus {
        let known = self.known.read();
        match known.peers.contains_key(&id) {
            true => MemberStatus::Member,
            false if id > known.highest_id => MemberStatus::Unknown,
            false => MemberStatus::Removed,
        }
    }
}

/// The refusal of a membership change while another one runs.
pub fn in_progress() -> Error {
    Error::ChangeRefused("another change is in progress: try again when it is done".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership(ids: &[NodeId]) -> Membership {
        let peers: BTreeMap<_, _> = ids.iter().map(|id| (*id, Peer::default())).collect();
        Membership::new(vec![ids.iter().copied().collect()], peers).expect("a membership")
    }

    #[test]
    fn a_member_can_announce_an_address_before_its_entry_is_applied() {
        let members = Members::default();
        members.update(&membership(&[1, 2, 3]));
        members.use_announced(4, "moved:7501".to_owned());
        assert_eq!(members.peer_addr(4).as_deref(), Some("moved:7501"));
        assert_eq!(members.status(4), MemberStatus::Unknown);
    }

    #[test]
    fn the_id_of_a_removed_member_is_never_reused() {
        let members = Members::default();
        assert_eq!(members.status(1), MemberStatus::Unknown, "nothing is applied yet");
        assert_eq!(members.update(&membership(&[1, 2, 3])), 3);
        assert_eq!(members.status(4), MemberStatus::Unknown, "the entry that adds it may follow");
        members.update(&membership(&[1, 2, 3, 4]));
        assert_eq!(members.status(4), MemberStatus::Member);
        assert_eq!(members.update(&membership(&[1, 2])), 4);
        assert_eq!(members.status(4), MemberStatus::Removed);
        assert_eq!(members.highest_id(), 4);
    }
}
