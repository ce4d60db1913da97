//! A short path to a directory, for the address of a Unix socket. It leads through an open descriptor.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

use super::descriptor_path;

/// A short path that leads to a directory until this value is dropped.
#[derive(Debug)]
pub struct Shortcut(File);

impl Shortcut {
    /// Creates a shortcut to an absolute path.
    pub fn to(directory: &Path) -> io::Result<Shortcut> {
        File::open(directory).map(Shortcut)
    }

    /// The short path.
    pub fn path(&self) -> PathBuf {
        descriptor_path(self.0.as_raw_fd())
    }

    /// Whether `path` has the form of a shortcut.
    pub fn matches(path: &Path) -> bool {
        path.parent() == descriptor_path(0).parent()
    }
}
