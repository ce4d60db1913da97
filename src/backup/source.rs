//! Reads a backup from a file or an object store.

use std::{
    fs::File,
    io::{self, ErrorKind, Read, Seek},
};

use tokio::runtime::Handle;

use super::{Location, StorageError, location::Place, object::Download, reader::PartReader};

/// A backup that is open for reading. It keeps referring to the same backup if a new one is saved under its
/// name: a file stays readable, and an object that has changed gives an error.
///
/// All methods block, so call them on a blocking thread ([`quorate_client::env::blocking`]).
pub struct Source {
    kind: Kind,
    location: Location,
}

enum Kind {
    File(File),
    /// A download that has not begun, and a reader over a copy of it.
    Object(Download, PartReader),
}

impl Source {
    pub fn open(location: &Location) -> Result<Source, StorageError> {
        let kind = match &location.place {
            Place::Local(path) => File::open(path).map(Kind::File),
            Place::Object(object) => Handle::current()
                .block_on(Download::of(object.clone()))
                .map(|download| Kind::Object(download.clone(), reader(download))),
        };
        Ok(Source { kind: kind.map_err(|why| location.error("read", why))?, location: location.clone() })
    }

    /// Returns to the beginning of the backup.
    pub fn rewind(&mut self) -> Result<(), StorageError> {
        match &mut self.kind {
            Kind::File(file) => file.rewind().map_err(|why| self.location.error("read", explain(why)))?,
            Kind::Object(download, parts) => *parts = reader(download.clone()),
        }
        Ok(())
    }
}

impl Read for Source {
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

fn explain(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::NotSeekable => io::Error::other("a pipe can be read only once: copy the backup to a file"),
        _ => error,
    }
}
