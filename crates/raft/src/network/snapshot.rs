//! Streams a snapshot file to a follower.

use std::{
    fs::File,
    io::{self, Read},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use quorate_telemetry::warn;
use tokio::sync::mpsc::{self, error::SendTimeoutError};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    codec,
    peer_clients::PeerClient,
    runtime::on_disk,
    snapshots::{SnapshotFile, SnapshotStore},
    types::{Snapshot, Vote},
    wire as pb,
};

/// The number of snapshot bytes per message.
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// The number of chunks to read ahead.
const SNAPSHOT_CHUNKS_AHEAD: usize = 2;
/// A snapshot transfer fails if no chunk can be sent for this long. There is no overall deadline,
/// so a large snapshot can still be sent over a slow network.
const SNAPSHOT_IDLE_MAX: Duration = Duration::from_secs(15);
/// The base timeout for the receiver to verify, load and acknowledge a snapshot. The full timeout adds the
/// time needed to process the snapshot at [`SNAPSHOT_INSTALL_BYTES_PER_SEC`].
const SNAPSHOT_INSTALL: Duration = Duration::from_secs(300);
/// A rate at which even a slow disk can install a snapshot.
const SNAPSHOT_INSTALL_BYTES_PER_SEC: u64 = 2 << 20;

/// Checks a snapshot that the receiver has rejected as damaged. If the file itself is damaged, it is set
/// aside, and Raft retries with a new snapshot. Without this check, the damaged file would be resent forever.
pub async fn check_rejected(snapshots: Arc<SnapshotStore>, file: SnapshotFile) {
    let checked = on_disk(move || snapshots.set_aside_if_damaged(&file, SnapshotFile::verify)).await;
    if let Err(error) = checked {
        warn!(%error, "cannot read the snapshot that the receiver reported as damaged");
    }
}

/// Streams a snapshot file and waits for the answer.
pub async fn send_snapshot(
    client: PeerClient,
    vote: Vote,
    snapshot: Snapshot<SnapshotFile>,
) -> Result<pb::SnapshotReply, Status> {
    let path = snapshot.snapshot.path().to_owned();
    // Get the size from the open handle: the file may have been replaced by a smaller snapshot of the same
    // entries.
    let opened = on_disk(move || File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)))).await;
    let (size, file) = opened.map_err(|e| Status::unavailable(format!("cannot open the snapshot: {e}")))?;
    let head = codec::snapshot_head(vote, &snapshot.meta, size);
    let (chunks, stream) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD);
    let request = client.leader_request(ReceiverStream::new(stream));
    let mut grpc = client.paced();
    let mut answer = pin!(grpc.snapshot(request));
    let reply = tokio::select! {
        // The receiver can reject the snapshot before the transfer completes.
        reply = &mut answer => reply,
        fed = feed(file, head, chunks) => {
            fed.map_err(Status::unavailable)?;
            let limit = install_limit(size);
            let late = |_| Status::unavailable(format!("no reply to the snapshot within {limit:?}"));
            tokio::time::timeout(limit, answer).await.map_err(late)?
        }
    };
    reply.map(tonic::Response::into_inner)
}

/// Returns how long the receiver may take to install a snapshot of `size` bytes.
fn install_limit(size: u64) -> Duration {
    SNAPSHOT_INSTALL + Duration::from_secs(size / SNAPSHOT_INSTALL_BYTES_PER_SEC)
}

/// Sends a file over the stream. Returns early if the receiver has already answered.
async fn feed(
    mut file: File,
    head: pb::SnapshotHead,
    chunks: mpsc::Sender<pb::SnapshotChunk>,
) -> Result<(), String> {
    use pb::snapshot_chunk::Part;
    let mut part = Part::Head(head);
    loop {
        match chunks.send_timeout(pb::SnapshotChunk { part: Some(part) }, SNAPSHOT_IDLE_MAX).await {
            Ok(()) => {}
            Err(SendTimeoutError::Closed(_)) => return Ok(()),
            Err(SendTimeoutError::Timeout(_)) => {
                return Err(format!("the receiver accepted no data for {SNAPSHOT_IDLE_MAX:?}"));
            }
        }
        let data;
        (file, data) = read_chunk(file).await.map_err(|e| format!("cannot read the snapshot: {e}"))?;
        if data.is_empty() {
            return Ok(());
        }
        part = Part::Data(data.into());
    }
}

/// Reads the next chunk of a file. Returns an empty chunk at EOF.
async fn read_chunk(file: File) -> io::Result<(File, Vec<u8>)> {
    on_disk(move || {
        let mut data = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
        (&file).take(SNAPSHOT_CHUNK_BYTES as u64).read_to_end(&mut data)?;
        Ok((file, data))
    })
    .await
}
