//! Decides how a backup gets to a path that the user has named. Only a plain file is ever replaced.

use std::{
    fs::{self, File, Metadata},
    io::{self, ErrorKind, IsTerminal},
    os::{
        fd::AsFd,
        unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

use quorate_platform::is_descriptor_path;
use rustix::{fs::OFlags, io::Errno};

use super::parent;

/// The maximum length of a chain of links, as in Linux.
const LINKS_MAX: usize = 40;

/// What a path stands for.
pub enum Destination {
    /// A plain file, or a name that is free. It is not a link.
    File(PathBuf),
    /// A pipe, a device or an inherited descriptor, open for writing.
    Stream(File),
    /// Something that cannot take a backup, with the reason and the remedy.
    Unsuitable(&'static str),
}

impl Destination {
    pub const DIRECTORY: &str = "it is a directory: name a file in it";

    /// Examines an absolute path. If it is a named pipe, this blocks until the pipe has a reader.
    pub fn of(path: &Path) -> io::Result<Destination> {
        let existing = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Destination::follow_links(path),
            existing => existing?,
        };
        if is_same(&existing, io::stdout()) {
            // Opening the path again would lose the position in a file, and fail for a socket.
            Destination::standard_output()
        } else if existing.is_dir() {
            Ok(Destination::Unsuitable(Destination::DIRECTORY))
        } else if existing.is_file() {
            Destination::follow_links(path)
        } else {
            Destination::open(path)
        }
    }

    pub fn standard_output() -> io::Result<Destination> {
        Destination::stream(duplicate(io::stdout())?)
    }

    fn follow_links(path: &Path) -> io::Result<Destination> {
        let mut path = path.to_owned();
        for _ in 0..=LINKS_MAX {
            // An open file need not have a name that could be replaced.
            if is_descriptor_path(&path) {
                return Destination::open(&path);
            }
            if !path.is_symlink() {
                return Ok(Destination::File(path));
            }
            path = parent(&path).join(fs::read_link(&path)?);
        }
        Err(Errno::LOOP.into())
    }

    fn open(path: &Path) -> io::Result<Destination> {
        let no_terminal = OFlags::NOCTTY.bits().cast_signed();
        Destination::stream(File::options().write(true).truncate(true).custom_flags(no_terminal).open(path)?)
    }

    fn stream(file: File) -> io::Result<Destination> {
        let metadata = file.metadata()?;
        Ok(if file.is_terminal() {
            Destination::Unsuitable("it is a terminal: redirect the backup to a file or a pipe")
        } else if is_same(&metadata, io::stderr()) && !metadata.file_type().is_char_device() {
            Destination::Unsuitable("standard error goes there too, and would damage the backup: remove 2>&1")
        } else {
            Destination::Stream(file)
        })
    }
}

/// Whether what is written to `file` mixes with this process's standard output.
pub fn is_standard_output(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| is_same(&metadata, io::stdout()))
}

fn is_same(file: &Metadata, descriptor: impl AsFd) -> bool {
    let other = duplicate(descriptor).and_then(|other| other.metadata());
    other.is_ok_and(|other| (other.dev(), other.ino()) == (file.dev(), file.ino()))
}

fn duplicate(descriptor: impl AsFd) -> io::Result<File> {
    descriptor.as_fd().try_clone_to_owned().map(File::from)
}
