//! Reads a backup from a file, a pipe or an object store.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, Seek},
    os::fd::AsFd,
    path::Path,
};

use quorate_types::input::text::unreadable;
use tokio::runtime::Handle;

use super::{Location, StorageError, location::Place, object::Download, reader::PartReader};

/// The name that stands for standard input.
const STANDARD_INPUT: &str = "-";

/// A backup that is open for reading. It keeps referring to the same backup if a new one is saved under its
/// name: a file stays readable, and an object that has changed gives an error.
///
/// All methods block, so call them on a blocking thread ([`quorate_common::env::blocking`]).
pub struct BackupReader {
    kind: Kind,
    location: Location,
}

enum Kind {
    File(File),
    /// A download that has not begun, and a reader over a copy of it.
    Object(Box<Download>, PartReader),
}

impl BackupReader {
    pub fn open(location: &Location) -> Result<BackupReader, StorageError> {
        let kind = match &location.place {
            Place::Local(_) if location.shown == STANDARD_INPUT => standard_input().map(Kind::File),
            Place::Local(path) => open_file(path).map(Kind::File),
            Place::Object(object) => Handle::current()
                .block_on(Download::of(object.clone()))
                .map(|download| Kind::Object(Box::new(download.clone()), reader(download))),
        };
        Ok(BackupReader {
            kind: kind.map_err(|why| location.error("read", why))?,
            location: location.clone(),
        })
    }

    /// Makes [`BackupReader::rewind`] possible. A pipe is copied to a private file without a name.
    pub fn rewindable(mut self) -> Result<BackupReader, StorageError> {
        if let Kind::File(file) = &mut self.kind
            && !matches!(file.stream_position(), Ok(0))
        {
            *file = spool(file).map_err(|why| self.location.error("read", why))?;
        }
        Ok(self)
    }

    /// Returns to the beginning of the backup.
    pub fn rewind(&mut self) -> Result<(), StorageError> {
        match &mut self.kind {
            Kind::File(file) => file.rewind().map_err(|why| self.location.error("read", why))?,
            Kind::Object(download, parts) => *parts = reader(Download::clone(download)),
        }
        Ok(())
    }
}

impl Read for BackupReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.kind {
            Kind::File(file) => file.read(buffer),
            Kind::Object(_, parts) => parts.read(buffer),
        }
    }
}

fn reader(mut download: Download) -> PartReader {
    let runtime = Handle::current();
    PartReader::new(move || runtime.block_on(download.next()))
}

fn open_file(path: &Path) -> io::Result<File> {
    let opened = if path.is_dir() { Err(io::ErrorKind::IsADirectory.into()) } else { File::open(path) };
    opened.map_err(|error| io::Error::new(error.kind(), unreadable(path, &error)))
}

fn standard_input() -> io::Result<File> {
    if io::stdin().is_terminal() {
        return Err(io::Error::other("standard input is a terminal: pipe the backup in, or name its file"));
    }
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

fn spool(pipe: &mut File) -> io::Result<File> {
    let copied = tempfile::tempfile().and_then(|mut copy| {
        io::copy(pipe, &mut copy)?;
        copy.rewind().map(|()| copy)
    });
    copied.map_err(|error| {
        let dir = std::env::temp_dir();
        io::Error::other(format!(
            "cannot copy the pipe to {}: set TMPDIR, or name a file ({error})",
            dir.display()
        ))
    })
}
