//! Changes the cluster's members or its leader.

use futures::future::BoxFuture;
use quorate_audit::AuditedCall;
use quorate_common::pb::v1::{ChangeMembersRequest, ChangeMembersResponse as ChangedMembers};
use quorate_raft::peer_clients::PeerClient;
use quorate_types::{CallOptions, Error, MemberChange, NodeId};

use crate::{Node, leader::without_leaders_end};

impl Node {
    /// Changes the cluster's membership or leader.
    pub fn change_members(
        &self,
        change: MemberChange,
        force: bool,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<ChangedMembers, Error>> {
        Box::pin(async move {
            let node = &self.inner;
            let call = &self.enter(options).await?;

            let change = node.changes.with_plain_addresses(change)?;

            let request = ChangeMembersRequest { change: Some(change.clone().into()), force };
            let there = |_, mut client: PeerClient| {
                let request = request.clone();
                async move { client.change_members(request, &call.caller, &call.request_id, call.left()).await }
            };
            let here = || node.changes.change_members_here(&change, force, call);

            let audit =
                |audited| AuditedCall::member_change(audited, &change, self.caller.name(), &call.request_id);
            let mut line = self.audited.as_ref().map(audit);

            // Wait for the answer even if the leader changes, because only the answer shows whether the change
            // took effect.
            let changing = node.leadership.call_leader(call, &here, &there);
            let changed = call.outcome("the membership change", changing).await;
            let changed = changed.and_then(|changed| changed.map_err(without_leaders_end));
            if let Some(line) = &mut line {
                line.ended(&changed);
            }
            changed
        })
    }

    /// Hands leadership to a reachable voter, and returns the id of the new leader.
    pub fn transfer_leadership(&self) -> BoxFuture<'_, Result<NodeId, Error>> {
        Box::pin(async move {
            let timeout = Some(self.inner.leadership.handover_timeout());
            let call = self.enter(CallOptions { timeout, ..CallOptions::default() }).await?;
            self.inner.changes.hand_over_to(0, &call).await.map(|handed| handed.id)
        })
    }

    /// Returns the peer address of member `id` if that member, or any other, has it in its `peers`. After its
    /// removal, such a replica asks to join again whenever it starts.
    pub async fn listed_address(&self, id: NodeId) -> Option<String> {
        self.inner.changes.listed_address(id).await
    }
}
