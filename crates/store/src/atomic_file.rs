//! Atomic, durable replacement of small files, and related helpers for the file system.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

/// Replaces the contents of the file at `path`, creating it if necessary.
///
/// After a crash, the file has either its old or its new contents. The new contents are first written to a
/// temporary file (`path` with the extension `tmp`), which a crash can leave behind.
pub fn write(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_parent(path)
}

/// Syncs the directory that contains `path`, so that a file created or renamed there survives a
/// power failure.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => sync_dir(Path::new(".")),
        Some(parent) => sync_dir(parent),
        None => Ok(()),
    }
}

/// Syncs a directory, so that changes to its entries survive a power failure.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Treats the removal of a file or directory that does not exist as a success.
pub fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
