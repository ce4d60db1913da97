//! Reads and writes backup files.
//!
//! A [`Location`] is a local path or the URL of an object store. Both are accessed through the
//! `object_store` crate, which makes a file visible only once it is complete.

mod location;
mod reader;
mod save;

pub use self::{
    location::{Location, StorageError},
    save::{SaveError, save},
};
