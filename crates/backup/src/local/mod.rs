//! Backups in a file system.
//!
//! The file system can be a share that only creates, renames and deletes files. Hard links, modes and syncs
//! are used where they are supported.

mod destination;
pub mod private;
mod staging;

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::Path,
    time::Duration,
};

use quorate_store::atomic_file::ignore_not_found;
use rustix::io::Errno;

pub use self::{
    destination::{Destination, is_standard_output},
    staging::{Staging, unfinished_target},
};

/// Returns the names that begin with `prefix` of the plain files in a directory. Links are not followed.
pub fn names(directory: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if let Ok(name) = entry.file_name().into_string()
            && name.starts_with(prefix)
            && entry.file_type().is_ok_and(|kind| kind.is_file())
        {
            names.push(name);
        }
    }
    Ok(names)
}

/// Creates a small file, and its directory if necessary. Returns false if the name is taken.
pub fn create(path: &Path, content: &[u8]) -> io::Result<bool> {
    private::create_directory(parent(path))?;
    match private::create_file(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        created => created?.write_all(content).map(|()| true),
    }
}

/// Deletes a file that has not been modified for `age`.
pub fn delete_if_abandoned(path: &Path, age: Duration) -> io::Result<()> {
    let modified = fs::symlink_metadata(path).and_then(|file| file.modified());
    ignore_not_found(modified.and_then(|modified| match modified.elapsed() {
        Ok(unchanged) if unchanged > age => fs::remove_file(path),
        _ => Ok(()),
    }))
}

/// Syncs a file, unless it is of a kind that cannot be synced, such as a pipe.
pub fn sync(file: &File) -> io::Result<()> {
    ignoring(&[Errno::INVAL, Errno::NOTSUP, Errno::NOSYS], quorate_platform::sync_any(file))
}

/// Syncs a directory, unless the file system or the permissions do not allow that.
fn sync_directory(directory: &Path) -> io::Result<()> {
    let synced = File::open(directory).and_then(|directory| sync(&directory));
    ignoring(&[Errno::ACCESS, Errno::PERM, Errno::BADF, Errno::NOTSUP], synced)
}

fn ignoring(harmless: &[Errno], result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if Errno::from_io_error(&error).is_some_and(|code| harmless.contains(&code)) => Ok(()),
        result => result,
    }
}

/// Returns the directory that contains an absolute path.
fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
