//! Paths and URLs of backups.

use std::{
    fmt, fs,
    io::{self, ErrorKind},
    path::{self, PathBuf},
    time::Duration,
};

use quorate_common::env::blocking;
use quorate_store::atomic_file::ignore_not_found;
use quorate_types::Error;

#[cfg(feature = "cloud")]
use super::object::cloud::open as open_object;
use super::{local, object::Object};

/// The URL schemes of object stores.
const SCHEMES: [&str; 6] = ["s3", "s3a", "gs", "az", "azure", "abfss"];

/// A file or a directory, on a local disk or in an object store.
#[derive(Clone, Debug)]
pub struct Location {
    pub(super) place: Place,
    /// The path or URL as the user wrote it, for messages.
    pub(super) shown: String,
}

#[derive(Clone, Debug)]
pub(super) enum Place {
    /// An absolute path.
    Local(PathBuf),
    Object(Object),
}

/// A failure to access a [`Location`].
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {location}: {why}")]
pub struct StorageError {
    action: &'static str,
    location: String,
    #[source]
    why: io::Error,
}

impl StorageError {
    /// Whether the access failed for lack of a permission.
    pub fn is_denied(&self) -> bool {
        self.why.kind() == ErrorKind::PermissionDenied
    }
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(&self.shown)
    }
}

impl Location {
    /// Parses a local path, or a URL such as `file:///backups` or `s3://bucket/backups`.
    /// Credentials and settings for an object store come from the vendor's environment variables,
    /// such as `AWS_ACCESS_KEY_ID`. Does not access the network.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the location is malformed or this build does not support it.
    pub fn parse(text: &str) -> Result<Location, Error> {
        let local = |path| path::absolute(path).map(Place::Local).map_err(|error| format!("{path}: {error}"));
        let place = match text.split_once("://") {
            None => local(text),
            Some(("file", path)) if path.starts_with('/') => local(path),
            Some((scheme, _)) if SCHEMES.contains(&scheme) => open_object(text).map(Place::Object),
            Some(_) => {
                let schemes = SCHEMES.join("://, ");
                Err(format!("expected a path, or a URL that begins with file:///, {schemes}://"))
            }
        };
        Ok(Location { place: place.map_err(Error::Invalid)?, shown: text.to_owned() })
    }

    /// Returns the file `name` in this directory.
    pub fn file(&self, name: &str) -> Location {
        let place = match &self.place {
            Place::Local(directory) => Place::Local(directory.join(name)),
            Place::Object(directory) => Place::Object(directory.child(name)),
        };
        Location { place, shown: format!("{}/{name}", self.shown.trim_end_matches('/')) }
    }

    /// Returns the names that begin with `prefix` of the plain files in this directory. Nothing else in the
    /// directory is examined. The list is empty if the directory does not exist.
    pub async fn names(&self, prefix: &str) -> Result<Vec<String>, StorageError> {
        let prefix = prefix.to_owned();
        let listed = match self.place.clone() {
            Place::Local(directory) => on_disk(move || local::names(&directory, &prefix)).await,
            Place::Object(directory) => directory.names(&prefix).await,
        };
        listed.map_err(|why| self.error("list", why))
    }

    /// Creates a small file. Returns false if the file already exists.
    pub async fn create(&self, content: String) -> Result<bool, StorageError> {
        let created = match self.place.clone() {
            Place::Local(path) => on_disk(move || local::create(&path, content.as_bytes())).await,
            Place::Object(object) => object.create(content).await,
        };
        created.map_err(|why| self.error("write", why))
    }

    /// Deletes the file. Succeeds even if it does not exist.
    pub async fn delete(&self) -> Result<(), StorageError> {
        let deleted = match self.place.clone() {
            Place::Local(path) => on_disk(move || fs::remove_file(path)).await,
            Place::Object(object) => object.delete().await,
        };
        ignore_not_found(deleted).map_err(|why| self.error("delete", why))
    }

    /// Deletes a local file that has not been modified for `age`. An object store has no unfinished files:
    /// it deletes the parts of an abandoned upload by a lifecycle rule.
    pub async fn delete_if_abandoned(&self, age: Duration) -> Result<(), StorageError> {
        let Place::Local(path) = self.place.clone() else { return Ok(()) };
        let deleted = on_disk(move || local::delete_if_abandoned(&path, age)).await;
        deleted.map_err(|why| self.error("delete", why))
    }

    pub(super) fn error(&self, action: &'static str, why: io::Error) -> StorageError {
        let why = match &self.place {
            Place::Local(_) => why,
            Place::Object(object) => object.explain(why),
        };
        StorageError { action, location: self.shown.clone(), why }
    }
}

/// Fails, because this build has no client for object stores.
#[cfg(not(feature = "cloud"))]
fn open_object(_url: &str) -> Result<Object, String> {
    Err("this program was built without cloud storage. Build it with `--features cloud`, or use a local path \
         and copy the files"
        .to_owned())
}

/// Runs file operations on a blocking thread, because a share can hang.
pub(super) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.map_err(io::Error::other)?
}
