//! Why a member did not start.

use quorate_config::{is_wrong_data_dir, is_wrong_setting};
use quorate_types::Error;

/// A failed start. Its message says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct StartError {
    cause: StartCause,
    error: Error,
}

/// The kinds of [`StartError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StartCause {
    /// A setting is wrong.
    Settings,
    /// The data directory cannot be written, or does not fit the settings.
    DataDir,
    /// Another member uses the data directory. A later start succeeds once that member has stopped.
    DataDirInUse,
    /// The member cannot listen on its peer address.
    Address,
    /// The data directory is empty, but the cluster already exists.
    LostData,
    /// The log or the state cannot be recovered.
    Recovery,
    /// The data belongs to another cluster than the settings describe.
    OtherCluster,
    /// Another process already runs as this member.
    Copy,
    /// The member was removed from its cluster.
    Removed,
    /// None of the other causes.
    Other,
}

impl StartError {
    /// The kind of failure.
    pub fn cause(&self) -> StartCause {
        self.cause
    }
}

impl StartCause {
    pub(crate) fn of(self, error: Error) -> StartError {
        StartError { cause: self, error }
    }
}

/// Recovers the causes `Settings` and `DataDir` from an [`Error`] that has left the member, such as that of
/// `Config::validate`. Inside the member, those causes are set where the failure occurs.
impl From<Error> for StartError {
    fn from(error: Error) -> StartError {
        let cause = match &error {
            Error::Removed(_) => StartCause::Removed,
            Error::WrongCluster(_) => StartCause::OtherCluster,
            Error::MemberNotFound(_) => StartCause::Settings,
            error if is_wrong_setting(error) => StartCause::Settings,
            error if is_wrong_data_dir(error) => StartCause::DataDir,
            _ => StartCause::Other,
        };
        cause.of(error)
    }
}

impl From<StartError> for Error {
    fn from(failed: StartError) -> Error {
        failed.error
    }
}
