//! Handles the new address that a member announces. The `IdentityMonitor` decides whether following it is safe. While there is a
//! leader, it alone asks, and the others learn the address from the log.

use quorate_types::{Error, NodeId};

use super::MembershipChanges;
use crate::leader::Leader;

impl MembershipChanges {
    /// Fails unless the member `id` may move from `old` to `new`. `announcer` is the process that has asked.
    pub(super) async fn follow_move(
        &self,
        id: NodeId,
        old: &str,
        new: &str,
        announcer: u64,
    ) -> Result<(), Error> {
        if self.other_leader().is_some_and(|leader| leader != id) {
            return Ok(());
        }
        self.identity_monitor.follow_move(id, old, new, announcer).await
    }

    /// Forgets the moves that the log does not have, once another member leads. That leader may have refused them.
    pub(super) fn leave_moves_to_leader(&self) {
        if let Some(leader) = self.other_leader() {
            self.members.forget_announced_except([leader, self.base.config.id]);
        }
    }

    /// Returns the leader, if this member follows one and is in contact with it.
    fn other_leader(&self) -> Option<NodeId> {
        let Leader::Other(id, _) = self.leadership.leader() else { return None };
        let age = self.leadership.leader_contact_age()?;
        (age < self.leadership.timeouts().answer()).then_some(id)
    }
}
