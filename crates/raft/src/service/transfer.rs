//! Receives a leader's request to hand over leadership.

use openraft::errors::RaftError;
use quorate_types::NodeId;

use super::{LeaderHandler, PeerContext};
use crate::types::{AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, TypeConfig};

/// Passes the request to Raft. The successor campaigns once it has the leader's whole log on disk.
///
/// After a restart, Raft learns what is on disk only from an append, and a leader that is handing over sends no
/// heartbeats (hazard H18 in ADR 0002). So the request also serves as the successor's first heartbeat.
pub(super) async fn receive<L: LeaderHandler>(
    context: &PeerContext<L>,
    me: NodeId,
    request: TransferLeaderRequest,
) -> Result<TransferLeaderResponse, RaftError<TypeConfig>> {
    context.leader.expect_successor();
    let flushed = context.raft.watch_log_progress().get().and_then(|progress| progress.last_log_id);
    if *request.to_node_id() == me && flushed.is_none() {
        // Raft refuses the heartbeat if entries are missing. The leader still sends those.
        let _ = context.raft.append_entries(as_heartbeat(&request)).await?;
    }
    Ok(context.raft.handle_transfer_leader(request).await?)
}

fn as_heartbeat(request: &TransferLeaderRequest) -> AppendEntriesRequest {
    AppendEntriesRequest {
        vote: *request.from_leader(),
        prev_log_id: request.last_log_id().copied(),
        entries: Vec::new(),
        leader_commit: None,
    }
}
