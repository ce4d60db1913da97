//! Why a data directory cannot be used. [`DataError::explain`] alone chooses the cause and the advice, so that one mistake
//! gets one answer, whichever file it shows in.

use std::{
    error::Error as StdError,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use quorate_config::blame_data_dir;
use quorate_store::io_error_in;
use quorate_types::LogId;

use super::{contents::older_data, permissions, sandbox};
use crate::{
    lifecycle::Failure,
    start_error::{IoOrigin, StartCause, StartError},
};

pub type BoxError = Box<dyn StdError + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum DataError {
    /// An operation on a file or a folder has failed.
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    /// The data cannot be set aside.
    #[error("cannot move the data to {}: {source}", to.display())]
    Move { to: PathBuf, source: io::Error },
    /// The log, the state or a snapshot cannot be used. `source` may have an I/O error inside.
    #[error("{context}: {source}")]
    Store { context: String, source: BoxError },
    /// The log lacks entries that the member had acknowledged. This is as dangerous as a voter
    /// whose disk was wiped.
    #[error(
        "the Raft log has lost entries that this member had acknowledged: {why}. Continuing without them could \
         lose acknowledged writes. Restore the whole data directory as it was when the member \
         stopped, or leave the member out (docs/runbook.md, \"Lost log entries\")"
    )]
    LostEntries {
        /// The evidence for the loss.
        why: String,
        /// One of the lost entries, if known.
        entry: Option<LogId>,
    },
    /// A check before or during the recovery has failed.
    #[error("{0}")]
    Unrecoverable(String),
    /// The directory does not fit the settings, or must never be served again.
    #[error("{0}")]
    Unfit(String),
    /// Raft or a background task has failed, which need not be the fault of the data directory.
    #[error("{}", .0.reason)]
    Reported(Failure),
}

impl DataError {
    pub fn file(action: &'static str, path: &Path, error: io::Error) -> DataError {
        DataError::File { action, path: path.to_owned(), source: error }
    }

    pub fn store(context: impl Into<String>, error: impl Into<BoxError>) -> DataError {
        DataError::Store { context: context.into(), source: error.into() }
    }

    /// Derives the cause of a failure in the data directory `dir`, and a message that says what to do.
    pub fn explain(self, dir: &Path) -> StartError {
        self.diagnose(dir).with_origin(IoOrigin(self))
    }

    fn diagnose(&self, dir: &Path) -> StartError {
        let shown = dir.display();
        let blame = |reason: &str, remedy: &str| {
            StartError::from(blame_data_dir(match self {
                DataError::File { action, path, .. } => {
                    format!("cannot {action} {}: {reason}: {remedy}", path.display())
                }
                DataError::Move { to, .. } => {
                    format!("cannot move the data to {}: {reason}: {remedy}", to.display())
                }
                _ => format!("data directory {shown}: {self}: {remedy}"),
            }))
        };
        let is_about_dir = matches!(self, DataError::File { path, .. } if path == dir);

        let text = match self.io_kind() {
            Some(ErrorKind::PermissionDenied) => {
                let remedy = sandbox::advice(dir).unwrap_or_else(|| permissions::remedy(dir));
                return blame("permission denied", &remedy);
            }
            Some(ErrorKind::ReadOnlyFilesystem) => {
                let remedy =
                    sandbox::advice(dir).unwrap_or_else(|| "mount it writable, or set data_dir".into());
                return blame("the file system is read-only", &remedy);
            }
            Some(ErrorKind::AlreadyExists | ErrorKind::NotADirectory) if is_about_dir => {
                return blame("a file is in the way", "set data_dir to a directory");
            }
            // An overlay file system does not rename the folders of its lower layer, and no system renames a mount point.
            Some(ErrorKind::CrossesDevices | ErrorKind::ResourceBusy)
                if matches!(self, DataError::Move { .. }) =>
            {
                let cause = "a folder of the data comes from a container's image, or is a mount point";
                format!("{self}: {cause}: copy the data directory to one volume")
            }
            Some(kind) if is_full(kind) => {
                let old: String =
                    older_data(dir).iter().map(|old| format!(". {} has older data", old.display())).collect();
                format!("disk full under {shown}: free up space and restart ({self}){old}")
            }
            _ => self.to_string(),
        };

        match self {
            DataError::Unfit(_) => StartError::from(blame_data_dir(text)),
            DataError::LostEntries { .. } => {
                StartCause::Recovery.because(format!("data directory {shown}: {text}"))
            }
            DataError::Store { .. } | DataError::Unrecoverable(_) => StartCause::Recovery.because(text),
            DataError::File { .. } | DataError::Move { .. } | DataError::Reported(_) => {
                StartCause::Other.because(text)
            }
        }
    }

    fn io_kind(&self) -> Option<ErrorKind> {
        match self {
            DataError::Reported(failure) => failure.io_kind,
            _ => io_error_in(self).map(io::Error::kind),
        }
    }
}

/// Whether the disk or the user's quota is full.
pub fn is_full(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use quorate_store::{state::snapshot::SnapshotError, storage::EngineError};

    use super::*;

    #[test]
    fn the_kind_decides_however_deep_it_lies_and_whatever_the_text_says() {
        let dir = tempfile::tempdir().unwrap();
        for (kind, cause, advice) in [
            (ErrorKind::PermissionDenied, StartCause::DataDir, "chown -R"),
            (ErrorKind::ReadOnlyFilesystem, StartCause::DataDir, "mount it writable"),
            (ErrorKind::QuotaExceeded, StartCause::Recovery, "free up space"),
            (ErrorKind::InvalidData, StartCause::Recovery, "state: cannot write"),
        ] {
            let error =
                EngineError::Io { what: "write".into(), error: io::Error::new(kind, "Permission denied") };
            let failed =
                DataError::store("state", io::Error::other(SnapshotError::from(error))).explain(dir.path());
            assert_eq!(failed.cause(), cause, "{failed}");
            assert!(failed.to_string().contains(advice), "{failed}");
            assert_eq!(failed.source().unwrap().downcast_ref::<io::Error>().unwrap().kind(), kind);
        }
    }

    #[test]
    fn the_text_of_a_failure_does_not_decide_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let explain =
            |error: io::Error| DataError::Reported(Failure::of(&error).within("raft")).explain(dir.path());

        let advice = "free up space";
        assert!(!explain(io::Error::other("No space left on device")).to_string().contains(advice));
        assert!(explain(io::Error::new(ErrorKind::StorageFull, "any text")).to_string().contains(advice));
    }
}
