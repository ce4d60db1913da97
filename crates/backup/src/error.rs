//! Why a backup was not saved.

use quorate_store::state::snapshot::SnapshotError;
use quorate_types::Error;

use super::StorageError;

/// Why a backup was not saved.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// The location cannot take a backup.
    #[error("cannot save a backup to {location}: {why}")]
    Unsuitable { location: String, why: &'static str },
    /// The member did not send the whole backup.
    #[error(transparent)]
    Receive(#[from] Error),
    /// The backup failed verification.
    #[error("the member sent a damaged backup: {0}")]
    Damaged(SnapshotError),
    /// The member is newer than this program.
    #[error("cannot verify the member's backup: {0}")]
    UnknownFormat(SnapshotError),
    /// The backup could not be written to its location.
    #[error(transparent)]
    Store(#[from] StorageError),
    /// The caller cancelled the backup.
    #[error("stopped by {0}; nothing was saved")]
    Stopped(String),
}

impl From<SnapshotError> for SaveError {
    fn from(error: SnapshotError) -> SaveError {
        match error {
            SnapshotError::UnknownFormat { .. } => SaveError::UnknownFormat(error),
            error => SaveError::Damaged(error),
        }
    }
}
