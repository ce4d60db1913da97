//! Reads and writes backup files.
//!
//! A [`Location`] is a local path (`local`) or the URL of an object store (`object`). `save` writes a backup
//! to a [`Sink`], and a [`BackupReader`] reads one. A file or an object appears under its name only once it is
//! complete.

mod error;
mod local;
mod location;
mod object;
mod reader;
mod save;
mod sink;
mod source;
mod unpack;

pub use self::{
    error::SaveError,
    local::{private, unfinished_target},
    location::{Location, StorageError},
    save::save,
    sink::Sink,
    source::BackupReader,
    unpack::unpack,
};
