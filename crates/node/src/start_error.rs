//! Why a member did not start.

use std::{
    error::Error as StdError,
    fmt::{self, Display},
    io,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use quorate_config::{is_wrong_data_dir, is_wrong_setting};
use quorate_store::{
    state::{Corruption, snapshot::SnapshotError},
    storage::EngineError,
};
use quorate_types::Error;

/// A failed start. Its message says what to do.
///
/// If the member could not open its data, its audit log or its peer port, [`source`](StdError::source) is the
/// [`io::Error`]. Comparisons ignore the source.
#[derive(Clone, Debug)]
pub struct StartError {
    cause: StartCause,
    error: Error,
    /// The failure that `error` explains.
    origin: Option<Arc<dyn StdError + Send + Sync>>,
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

    pub(crate) fn with_origin(self, origin: impl StdError + Send + Sync + 'static) -> StartError {
        StartError { origin: Some(Arc::new(origin)), ..self }
    }
}

impl StartCause {
    pub(crate) fn of(self, error: Error) -> StartError {
        StartError { cause: self, error, origin: None }
    }

    pub(crate) fn because(self, why: impl Display) -> StartError {
        self.of(Error::invalid(why))
    }
}

impl Display for StartError {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.error.fmt(formatter)
    }
}

impl StdError for StartError {
    /// Skips the errors around the I/O error, because a program cannot name their types.
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        let error = io_error_in(self.origin.as_deref()?)?;
        Some(error)
    }
}

impl PartialEq for StartError {
    fn eq(&self, other: &StartError) -> bool {
        self.cause == other.cause && self.error == other.error
    }
}

impl Eq for StartError {}

// The origin is only read, so a panic cannot leave it half changed.
impl UnwindSafe for StartError {}
impl RefUnwindSafe for StartError {}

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

/// Returns the innermost I/O error. The types that are named here do not give theirs as a `source`.
pub(crate) fn io_error_in<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a io::Error> {
    if let Some(error) = error.downcast_ref::<io::Error>() {
        error.get_ref().and_then(|inner| io_error_in(inner)).or(Some(error))
    } else if let Some(EngineError::Io { error, .. }) = error.downcast_ref::<EngineError>() {
        io_error_in(error)
    } else if let Some(Corruption::Engine(error)) = error.downcast_ref::<Corruption>() {
        io_error_in(error)
    } else if let Some(SnapshotError::State(error)) = error.downcast_ref::<SnapshotError>() {
        io_error_in(error)
    } else {
        error.source().and_then(io_error_in)
    }
}
