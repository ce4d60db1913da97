//! Changes the cluster's members for the embedding program, and lets its member leave.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_client::backend::Reply;
use quorate_common::pb::v1::ChangeMembersResponse as ChangedMembers;
use quorate_types::{CallOptions, Error, ErrorClass, MemberChange};
use tokio::time::{Instant, sleep};

use super::Embedded;

/// The pause before a member asks again to be removed.
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Embedded {
    pub fn change_members(
        &self,
        change: MemberChange,
        force: bool,
        options: CallOptions,
    ) -> Reply<'static, ChangedMembers> {
        self.call(options, move |node, options| node.change_members(change.clone(), force, options))
    }

    /// Hands the program's locks over, and removes this member from its cluster.
    pub fn leave(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.node.inner.changes.check_others_suffice().await?;

            // The locks end first, because a removed member can no longer release them.
            let deadline = Instant::now() + self.node.config().shutdown_timeout;
            let left = match self.state().holders.dismiss(deadline).await {
                0 => self.remove_itself().await,
                leases => Err(Error::ChangeRefused(format!(
                    "the program still has locks or leases ({leases}) after shutdown_timeout: drop them, and leave again"
                ))),
            };

            if left.is_err() {
                self.state().holders.readmit();
            }
            left
        })
    }

    /// Repeats the request for up to `default_timeout`, for example while another member leaves.
    async fn remove_itself(&self) -> Result<(), Error> {
        let id = self.node.id();
        let deadline = Instant::now() + self.node.config().default_timeout;

        loop {
            let removed = if self.node.inner.base.lifecycle.is_ready() {
                self.change_members(MemberChange::Remove(id), false, CallOptions::default()).await
            } else {
                // It may still be replacing a member, which would then stay behind.
                Err(Error::NotReady("it cannot leave its cluster yet".to_owned()))
            };

            // The answer can be lost, because nobody talks to a removed member.
            if removed.is_ok() || self.node.is_removed() || *self.node.inner.peer_clients.removal().borrow() {
                return self.node.inner.identity.record_removed().map_err(Error::from);
            }

            self.node.inner.base.lifecycle.end().check()?;
            if removed.as_ref().is_err_and(Error::is_invalid) || Instant::now() >= deadline {
                return removed.map(drop);
            }
            sleep(LEAVE_RETRY_INTERVAL).await;
        }
    }
}
