//! Verifies and writes a backup as it arrives.

use bytes::{Bytes, BytesMut};
use futures::{TryStreamExt, stream::BoxStream};
use quorate_common::env::blocking;
use quorate_store::state::snapshot::SnapshotError;
use quorate_types::Error;
use tokio::sync::mpsc;

use super::{SaveError, Sink, reader::PartReader};

/// The maximum number of received parts awaiting verification. Each is at most 1 MiB.
const UNVERIFIED_PARTS_MAX: usize = 4;

/// Writes the parts of a backup to `sink`, and returns the result of `verify`.
///
/// `verify` reads the parts as they are written. A file or an object appears only after verification
/// succeeds, and a stream gets its last part only then. After a failure, the location still has its previous
/// content, if any. If `stop` resolves first, the backup is abandoned, and the error contains the reason that
/// `stop` returned.
pub async fn save<T: Send + 'static>(
    parts: BoxStream<'static, Result<Bytes, Error>>,
    mut sink: Sink,
    verify: impl FnOnce(PartReader) -> Result<T, SnapshotError> + Send + 'static,
    stop: impl Future<Output = String>,
) -> Result<T, SaveError> {
    let written = tokio::select! {
        written = write(parts, &mut sink, verify) => written,
        reason = stop => Err(SaveError::Stopped(reason)),
    };
    match written {
        Ok(_) => sink.complete().await?,
        Err(_) => sink.abort().await,
    }
    written
}

async fn write<T: Send + 'static>(
    mut parts: BoxStream<'static, Result<Bytes, Error>>,
    sink: &mut Sink,
    verify: impl FnOnce(PartReader) -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, SaveError> {
    let (unverified, mut received) = mpsc::channel::<Bytes>(UNVERIFIED_PARTS_MAX);
    let verified = blocking(move || verify(PartReader::new(move || Ok(received.blocking_recv()))));
    let part_bytes = sink.part_bytes();
    let mut waiting = BytesMut::new();
    while let Some(part) = parts.try_next().await? {
        waiting.extend_from_slice(&part);
        if unverified.send(part).await.is_err() {
            // Verification failed. The error is returned below.
            break;
        }
        while waiting.len() > part_bytes {
            sink.put(waiting.split_to(part_bytes).freeze()).await?;
        }
    }
    drop(unverified);
    let verified = verified.await.map_err(|panic| Error::Stopped(panic.to_string()))??;
    sink.put(waiting.freeze()).await?;
    Ok(verified)
}
