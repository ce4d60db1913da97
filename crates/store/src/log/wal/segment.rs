//! The segment files of a log. Each has a fixed size and is filled with zeros before it is used.
//!
//! Overwriting existing blocks and syncing them does not change the file system's metadata, whereas
//! every sync of a growing file does (docs/adr/0011-write-ahead-log.md).

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::BytesMut;
use rustix::fs::{FallocateFlags, fallocate};

use super::frame::SECTOR;
use crate::{
    atomic_file::{ignore_not_found, sync_parent},
    log::damaged,
    placeholders::is_placeholder,
};

/// The number of zero bytes synced at a time. Small steps avoid stalling other writes for long.
const FILL_BYTES: usize = 1 << 20;

/// The number of zero bytes per write. Linux caches a write in one piece of its size, and examines the whole piece each time
/// that a small append to it is synced.
const ZEROS_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The size of the first segment. The size doubles with each segment, up to `max`.
    pub first: usize,
    pub max: usize,
}

impl Sizes {
    /// Returns the size of the next segment, given the `size` of the current one. The result is at least
    /// `needed`.
    pub fn next(self, size: usize, needed: usize) -> usize {
        (size * 2).clamp(self.first, self.max).max(needed.next_multiple_of(SECTOR))
    }
}

#[derive(Debug)]
pub struct Segment {
    /// The number of the segment. Numbers are consecutive.
    pub number: u64,
    /// The number of bytes occupied by frames.
    pub used: usize,
    pub size: usize,
    pub file: Arc<File>,
    path: PathBuf,
}

impl Segment {
    /// Creates a zero-filled file. Its name and size survive a power failure.
    pub fn create(dir: &Path, number: u64, size: usize) -> io::Result<Segment> {
        Segment::create_with(fill, dir, number, size)
    }

    /// Like [`Segment::create`], but only reserves the space if the file system can. That saves writing the file twice,
    /// and makes each sync slower.
    pub fn reserve(dir: &Path, number: u64, size: usize) -> io::Result<Segment> {
        let reserve = |file: &File, size| match fallocate(file, FallocateFlags::empty(), 0, size as u64) {
            Ok(()) => file.sync_all(),
            Err(_) => fill(file, size),
        };
        Segment::create_with(reserve, dir, number, size)
    }

    fn create_with(
        fill: fn(&File, usize) -> io::Result<()>,
        dir: &Path,
        number: u64,
        size: usize,
    ) -> io::Result<Segment> {
        let path = dir.join(name(number));
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;

        let filled = fill(&file, size).and_then(|()| sync_parent(&path));
        if let Err(error) = filled {
            // The disk may be full: free what was written. The file holds no data.
            let _ = fs::remove_file(&path);
            return Err(error);
        }

        Ok(Segment { number, used: 0, size, file: Arc::new(file), path })
    }

    /// Opens an existing file. The caller must set `used`.
    pub fn open(dir: &Path, number: u64) -> io::Result<Segment> {
        let path = dir.join(name(number));
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        let too_large = |_| damaged(format!("{} is too large", path.display()));
        let size = usize::try_from(file.metadata()?.len()).map_err(too_large)?;
        Ok(Segment { number, used: 0, size, file: Arc::new(file), path })
    }

    /// Replaces the contents of `buffer` with the whole file. Reuse the buffer, because clearing a new one takes about as
    /// long as reading into it.
    pub fn read_into(&self, buffer: &mut BytesMut) -> io::Result<()> {
        buffer.resize(self.size, 0);
        self.file.read_exact_at(buffer, 0)
    }

    /// Reads the first sector, or as much of it as the file has.
    pub fn first_sector(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.size.min(SECTOR)];
        self.file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// The number of bytes left for frames.
    pub fn free(&self) -> usize {
        self.size.saturating_sub(self.used)
    }

    pub fn write(&mut self, frames: &[u8]) -> io::Result<()> {
        debug_assert!(
            self.used.is_multiple_of(SECTOR),
            "a write must not touch the sector of an earlier frame"
        );
        debug_assert!(frames.len() <= self.free(), "a segment must not grow");

        self.file.write_all_at(frames, self.used as u64)?;
        self.used += frames.len();
        Ok(())
    }

    /// Removes the file durably. Readers that have it open can finish.
    ///
    /// The directory is synced, because a power failure could otherwise bring back this segment
    /// without its successor, which would look like a missing segment.
    pub fn remove(&self) -> io::Result<()> {
        ignore_not_found(fs::remove_file(&self.path))?;
        sync_parent(&self.path)
    }

    /// The name of the file, for messages.
    pub fn name(&self) -> String {
        name(self.number)
    }
}

fn fill(mut file: &File, size: usize) -> io::Result<()> {
    for start in (0..size).step_by(ZEROS_BYTES) {
        file.write_all(&[0; ZEROS_BYTES][..ZEROS_BYTES.min(size - start)])?;
        if (start + ZEROS_BYTES).is_multiple_of(FILL_BYTES) {
            file.sync_data()?;
        }
    }
    file.sync_all()
}

const EXTENSION: &str = "log";

fn name(number: u64) -> String {
    format!("{number:020}.{EXTENSION}")
}

/// Lists the numbers of the segments in `dir`, in order.
///
/// # Errors
/// `InvalidData`: a segment is missing. `Unsupported`: a file is not a segment, harmless or one of `others`.
pub fn numbers(dir: &Path, others: &[&str]) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let found = entry.file_name();
        let number =
            found.to_str().and_then(|found| found.strip_suffix(EXTENSION)?.strip_suffix('.')?.parse().ok());
        match number {
            Some(number) => numbers.push(number),
            // Other programs leave files everywhere, such as `.DS_Store` on macOS and `Thumbs.db` on Windows.
            None if found.as_encoded_bytes().starts_with(b".") || is_placeholder(&entry) => {}
            None if others.iter().any(|other| found == **other) => {}
            None => {
                let text = format!(
                    "{} is not part of this log: if it was written by a newer version of Quorate, run that \
                     version (docs/upgrade.md); otherwise move it away",
                    found.display()
                );
                return Err(io::Error::new(io::ErrorKind::Unsupported, text));
            }
        }
    }

    numbers.sort_unstable();
    match numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        Some(pair) => Err(damaged(format!("a segment is missing: {}", name(pair[0] + 1)))),
        None => Ok(numbers),
    }
}
