//! Why a restore, a disaster recovery or setting data aside has failed. Only the public functions convert this to an
//! [`Error`].

use std::{io, path::PathBuf};

use quorate_backup::StorageError;
use quorate_common::env::is_machine_failure;
use quorate_store::io_error_in;
use quorate_types::{Error, NodeId, Revision};

use super::error::BoxError;
use crate::start_error::StartError;

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Settings(Error),
    #[error(
        "the configuration has `join`, but a backup founds a new cluster: replace `join` with `id` and \
         `members`, here and for `quorate serve`. To get this member back into a running cluster, start it \
         with an empty data directory and no backup"
    )]
    HasJoin,
    #[error(
        "member {founder} founds the cluster: restore the backup there, and start member {id} with an \
         empty data directory. It will receive the data"
    )]
    NotFounder { id: NodeId, founder: NodeId },
    #[error("the restored member could not start: {0}")]
    PeerPortOpen(String),

    #[error(transparent)]
    Unreadable(#[from] StorageError),
    #[error("{location}: {source}")]
    Damaged { location: String, source: BoxError },
    #[error("revision {revision} cannot be restored: the backup covers revisions {first} to {last}")]
    NoSuchRevision { revision: Revision, first: Revision, last: Revision },

    /// The data directory has a fault that would also keep a member from starting.
    #[error(transparent)]
    DataDir(#[from] StartError),
    #[error(
        "data directory {dir} is not empty: it belongs to a member. Run `quorate set-aside --data-dir {dir}`, \
         or choose another"
    )]
    NotEmpty { dir: PathBuf },
    #[error("{source}. Remove the incomplete data in {dir}: {cleanup}")]
    Incomplete { source: Box<StartError>, dir: PathBuf, cleanup: io::Error },
    #[error("{dir} does not exist, so it contains no member data")]
    NoDirectory { dir: PathBuf },
    #[error("{dir} is not a quorate data directory")]
    Foreign { dir: PathBuf },
    #[error("{dir} contains no member data")]
    NoMemberData { dir: PathBuf },
}

impl From<RestoreError> for Error {
    fn from(error: RestoreError) -> Error {
        if io_error_in(&error).is_some_and(is_machine_failure) {
            return Error::NotReady(error.to_string());
        }
        Error::Invalid(error.to_string())
    }
}
