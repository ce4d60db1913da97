//! Why a member did not start.

use std::{
    error::Error as StdError,
    fmt::{self, Display},
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use crate::Error;

/// A failed start. Its message says what to do.
///
/// If the member could not open its data, its audit log or its peer port, [`source`](StdError::source) is the
/// [`io::Error`](std::io::Error). Comparisons ignore the source.
#[derive(Clone, Debug)]
pub struct StartError {
    cause: StartCause,
    error: Box<Error>,
    /// The failure that `error` explains. Only its source is reported.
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

    #[doc(hidden)]
    pub fn with_origin(self, origin: impl StdError + Send + Sync + 'static) -> StartError {
        StartError { origin: Some(Arc::new(origin)), ..self }
    }
}

#[doc(hidden)]
impl StartCause {
    pub fn of(self, error: Error) -> StartError {
        StartError { cause: self, error: Box::new(error), origin: None }
    }

    pub fn because(self, why: impl Display) -> StartError {
        self.of(Error::Invalid(why.to_string()))
    }
}

impl Display for StartError {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.error.fmt(formatter)
    }
}

impl StdError for StartError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.origin.as_deref()?.source()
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

impl From<Error> for StartError {
    fn from(error: Error) -> StartError {
        let cause = match error {
            Error::Start(failed) => return failed,
            Error::Removed(_) => StartCause::Removed,
            Error::WrongCluster(_) => StartCause::OtherCluster,
            Error::MemberNotFound(_) => StartCause::Settings,
            _ => StartCause::Other,
        };
        cause.of(error)
    }
}

/// Returns [`Error::Start`], unless a more specific variant describes the failure, such as [`Error::Removed`].
impl From<StartError> for Error {
    fn from(failed: StartError) -> Error {
        match *failed.error {
            Error::Invalid(_) => Error::Start(failed),
            _ => *failed.error,
        }
    }
}
