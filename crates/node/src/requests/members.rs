//! Changes the cluster's members or its leader, and lets this member leave.

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use quorate_audit::AuditedCall;
use quorate_common::pb::v1::{ChangeMembersRequest, ChangeMembersResponse as ChangedMembers};
use quorate_raft::peer_clients::PeerClient;
use quorate_types::{CallOptions, Error, MemberChange, NodeId};
use tokio::time::{Instant, sleep};

use crate::{Node, leader::without_leaders_end};

/// The pause before a member asks again to be removed.
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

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
            if change == MemberChange::Upgrade && !node.leadership.leads() {
                // A leader of an older version would report success, because it knows of no newer format.
                node.changes.check_versions(true).await?;
            }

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
            let attempt = || {
                call.outcome("the membership change", node.leadership.call_leader(call, &here, &there))
                    .map(|changed| changed?.map_err(without_leaders_end))
            };
            let changed = self.outlast(call, attempt).await;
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

    /// Hands the program's locks over, and removes this member from its cluster.
    pub fn leave(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.inner.changes.check_others_suffice().await?;

            // The locks end first, because a removed member can no longer release them.
            let deadline = Instant::now() + self.config().shutdown_timeout;
            let left = match self.inner.holders.dismiss(deadline).await {
                0 => self.remove_itself().await,
                leases => Err(Error::ChangeRefused(format!(
                    "the program still has locks or leases ({leases}) after shutdown_timeout: drop them, and leave again"
                ))),
            };

            if left.is_err() {
                self.inner.holders.readmit();
            }
            left
        })
    }

    /// Repeats the request for up to `default_timeout`, for example while another member leaves.
    async fn remove_itself(&self) -> Result<(), Error> {
        let id = self.id();
        let deadline = Instant::now() + self.config().default_timeout;

        loop {
            let removed = if self.inner.base.lifecycle.is_ready() {
                self.change_members(MemberChange::Remove(id), false, CallOptions::default()).await
            } else {
                // It may still be replacing a member, which would then stay behind.
                Err(Error::NotReady("it cannot leave its cluster yet".to_owned()))
            };

            // The answer can be lost, because nobody talks to a removed member.
            if removed.is_ok() || self.is_removed() || *self.inner.peer_clients.removal().borrow() {
                return self.inner.identity.record_removed().map_err(Error::from);
            }

            self.inner.base.lifecycle.end().check()?;
            if removed.as_ref().is_err_and(Error::is_invalid) || Instant::now() >= deadline {
                return removed.map(drop);
            }
            sleep(LEAVE_RETRY_INTERVAL).await;
        }
    }

    /// Returns the peer address of member `id` if that member, or any other, has it in its `peers`. After its
    /// removal, such a replica asks to join again whenever it starts.
    pub async fn listed_address(&self, id: NodeId) -> Option<String> {
        self.inner.changes.listed_address(id).await
    }
}
