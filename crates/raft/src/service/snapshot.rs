//! Receives a snapshot from the leader: writes it to a temporary file, checks it, and passes it to
//! Raft.

use std::{
    fs::File,
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use openraft::async_runtime::WatchReceiver;
use quorate_common::env::blocking;
use quorate_types::NodeId;
use tonic::{Status, Streaming};

use super::{LeaderHandler, PeerContext, fatal, refuse, validate::Validator};
use crate::{
    runtime::on_disk,
    snapshots::SnapshotFile,
    types::{Snapshot, SnapshotMeta},
    wire::{self as pb, snapshot_chunk::Part},
};

/// The longest wait for the next chunk. The call has no deadline, so only this timeout and the
/// announced size limit a transfer. The sender gives up sooner.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// Installing a snapshot takes this many times its size on disk: one copy for the file and the rest
/// for the new state, which the engine stores less compactly.
const INSTALL_COPIES: u64 = 3;

/// Receives one snapshot and installs it. Refuses it before any data arrives if there is no space.
pub async fn receive<L: LeaderHandler>(
    context: &PeerContext<L>,
    me: NodeId,
    validator: Validator,
    leader_address: String,
    mut chunks: Streaming<pb::SnapshotChunk>,
) -> Result<pb::SnapshotReply, Status> {
    let head = match next(&mut chunks).await? {
        Some(Part::Head(head)) => head,
        _ => return Err(Status::invalid_argument("a snapshot must begin with its head")),
    };
    let size = head.size;
    let applied = context.raft.metrics().borrow_watched().last_applied;
    let (vote, meta) = validator.snapshot(head, applied).map_err(Status::invalid_argument)?;
    (context.leader_contact)();
    context.space.check_snapshot(size.saturating_mul(INSTALL_COPIES)).map_err(|e| refuse(e.on(me)))?;
    let file = TemporaryFile(context.snapshots.temporary_path());
    store(&file.0, size, &mut chunks).await?;
    let snapshot = verify(&file, &meta).await?;

    // Unlike an append, a snapshot does not show whether it would overwrite entries that its sender has never had.
    context.leader.compare_log(validator.from, &leader_address).await.map_err(refuse)?;

    context.leader.expect_snapshot(meta.last_log_id.map_or(0, |at| at.index())).await.map_err(refuse)?;
    let raft = context.raft.clone();
    // This call is dropped if the sender hangs up, for example when the leader steps down. Raft would carry
    // on with the installation and fail if the file had been deleted, so a separate task owns the file.
    let installing = tokio::spawn(async move {
        let _file = file;
        raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await
    });
    let response = installing.await.map_err(fatal)?.map_err(fatal)?;
    Ok(pb::SnapshotReply { vote: Some(response.vote.into()), promise_ms: context.promise_ms() })
}

/// A file that is removed when this is dropped, unless it was published.
struct TemporaryFile(PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // A published file was renamed, so there is nothing to remove.
        let _ = std::fs::remove_file(&self.0);
    }
}

async fn next(chunks: &mut Streaming<pb::SnapshotChunk>) -> Result<Option<Part>, Status> {
    let late = |_| Status::deadline_exceeded(format!("no snapshot data for {IDLE_MAX:?}"));
    let chunk = tokio::time::timeout(IDLE_MAX, chunks.message()).await.map_err(late)??;
    Ok(chunk.and_then(|chunk| chunk.part))
}

/// Writes the stream to a file. Fails unless it has exactly the announced size.
async fn store(path: &Path, size: u64, chunks: &mut Streaming<pb::SnapshotChunk>) -> Result<(), Status> {
    let path = path.to_owned();
    let failed = |error| Status::unavailable(format!("cannot write the snapshot: {error}"));
    let mut file = on_disk(move || File::create(path)).await.map_err(failed)?;
    let mut written = 0;
    while let Some(part) = next(chunks).await? {
        let Part::Data(data) = part else {
            return Err(Status::invalid_argument("a snapshot must have only one head"));
        };
        written += data.len() as u64;
        if written > size {
            return Err(Status::invalid_argument(format!("the snapshot exceeds the {size} bytes announced")));
        }
        file = on_disk(move || (&file).write_all(&data).map(|()| file)).await.map_err(failed)?;
    }
    if written < size {
        return Err(Status::data_loss(format!("the snapshot ended after {written} of {size} bytes")));
    }
    Ok(())
}

/// Verifies the whole file against the announced metadata before Raft sees it: inconsistent
/// metadata would make openraft panic (hazard H8 in ADR 0002).
async fn verify(file: &TemporaryFile, meta: &SnapshotMeta) -> Result<SnapshotFile, Status> {
    let snapshot = SnapshotFile::open(file.0.clone()).map_err(fatal)?;
    let checked = snapshot.clone();
    match blocking(move || checked.verify()).await.map_err(fatal)? {
        Ok(found) if found == *meta => Ok(snapshot),
        Ok(_) => Err(Status::data_loss("the snapshot file does not match the announced metadata")),
        Err(error) => Err(Status::data_loss(format!("damaged snapshot: {error}"))),
    }
}
