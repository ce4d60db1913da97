//! Opens the log in a data directory.
//!
//! The directory records which kind of log it holds. Otherwise a member that is configured for
//! another kind would start on an empty log and forget its votes.
//!
//! ```text
//! <dir>/KIND     "wal" or "sled"
//! <dir>/wal/…    segments of the write-ahead log
//! <dir>/sled/…   a sled database
//! ```

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{Disk, Owner, RaftLog, damaged, sled_store, wal, watermark};
use crate::atomic_file;

const KIND_FILE: &str = "KIND";
/// The temporary file that remains if the process dies while writing `KIND`, and its name in the first
/// release.
const KIND_FILE_TEMPORARY: [&str; 2] = ["KIND.tmp", "KIND.new"];

/// The implementation of a log.
///
/// ```
/// # use quorate_store::log::Kind as LogStoreKind;
/// // A test that never restarts its member needs no durable log.
/// let log_store = LogStoreKind::Memory;
/// assert_eq!(log_store.name(), "memory");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Wal,
    Sled,
    /// An in-memory log. It is lost when the process exits.
    Memory,
}

impl Kind {
    /// The name of the kind in the `KIND` file.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Wal => "wal",
            Kind::Sled => "sled",
            Kind::Memory => "memory",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory holds another kind of log. Use that kind, or give the member a new directory
    /// and a new id.
    #[error("{dir} holds a {found} log, not a {asked} log: the kind of an existing log cannot be changed")]
    WrongKind { dir: PathBuf, found: Kind, asked: Kind },
    /// The directory contains unrelated files.
    #[error("{dir} is not empty and has no KIND file: it is either damaged or not a log directory")]
    Foreign { dir: PathBuf },
    /// The log is damaged, in use, of a newer format, or cannot be read.
    #[error("cannot open the {kind} log in {dir}: {source}")]
    Log { kind: Kind, dir: PathBuf, source: io::Error },
}

impl OpenError {
    /// Whether the log is damaged, in which case entries that this member acknowledged may be missing.
    pub fn is_damage(&self) -> bool {
        match self {
            OpenError::Log { source, .. } => source.kind() == io::ErrorKind::InvalidData,
            OpenError::Foreign { .. } => true,
            OpenError::WrongKind { .. } => false,
        }
    }
}

/// Opens the log of `owner` in `dir`, or creates it.
///
/// Everything in the opened log is durable, even if the process that wrote it was killed before it could
/// sync.
pub fn open(kind: Kind, dir: &Path, owner: Owner) -> Result<Arc<dyn RaftLog>, OpenError> {
    let log_error = |source| OpenError::Log { kind, dir: dir.to_owned(), source };
    let open: fn(&Path, Owner) -> io::Result<_> = match kind {
        Kind::Memory => return Disk::default().open_threaded().map_err(log_error),
        Kind::Wal => |dir, owner| wal::open(dir, owner, wal::SIZES),
        Kind::Sled => sled_store::open,
    };

    match kind_of(dir, kind).map_err(log_error)? {
        None => return Err(OpenError::Foreign { dir: dir.to_owned() }),
        Some(found) if found != kind => {
            return Err(OpenError::WrongKind { dir: dir.to_owned(), found, asked: kind });
        }
        Some(_) => {}
    }

    let log_dir = dir.join(kind.name());
    create_dir(&log_dir).map_err(log_error)?;
    let log = open(&log_dir, owner).map_err(log_error)?;
    Ok(Arc::new(log))
}

/// Whether `dir` holds a log for which no sync is recorded, without opening the log. This is true of every log
/// that only the first release has written to.
pub fn lacks_watermark(kind: Kind, dir: &Path) -> bool {
    let log_dir = dir.join(kind.name());
    log_dir.exists() && !fs::metadata(log_dir.join(watermark::FILE)).is_ok_and(|file| file.len() > 0)
}

/// Returns the kind of log that `dir` holds, or `None` if it holds unrelated files. An empty directory is
/// initialized as the `asked` kind.
fn kind_of(dir: &Path, asked: Kind) -> io::Result<Option<Kind>> {
    create_dir(dir)?;

    match fs::read_to_string(dir.join(KIND_FILE)) {
        Ok(found) => {
            let kind = [Kind::Wal, Kind::Sled].into_iter().find(|kind| kind.name() == found.trim());
            let unknown = || damaged(format!("{KIND_FILE} holds {found:?}, which is not a known log kind"));
            kind.ok_or_else(unknown).map(Some)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let files = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
            if files.iter().any(|file| KIND_FILE_TEMPORARY.iter().all(|name| file.file_name() != *name)) {
                return Ok(None);
            }

            atomic_file::write(&dir.join(KIND_FILE), format!("{asked}\n").as_bytes())?;
            Ok(Some(asked))
        }
        Err(error) => Err(error),
    }
}

/// Creates a directory and syncs its parent, so that the new directory survives a power failure.
fn create_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    // Sync even if the directory already existed: the process that created it may have been killed before it
    // could sync.
    atomic_file::sync_parent(dir)
}
