//! Paths and URLs of backups.

use std::{
    fmt, fs,
    io::{self, Read},
    path::{self, Component, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::TryStreamExt;
use object_store::{
    GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, local::LocalFileSystem, path::Path,
};
use quorate_client::env::blocking;
use quorate_types::Error;
use tokio::runtime::Handle;

use super::reader::PartReader;

/// The URL schemes that require the `cloud` feature.
const CLOUD_SCHEMES: [&str; 6] = ["s3", "s3a", "gs", "az", "azure", "abfss"];

/// A file or a directory, on a local disk or in an object store.
#[derive(Clone, Debug)]
pub struct Location {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) path: Path,
    /// The file system path, if the location is local.
    pub(super) local: Option<PathBuf>,
    /// The path or URL as the user wrote it, for messages.
    shown: String,
}

/// A failure to access a [`Location`].
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {location}: {why}")]
pub struct StorageError {
    pub(super) action: &'static str,
    pub(super) location: String,
    pub(super) why: object_store::Error,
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
        let stored = match text.split_once("://") {
            None => local(text),
            Some(("file", path)) if path.starts_with('/') => local(path),
            Some((scheme, _)) if CLOUD_SCHEMES.contains(&scheme) => cloud(text),
            Some(_) => {
                let schemes = CLOUD_SCHEMES.join("://, ");
                Err(format!("expected a path, or a URL that begins with file:///, {schemes}://"))
            }
        };
        let (store, path, local) = stored.map_err(Error::Invalid)?;
        Ok(Location { store, path, local, shown: text.to_owned() })
    }

    /// Returns the file `name` in this directory.
    pub fn file(&self, name: &str) -> Location {
        let shown = format!("{}/{name}", self.shown.trim_end_matches('/'));
        let local = self.local.as_ref().map(|directory| directory.join(name));
        Location { store: self.store.clone(), path: self.path.clone().join(name), local, shown }
    }

    /// Returns the names of the files in this directory, or an empty list if the directory does not exist.
    pub async fn names(&self) -> Result<Vec<String>, StorageError> {
        let listed = self.store.list_with_delimiter(Some(&self.path)).await;
        let files = listed.map_err(|why| self.error("list", why))?.objects;
        Ok(files.iter().filter_map(|file| file.location.filename().map(str::to_owned)).collect())
    }

    /// Creates a small file. Returns false if the file already exists.
    pub async fn create(&self, content: String) -> Result<bool, StorageError> {
        match self.store.put_opts(&self.path, content.into(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(why) => Err(self.error("write", why)),
        }
    }

    /// Deletes the file. Succeeds even if it does not exist.
    pub async fn delete(&self) -> Result<(), StorageError> {
        match self.store.delete(&self.path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(why) => Err(self.error("delete", why)),
        }
    }

    /// Deletes leftovers of interrupted uploads from a local directory: files whose names start with `prefix`
    /// and have not been modified for `age`. Object stores handle this with lifecycle rules.
    pub async fn delete_unfinished(&self, prefix: String, age: Duration) {
        let Some(directory) = self.local.clone() else { return };
        let deleted = blocking(move || {
            for file in fs::read_dir(directory)?.flatten() {
                // `LocalFileSystem` writes to NAME#NUMBER, and hides such files from directory listings.
                let is_unfinished = |name: &str| name.starts_with(&prefix) && name.contains('#');
                let is_old = file.metadata()?.modified()?.elapsed().is_ok_and(|unchanged| unchanged > age);
                if is_old && file.file_name().to_str().is_some_and(is_unfinished) {
                    fs::remove_file(file.path())?;
                }
            }
            io::Result::Ok(())
        });
        if let Ok(Err(error)) = deleted.await {
            tracing::warn!(%error, "cannot delete an unfinished backup");
        }
    }

    /// Opens the file. Both opening and reading block, so do them on a blocking thread
    /// ([`quorate_client::env::blocking`]).
    pub fn open(&self) -> Result<Box<dyn Read + Send>, StorageError> {
        let runtime = Handle::current();
        let opened = runtime.block_on(self.store.get(&self.path));
        Ok(match opened.map_err(|why| self.error("read", why))?.payload {
            GetResultPayload::File(file, _) => Box::new(file),
            GetResultPayload::Stream(mut parts) => {
                Box::new(PartReader::new(move || Ok(runtime.block_on(parts.try_next())?)))
            }
        })
    }

    pub(super) fn error(&self, action: &'static str, why: object_store::Error) -> StorageError {
        StorageError { action, location: self.shown.clone(), why }
    }

    /// Syncs what has been uploaded to a local file so far. `LocalFileSystem` writes to NAME#NUMBER, with the
    /// lowest unused number. Errors are ignored, because the upload ends with a sync of its own.
    pub(super) async fn sync_unfinished(&self) {
        let Some(path) = self.local.clone() else { return };
        let _ = blocking(move || {
            let mut files =
                (1..).map_while(|number| fs::File::open(format!("{}#{number}", path.display())).ok());
            files.try_for_each(|file| file.sync_data())
        })
        .await;
    }
}

type Stored = (Arc<dyn ObjectStore>, Path, Option<PathBuf>);

fn local(path: &str) -> Result<Stored, String> {
    let absolute =
        path::absolute(path).and_then(resolve_parents).map_err(|error| format!("{path}: {error}"))?;
    let path = Path::from_absolute_path(&absolute).map_err(|error| error.to_string())?;
    Ok((Arc::new(LocalFileSystem::new().with_fsync(true)), path, Some(absolute)))
}

/// Resolves `..` components, which `object_store` does not accept. The last component need not exist.
fn resolve_parents(path: PathBuf) -> io::Result<PathBuf> {
    match (path.parent(), path.file_name()) {
        _ if !path.components().any(|part| part == Component::ParentDir) => Ok(path),
        (Some(parent), Some(name)) => Ok(parent.canonicalize()?.join(name)),
        _ => path.canonicalize(),
    }
}

#[cfg(feature = "cloud")]
fn cloud(text: &str) -> Result<Stored, String> {
    // The TLS library needs a default cryptography provider. An error means that one is already set.
    let _ = Arc::unwrap_or_clone(quorate_client::tls::provider()).install_default();
    let url = text.parse().map_err(|error| format!("not a URL: {error}"))?;
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let (store, path) = object_store::parse_url_opts(&url, variables).map_err(|error| error.to_string())?;
    Ok((store.into(), path, None))
}

#[cfg(not(feature = "cloud"))]
fn cloud(_: &str) -> Result<Stored, String> {
    Err("this program was built without cloud storage. Build it with `--features cloud`, or use a local path \
         and copy the files"
        .to_owned())
}
