//! Finds the I/O error behind a failed start.

use std::{error::Error as StdError, fmt, io};

use quorate_store::{
    state::{Corruption, snapshot::SnapshotError},
    storage::EngineError,
};
pub use quorate_types::{StartCause, StartError};

/// The origin of a [`StartError`]. Its source skips the errors around the I/O error, because a program cannot name their
/// types.
#[derive(Debug)]
pub(crate) struct IoOrigin<E>(pub E);

impl<E: StdError> fmt::Display for IoOrigin<E> {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{}", self.0)
    }
}

impl<E: StdError + 'static> StdError for IoOrigin<E> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(io_error_in(&self.0)?)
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
