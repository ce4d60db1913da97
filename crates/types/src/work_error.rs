//! Finds the store's error inside an application's own.

use std::{error::Error as StdError, iter::successors, ops::Deref};

use crate::Error;

/// An error type that a leader's work can return. It lets the election tell an outage, after which it campaigns
/// again, from a failure of the application, which it returns.
///
/// It is implemented for [`Error`], `Box<dyn Error>`, and types like `anyhow::Error`. For your own type:
///
/// ```
/// # use quorate_types as quorate;
/// enum JobError {
///     Store(quorate::Error),
///     Io(std::io::Error),
/// }
/// # impl From<quorate::Error> for JobError { fn from(error: quorate::Error) -> Self { JobError::Store(error) } }
///
/// impl quorate::WorkError for JobError {
///     fn store_error(&self) -> Option<&quorate::Error> {
///         if let JobError::Store(error) = self { Some(error) } else { None }
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    note = "implement `quorate::WorkError` for `{Self}`, or return `Box<dyn Error + Send + Sync>` or `anyhow::Error`"
)]
pub trait WorkError: From<Error> {
    /// Returns the error of the store that has caused this one, if there is any.
    fn store_error(&self) -> Option<&Error>;
}

impl WorkError for Error {
    fn store_error(&self) -> Option<&Error> {
        Some(self)
    }
}

#[diagnostic::do_not_recommend]
impl<E: From<Error> + Deref<Target: AnyError>> WorkError for E {
    fn store_error(&self) -> Option<&Error> {
        successors(Some(self.deref().plain()), |&error| error.source()).find_map(|error| error.downcast_ref())
    }
}

/// `dyn Error`, with or without `Send` and `Sync`.
pub trait AnyError {
    fn plain(&self) -> &(dyn StdError + 'static);
}

impl AnyError for dyn StdError {
    fn plain(&self) -> &(dyn StdError + 'static) {
        self
    }
}

impl AnyError for dyn StdError + Send + Sync {
    fn plain(&self) -> &(dyn StdError + 'static) {
        self
    }
}
