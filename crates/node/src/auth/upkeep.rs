//! What a member does when the users or roles change.

use std::{sync::Arc, time::Duration};

use quorate_raft::format::ROTATION_FORMAT;
use quorate_telemetry::debug;
use quorate_types::{CallOptions, Error};
use tokio::{sync::Notify, time::timeout_at};

use crate::{Inner, Node};

/// How often the leader checks whether the signing key must be replaced.
const KEY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Makes idle watches check their permission after each change, and the peer port its protection.
pub async fn follow_changes(node: Arc<Inner>, changed: Arc<Notify>) -> ! {
    loop {
        node.gate.note_auth_change();
        if node.state.is_auth_enabled() {
            node.watches.wake_all();
        }
        while timeout_at(node.base.next_tick(KEY_CHECK_INTERVAL), changed.notified()).await.is_err() {
            if let Err(error) = replace_discarded_key(&node).await {
                debug!(%error, "cannot replace the signing key yet");
            }
        }
    }
}

/// Creates a signing key if the removal of a member has discarded it. This cannot wait for the next login, because
/// operators must be able to log in after the quorum is lost.
async fn replace_discarded_key(node: &Arc<Inner>) -> Result<(), Error> {
    if !node.leadership.leads() {
        return Ok(());
    }
    let (auth, ids) = (node.state.auth(), node.members.ids());
    let has_lost_member = node.members.highest_id() > ids.len() as u64;
    let is_discarded = auth.is_enabled() && auth.signing_key().is_none() && has_lost_member;
    if is_discarded && node.members.log_format() >= ROTATION_FORMAT && ids.contains(&node.base.config.id) {
        Node::trusted(node.clone()).create_signing_key(CallOptions::default()).await?;
    }
    Ok(())
}
