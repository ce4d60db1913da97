//! Streams a backup to a file or an object store as it arrives.

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use object_store::{MultipartUpload, ObjectStoreExt};
use quorate_client::{BackupStream, env::blocking};
use quorate_store::state::snapshot::SnapshotError;
use quorate_types::Error;
use tokio::sync::mpsc;

use super::{Location, StorageError, reader::PartReader};

/// The part size for multipart uploads. Object stores accept up to 10,000 parts, so a backup can be
/// up to 156 GiB. About one part is held in memory.
const PART_BYTES: usize = 16 << 20;

/// The part size for local files. Each part is fsynced, because one large fsync would stall the log
/// of a member on the same disk.
const LOCAL_PART_BYTES: usize = 512 << 10;

/// The maximum number of received parts awaiting verification. Each is at most 1 MiB.
const UNVERIFIED_PARTS_MAX: usize = 4;

/// Why a backup was not saved.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// The member did not send the whole backup.
    #[error(transparent)]
    Receive(#[from] Error),
    /// The backup failed verification.
    #[error("the member sent a damaged backup: {0}")]
    Damaged(#[from] SnapshotError),
    /// The backup could not be written to its location.
    #[error(transparent)]
    Store(#[from] StorageError),
    /// The caller cancelled the backup.
    #[error("stopped by {0}; nothing was saved")]
    Stopped(String),
}

/// Writes the parts of a backup to `location`, and returns the result of `verify`.
///
/// `verify` reads the parts as they are uploaded. The backup appears at `location` only after verification
/// succeeds. After a failure, `location` still has its previous content, if any. If `stop` resolves first,
/// the backup is abandoned, and the error contains the reason that `stop` returned.
pub async fn save<T: Send + 'static>(
    parts: BackupStream,
    location: &Location,
    verify: impl FnOnce(PartReader) -> Result<T, SnapshotError> + Send + 'static,
    stop: impl Future<Output = String>,
) -> Result<T, SaveError> {
    let upload = location.store.put_multipart(&location.path).await;
    let mut upload = upload.map_err(|why| location.error("write", why))?;
    let written = tokio::select! {
        written = write(parts, location, &mut *upload, verify) => written,
        reason = stop => Err(SaveError::Stopped(reason)),
    };
    match written {
        Ok(verified) => {
            upload.complete().await.map_err(|why| location.error("write", why))?;
            Ok(verified)
        }
        Err(error) => {
            // Report the original error, not one from the abort. If the abort fails too, uploaded parts
            // remain in the store until its lifecycle rules delete them.
            let _ = upload.abort().await;
            Err(error)
        }
    }
}

async fn write<T: Send + 'static>(
    mut parts: BackupStream,
    location: &Location,
    upload: &mut dyn MultipartUpload,
    verify: impl FnOnce(PartReader) -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, SaveError> {
    let (unverified, mut received) = mpsc::channel::<Bytes>(UNVERIFIED_PARTS_MAX);
    let verified = blocking(move || verify(PartReader::new(move || Ok(received.blocking_recv()))));
    let part_bytes = if location.local.is_some() { LOCAL_PART_BYTES } else { PART_BYTES };
    let mut waiting = BytesMut::new();
    while let Some(part) = parts.try_next().await? {
        waiting.extend_from_slice(&part);
        if unverified.send(part).await.is_err() {
            // Verification failed. The error is returned below.
            break;
        }
        while waiting.len() >= part_bytes {
            let full = waiting.split_to(part_bytes).freeze();
            upload.put_part(full.into()).await.map_err(|why| location.error("write", why))?;
            location.sync_unfinished().await;
        }
    }
    drop(unverified);
    let verified = verified.await.map_err(|panic| Error::Stopped(panic.to_string()))??;
    upload.put_part(waiting.freeze().into()).await.map_err(|why| location.error("write", why))?;
    Ok(verified)
}
