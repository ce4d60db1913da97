//! A short path to a directory, for the address of a Unix socket. It is a symbolic link, because macOS cannot look up a
//! name below `/dev/fd/N`.

use std::{
    fs,
    hash::{BuildHasher, RandomState},
    io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process,
};

/// `TMPDIR` may be too long itself. `/tmp` is sticky, so no other user can replace a link there.
const PREFIX: &str = "/tmp/quorate-shortcut-";

/// A short path that leads to a directory until this value is dropped.
#[derive(Debug)]
pub struct Shortcut(PathBuf);

impl Shortcut {
    /// Creates a shortcut to an absolute path.
    pub fn to(directory: &Path) -> io::Result<Shortcut> {
        let random = RandomState::new().hash_one(process::id());
        let link = PathBuf::from(format!("{PREFIX}{random:x}"));
        symlink(directory, &link)?;
        Ok(Shortcut(link))
    }

    /// The short path.
    pub fn path(&self) -> PathBuf {
        self.0.clone()
    }

    /// Whether `path` has the form of a shortcut.
    pub fn matches(path: &Path) -> bool {
        path.to_string_lossy().starts_with(PREFIX)
    }
}

impl Drop for Shortcut {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
