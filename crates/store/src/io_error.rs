//! Finds the I/O error behind a failure, so that its kind can select the advice for the operator.

use std::{error::Error as StdError, io};

use crate::{
    state::{Corruption, snapshot::SnapshotError},
    storage::EngineError,
};

/// Returns the innermost I/O error. The types that are named here do not give theirs as a `source`.
pub fn io_error_in<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a io::Error> {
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

/// Returns the I/O error behind a panic of sled. sled unwraps some I/O errors, and only the message then has their code.
pub(crate) fn io_error_in_panic(message: &str) -> Option<io::Error> {
    let (_, rest) = message.split_once("Os { code: ")?;
    rest.split(',').next()?.parse().ok().map(io::Error::from_raw_os_error)
}
