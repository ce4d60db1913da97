//! Keeps the identity file in step with the cluster.

use std::sync::Arc;

use quorate_raft::format::FENCED_FORMAT;
use quorate_telemetry::warn;

use super::{bootstrap::Bootstrap, contradictions::ClusterGuard};
use crate::applied::ApplyProgress;

/// Marks the data directory once the cluster has a log format that older versions would misread.
pub async fn fence_older_versions(guard: Arc<ClusterGuard>, applied: Arc<ApplyProgress>) {
    let mut progress = applied.progress.clone();
    let is_upgraded = progress.wait_for(|_| guard.members.log_format() >= FENCED_FORMAT).await.is_ok();
    if is_upgraded
        && let Err(error) = guard.bootstrap.record(&guard.base.lifecycle, Bootstrap::record_fence).await
    {
        // Older versions still refuse the membership, with a less helpful message.
        warn!(%error, "cannot record the new format of the data directory");
    }
}
