//! `Maintenance.Snapshot`: a Quorate backup in the format that `etcdctl snapshot save` expects.
//!
//! The file is padded to a multiple of 512 bytes and followed by its SHA-256, because the client checks both.
//! `quorate restore` ignores the padding and the checksum.

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::BackupStream;
use quorate_types::Error;
use ring::digest::{Context, SHA256};
use tonic::Status;

use super::{super::Messages, Etcd, VERSION, call::EtcdCall, error::EtcdError, pb};

/// The approximate size of a part.
const PART_BYTES: usize = 1 << 20;

/// The snapshot is padded to a multiple of this size before the checksum is appended.
const BLOCK_BYTES: u64 = 512;

/// A snapshot that is being sent.
struct Snapshot {
    parts: BackupStream,
    call: EtcdCall,
    sha256: Context,
    sent_bytes: u64,
    /// The estimated size. The actual size is not known until the stream ends.
    total_bytes: u64,
    state: State,
}

/// What the next part contains.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Data,
    Checksum,
    Done,
}

impl Etcd {
    /// Streams a snapshot until it is complete or the deadline passes.
    pub(super) async fn snapshot(&self, call: EtcdCall) -> Result<Messages<pb::SnapshotResponse>, EtcdError> {
        let consistency = call.consistency(false);
        let parts = self.node(&call).backup(consistency, call.options()?).await?.parts;
        let total_bytes = self.node.status().await.state_bytes;

        let sha256 = Context::new(&SHA256);
        let snapshot = Snapshot { parts, call, sha256, sent_bytes: 0, total_bytes, state: State::Data };
        let parts = stream::try_unfold(snapshot, Snapshot::next);
        Ok(parts.enumerate().map(|(number, part)| part.map(|part| with_version(part, number))).boxed())
    }
}

/// Sets the version in the first part, as etcd does.
fn with_version(part: pb::SnapshotResponse, number: usize) -> pb::SnapshotResponse {
    let version = if number == 0 { VERSION.to_owned() } else { String::new() };
    pb::SnapshotResponse { version, ..part }
}

impl Snapshot {
    /// Returns the next part, or `None` after the checksum.
    async fn next(mut self) -> Result<Option<(pb::SnapshotResponse, Snapshot)>, Status> {
        let mut blob = BytesMut::new();
        while blob.len() < PART_BYTES && self.state == State::Data {
            let next = self.call.context.next_chunk(self.parts.try_next()).await.flatten();
            match next.map_err(|error: Error| self.call.status(error))? {
                Some(part) => blob.extend_from_slice(&part),
                None => self.state = State::Checksum,
            }
        }

        // The checksum has a part of its own, after all the data.
        if blob.is_empty() {
            if self.state == State::Done {
                return Ok(None);
            }
            self.state = State::Done;
            let blob = self.end();
            return Ok(Some((pb::SnapshotResponse { blob, ..Default::default() }, self)));
        }

        self.sha256.update(&blob);
        self.sent_bytes += blob.len() as u64;

        let remaining_bytes = match self.state {
            State::Data => self.total_bytes.saturating_sub(self.sent_bytes).max(1),
            _ => 0,
        };
        Ok(Some((pb::SnapshotResponse { blob: blob.freeze(), remaining_bytes, ..Default::default() }, self)))
    }

    /// Returns the padding and the checksum.
    fn end(&mut self) -> Bytes {
        let padding = self.sent_bytes.next_multiple_of(BLOCK_BYTES) - self.sent_bytes;
        let mut end = vec![0; padding as usize];
        self.sha256.update(&end);
        end.extend_from_slice(self.sha256.clone().finish().as_ref());
        end.into()
    }
}
