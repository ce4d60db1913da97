//! The error for data in a format that this version does not know.
//!
//! Such data is intact, and the version that wrote it can still read it. It must never be handled as damage,
//! which is moved aside, rebuilt, or reported as lost entries.

use std::io;

/// Data that a newer version has written. The text names the data, such as "a snapshot of format 2".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} was written by a newer version of Quorate: run that version (docs/upgrade.md)")]
pub struct NewerFormat(pub String);

impl From<NewerFormat> for io::Error {
    fn from(newer: NewerFormat) -> io::Error {
        io::Error::new(io::ErrorKind::Unsupported, newer)
    }
}
