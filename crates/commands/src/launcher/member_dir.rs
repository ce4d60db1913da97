//! The files of a member.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use quorate_types::NodeId;

/// How much of a log [`MemberDir::log_tail`] reads at most. The log of a long run can be huge.
const TAIL_BYTES_MAX: u64 = 256 * 1024;

/// The directory `node-ID`, which holds a member's `data` and its `log`.
#[derive(Clone, Debug)]
pub struct MemberDir(pub(super) PathBuf);

impl MemberDir {
    /// Names the directory of the member `id` in the directory of its cluster.
    pub fn new(cluster_dir: &Path, id: NodeId) -> MemberDir {
        MemberDir(cluster_dir.join(format!("node-{id}")))
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The member's data directory.
    pub fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    /// The file with everything that the member has printed since its first start.
    pub fn log(&self) -> PathBuf {
        self.0.join("log")
    }

    /// Opens the log for appending. Creates the directory if necessary.
    pub(super) fn open_log(&self) -> io::Result<File> {
        fs::create_dir_all(&self.0)?;
        File::options().create(true).append(true).open(self.log())
    }

    /// The size of the log in bytes.
    pub fn log_bytes(&self) -> u64 {
        fs::metadata(self.log()).map_or(0, |log| log.len())
    }

    /// Returns the log from a byte offset onwards, or an empty string if it cannot be read.
    pub fn log_since(&self, offset: u64) -> String {
        let mut text = Vec::new();
        let read = File::open(self.log()).and_then(|mut log| {
            log.seek(SeekFrom::Start(offset))?;
            log.read_to_end(&mut text)
        });
        read.map_or(String::new(), |_| String::from_utf8_lossy(&text).into_owned())
    }

    /// Returns the last lines of the log, leaving out what precedes the byte offset `since`.
    pub fn log_tail(&self, lines_max: usize, since: u64) -> String {
        let text = self.log_since(self.log_bytes().saturating_sub(TAIL_BYTES_MAX).max(since));
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(lines_max)..].join("\n")
    }
}
