//! Keeps the identity file in step with the cluster.

use std::sync::Arc;

use quorate_raft::{format::FENCED_FORMAT, members::Members};
use quorate_telemetry::warn;

use super::identity_file::IdentityFile;
use crate::{applied::ApplyProgress, base::Base};

/// Marks the data directory once the cluster has a log format that older versions would misread.
pub async fn fence_older_versions(
    base: Arc<Base>,
    file: Arc<IdentityFile>,
    members: Arc<Members>,
    applied: Arc<ApplyProgress>,
) {
    let mut progress = applied.changes();
    let is_upgraded = progress.wait_for(|_| members.log_format() >= FENCED_FORMAT).await.is_ok();
    if is_upgraded && let Err(error) = file.record(&base.lifecycle, IdentityFile::record_fence).await {
        // Older versions still refuse the membership, with a less helpful message.
        warn!(%error, "cannot record the new format of the data directory");
    }
}
