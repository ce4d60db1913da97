//! Finds the I/O error behind a failed start.

use std::{error::Error as StdError, fmt};

use quorate_store::io_error_in;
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
