//! The file of the audit log. It can be rotated without a signal: by moving it away, or by copying and truncating it.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::fs::OFlags;

pub(super) struct AuditFile {
    path: PathBuf,
    file: File,
    /// Whether the last write stopped inside a line.
    is_inside_line: bool,
}

impl AuditFile {
    /// Opens a file for appending. A new one is readable only by its owner.
    pub fn open(path: &Path) -> io::Result<AuditFile> {
        // Opening a named pipe would otherwise wait for its reader.
        let no_waiting = OFlags::NONBLOCK.bits() as i32;
        let mut file =
            OpenOptions::new().append(true).create(true).mode(0o600).custom_flags(no_waiting).open(path)?;
        if ends_inside_line(&file, path) {
            // This fails on a full disk, which must not keep the member from starting.
            let _ = file.write(b"\n");
        }
        Ok(AuditFile { path: std::path::absolute(path)?, file, is_inside_line: false })
    }

    /// Writes `lines`, and leaves in them what was not written.
    pub fn write(&mut self, lines: &mut Vec<u8>) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        // If no new file can be created, the old one still takes the lines.
        let followed = self.follow_rotation(lines);
        while !lines.is_empty() {
            match self.file.write(lines) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => self.is_inside_line = lines.drain(..written).next_back() != Some(b'\n'),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => break,
                Err(error) => return Err(error),
            }
        }
        followed
    }

    /// Opens the path again if it no longer leads to the open file. A new file does not begin with half a line.
    fn follow_rotation(&mut self, lines: &mut Vec<u8>) -> io::Result<()> {
        let open = self.file.metadata()?;
        let is_current = fs::metadata(&self.path)
            .is_ok_and(|named| (named.dev(), named.ino()) == (open.dev(), open.ino()));
        let is_truncated = open.is_file() && open.len() == 0;
        let was_inside_line = self.is_inside_line;
        if !is_current {
            *self = AuditFile::open(&self.path)?;
        }
        if was_inside_line && (!is_current || is_truncated) {
            lines.drain(..lines.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1));
            self.is_inside_line = false;
        }
        Ok(())
    }
}

/// Returns whether a crash has left the file's last line unfinished.
fn ends_inside_line(file: &File, path: &Path) -> bool {
    let last = || {
        let end = file.metadata().ok().filter(|metadata| metadata.is_file())?.len().checked_sub(1)?;
        let mut byte = [0];
        File::open(path).ok()?.read_exact_at(&mut byte, end).ok().map(|()| byte)
    };
    last().is_some_and(|byte| byte != *b"\n")
}
