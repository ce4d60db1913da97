//! Writes backups to files and object stores, and reads them back.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! A *backup* is a member's whole state at one revision, with a checksum. `quorate-store` defines its format, and
//! `quorate-node` produces it as a stream. This crate decides where the bytes go.
//!
//! ```text
//!   stream ─▶ save ─▶ Sink ─▶ Location ─▶ BackupReader ─▶ unpack ─▶ restore
//! ```
//!
//! A [`Location`] is a local path (`local`) or the URL of an object store (`object`). S3, Google Cloud Storage and
//! Azure need the feature `cloud`.
//!
//! # Writing
//!
//! An operator must be able to trust every backup that has its final name. So [`save()`] verifies the stream while it
//! writes to a [`Sink`], and a file or an object appears under its name only once it is complete. A backup contains
//! all values and password hashes, so only its owner can read the file ([`private`]).
//!
//! # Reading
//!
//! A [`BackupReader`] reads from any location. Operators compress backups, and sometimes pick the wrong file, so
//! [`unpack()`] decompresses gzip and names the kinds of files that are mistaken for a backup.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

mod error;
mod local;
mod location;
#[cfg_attr(not(any(feature = "cloud", test)), path = "object/absent.rs")]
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
