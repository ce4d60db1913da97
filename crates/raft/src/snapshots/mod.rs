//! Snapshot files.
//!
//! A snapshot is written to a temporary file, synced, and published by renaming the file. Only the
//! newest one is kept, and the log is purged only up to it. A sender can finish reading a file that
//! has been replaced, because it holds the file open.
//!
//! A damaged file is moved aside for inspection. Only the most recent damaged file is kept. Until a
//! new snapshot is published, the log keeps the entries that the damaged one covered
//! ([`SnapshotStore::needs_replacement`]).

mod pacing;

use std::{
    fs::{self, File},
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::RwLock;
use quorate_store::{
    atomic_file::sync_dir,
    state::{
        Corruption, Membership, PinnedSnapshot, StateMachine,
        snapshot::{self, SnapshotError},
    },
    storage::Generations,
};
use quorate_telemetry::error;
use quorate_types::LogId;

use self::pacing::Pacing;
use super::{
    codec::{self, raft_log_id},
    paced_file::PacedFile,
    types::{SnapshotMeta, StoredMembership},
};

const SUFFIX: &str = ".snapshot";
/// The suffix of a file that is being written or received.
const UNFINISHED: &str = ".unfinished";
/// The suffix of a complete snapshot from the leader. The file keeps this suffix until the log has been
/// purged up to the snapshot's last entry.
const RECEIVED: &str = ".received";
const DAMAGED: &str = ".damaged";

/// A complete snapshot file, published or received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    path: PathBuf,
    size: u64,
}

impl SnapshotFile {
    /// Opens the complete file at `path`.
    pub fn open(path: PathBuf) -> io::Result<SnapshotFile> {
        let size = fs::metadata(&path)?.len();
        Ok(SnapshotFile { path, size })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// The last entry that a published file covers, according to its name. `None` if the file is
    /// not published.
    pub fn position(&self) -> Option<LogId> {
        position(&self.path, SUFFIX)
    }

    /// Verifies the whole file and returns its metadata. Use [`is_damage`] to classify errors.
    pub fn verify(&self) -> io::Result<SnapshotMeta> {
        let header = snapshot::verify(self.reader()?).map_err(read_error)?.header;
        meta(header.applied, header.membership)
    }

    /// Reads only the header and returns the metadata. Use [`is_damage`] to classify errors.
    pub fn read_meta(&self) -> io::Result<SnapshotMeta> {
        let header = snapshot::read_header(self.reader()?).map_err(read_error)?;
        meta(header.applied, header.membership)
    }

    /// Loads the file into a new generation and makes that generation current. Use [`is_damage`] to
    /// classify errors.
    pub fn load(&self, generations: &dyn Generations) -> io::Result<StateMachine> {
        load(self.reader()?, generations)
    }

    fn reader(&self) -> io::Result<BufReader<File>> {
        File::open(&self.path).map(BufReader::new)
    }
}

fn load(snapshot: impl Read, generations: &dyn Generations) -> io::Result<StateMachine> {
    let fresh = generations.create_fresh().map_err(io::Error::other)?;
    let machine = StateMachine::load(fresh.engine.clone(), snapshot).map_err(read_error)?;
    generations.adopt(fresh).map_err(io::Error::other)?;
    Ok(machine)
}

/// The last entry that a file covers, according to its name.
fn position(path: &Path, suffix: &str) -> Option<LogId> {
    let name = path.file_name()?.to_str()?.strip_suffix(suffix)?;
    let (index, term) = name.split_once('-')?;
    Some(LogId { term: term.parse().ok()?, index: index.parse().ok()? })
}

/// Whether an error means that the contents of a snapshot file are damaged, so a retry cannot
/// succeed. Any other error means that the file cannot be read at the moment.
pub fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Converts a snapshot error into an I/O error that [`is_damage`] can classify.
pub(crate) fn read_error(error: SnapshotError) -> io::Error {
    match error {
        SnapshotError::Io(error) => error,
        SnapshotError::UnknownFormat { .. } => io::Error::new(io::ErrorKind::Unsupported, error),
        SnapshotError::NotEmpty | SnapshotError::State(Corruption::Engine(_)) => io::Error::other(error),
        error => io::Error::new(io::ErrorKind::InvalidData, error),
    }
}

/// Builds openraft's snapshot metadata for a state that has applied entries up to `applied`.
pub fn meta(applied: Option<LogId>, membership: Option<Membership>) -> io::Result<SnapshotMeta> {
    let last_membership = match membership {
        None => StoredMembership::default(),
        Some((at, bytes)) => {
            let undecodable = |error| io::Error::new(io::ErrorKind::InvalidData, error);
            let (membership, _) = codec::decode_membership(bytes).map_err(undecodable)?;
            StoredMembership::new(Some(raft_log_id(at)), membership)
        }
    };
    Ok(SnapshotMeta { last_log_id: applied.map(raft_log_id), last_membership })
}

/// The directory of snapshot files.
pub struct SnapshotStore {
    dir: PathBuf,
    next: AtomicU64,
    needs_replacement: AtomicBool,
    pacing: Pacing,
    /// Shows whether a snapshot is being written: each one holds a read lock until it is done.
    writing: RwLock<()>,
}

impl SnapshotStore {
    /// Opens the directory, and removes the files that a crash has left unfinished.
    pub fn open(dir: PathBuf) -> io::Result<SnapshotStore> {
        fs::create_dir_all(&dir)?;
        let store = SnapshotStore {
            dir,
            next: AtomicU64::new(0),
            needs_replacement: AtomicBool::new(false),
            pacing: Pacing::default(),
            writing: RwLock::new(()),
        };
        for path in store.files(UNFINISHED)? {
            fs::remove_file(path)?;
        }
        Ok(store)
    }

    /// The newest published file.
    pub fn newest(&self) -> io::Result<Option<SnapshotFile>> {
        self.files(SUFFIX)?.into_iter().max().map(SnapshotFile::open).transpose()
    }

    /// Opens the newest published file, if it covers the log up to `index`. It can be read even after
    /// a newer one has replaced it.
    pub fn open_newest(&self, index: u64) -> io::Result<Option<File>> {
        let covers = |file: &SnapshotFile| file.position().is_some_and(|at| at.index >= index);
        let open = |file: SnapshotFile| File::open(file.path());
        match self.newest().and_then(|newest| newest.filter(covers).map(open).transpose()) {
            // It was replaced in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened,
        }
    }

    /// Returns an unused path for a file that will be written or received.
    pub fn temporary_path(&self) -> PathBuf {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.dir.join(format!("{number}{UNFINISHED}"))
    }

    /// Controls how fast snapshots are written.
    pub fn pacing(&self) -> &Pacing {
        &self.pacing
    }

    /// Whether a snapshot is being written.
    pub fn is_writing(&self) -> bool {
        self.writing.is_locked()
    }

    /// Writes and publishes a snapshot of `pinned`, whose last applied entry is `last`.
    ///
    /// The state on disk is flushed up to the same entry first. The log is purged up to that entry
    /// soon afterwards, and the flush lets a killed member restart from its own state without loading
    /// the snapshot.
    pub fn write(&self, pinned: &PinnedSnapshot, last: LogId) -> io::Result<SnapshotFile> {
        let path = self.temporary_path();
        let _writing = self.writing.read();
        let write = || -> io::Result<()> {
            pinned.flush().map_err(io::Error::other)?;
            let mut out = PacedFile::new(File::create(&path)?, || self.pacing.of(last.index));
            pinned.write(&mut out).map(drop).map_err(io::Error::other)
        };
        let published = write().and_then(|()| self.publish(&path, last));
        if published.is_err() {
            // Free the space, since a full disk may have caused the failure. If the file was renamed,
            // there is nothing to remove.
            let _ = fs::remove_file(&path);
        }
        published
    }

    /// Makes a file from the leader durable without publishing it. It covers the log up to `at`.
    /// After a crash, [`SnapshotStore::recover_received`] publishes or removes it.
    pub fn store_received(&self, file: &Path, at: LogId) -> io::Result<PathBuf> {
        self.rename(file, at, RECEIVED)
    }

    /// Completes or discards an installation that a crash interrupted. `purged` is the purge
    /// position of the log.
    ///
    /// If the log is purged up to the received snapshot, the member needs that file, so it is published.
    /// Otherwise the file is removed, and the leader sends it again.
    pub fn recover_received(&self, purged: Option<LogId>) -> io::Result<()> {
        for file in self.files(RECEIVED)? {
            match position(&file, RECEIVED) {
                Some(at) if Some(at) == purged => drop(self.publish(&file, at)?),
                _ => fs::remove_file(file)?,
            }
        }
        Ok(())
    }

    /// Makes a complete file durable, and publishes it as the newest one. It covers the log up to
    /// `at`.
    pub fn publish(&self, file: &Path, at: LogId) -> io::Result<SnapshotFile> {
        let published = self.rename(file, at, SUFFIX)?;
        self.needs_replacement.store(false, Ordering::SeqCst);
        self.pacing.published(at.index);
        for older in self.files(SUFFIX)? {
            if older < published {
                fs::remove_file(older)?;
            }
        }
        SnapshotFile::open(published)
    }

    /// Syncs a file, and renames it durably.
    fn rename(&self, file: &Path, at: LogId, suffix: &str) -> io::Result<PathBuf> {
        File::open(file)?.sync_all()?;
        let renamed = self.dir.join(format!("{:020}-{:020}{suffix}", at.index, at.term));
        fs::rename(file, &renamed)?;
        sync_dir(&self.dir)?;
        Ok(renamed)
    }

    /// Sets a published file aside if `check` finds it damaged. Call this only if the member can do without
    /// the file, that is, if it has either an intact state or a complete log.
    pub fn set_aside_if_damaged(
        &self,
        file: &SnapshotFile,
        check: fn(&SnapshotFile) -> io::Result<SnapshotMeta>,
    ) -> io::Result<()> {
        match check(file) {
            Err(error) if is_damage(&error) => self.set_aside(file, &error),
            checked => checked.map(drop),
        }
    }

    /// Moves a damaged file aside, and logs the reason. Does nothing if the file has been replaced
    /// or moved already.
    pub fn set_aside(&self, file: &SnapshotFile, why: &io::Error) -> io::Result<()> {
        let mut to = file.path.clone().into_os_string();
        to.push(DAMAGED);
        match fs::rename(&file.path, &to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            moved => moved?,
        }
        self.needs_replacement.store(self.newest()?.is_none(), Ordering::SeqCst);
        let path = Path::new(&to);
        error!(path = %path.display(), %why, "the snapshot file is damaged: moved aside to be replaced");
        for other in self.files(DAMAGED)?.into_iter().filter(|other| other != path) {
            fs::remove_file(other)?;
        }
        sync_dir(&self.dir)
    }

    /// Whether the newest file was set aside, and no new one is published yet.
    pub fn needs_replacement(&self) -> bool {
        self.needs_replacement.load(Ordering::SeqCst)
    }

    /// The files that end in `suffix`, in no particular order. Names are zero-padded, so they sort by
    /// log position.
    fn files(&self, suffix: &str) -> io::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();

            // macOS keeps the attributes of a file in `._NAME`.
            if name.ends_with(suffix) && !name.starts_with('.') {
                found.push(path);
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::{process::Command, sync::Arc};

    use bytes::Bytes;
    use quorate_store::storage::{Batch, DiskGenerations, Engine, EngineError, MemoryEngine, Pair};

    use super::*;
    use crate::paced_file::Pace;

    fn at(term: u64, index: u64) -> LogId {
        LogId { term, index }
    }

    fn open(dir: &tempfile::TempDir) -> SnapshotStore {
        SnapshotStore::open(dir.path().join("snapshots")).expect("a directory")
    }

    fn file_with(store: &SnapshotStore, text: &str) -> PathBuf {
        let path = store.temporary_path();
        fs::write(&path, text).expect("a writable directory");
        path
    }

    #[test]
    fn the_newest_position_wins_and_other_files_are_removed() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let store = open(&dir);
        assert_eq!(store.newest()?, None);
        store.publish(&file_with(&store, "nine"), at(3, 9))?;
        let ten = store.publish(&file_with(&store, "ten"), at(3, 10))?;
        file_with(&store, "half");
        let reopened = open(&dir);
        assert_eq!(reopened.newest()?, Some(ten.clone()));
        assert_eq!(ten.position(), Some(at(3, 10)));
        assert_eq!(fs::read_to_string(ten.path())?, "ten");
        assert_eq!(fs::read_dir(&reopened.dir)?.count(), 1, "older and unfinished files are gone");
        Ok(())
    }

    #[test]
    fn a_received_file_is_published_only_if_the_log_relies_on_it() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let store = open(&dir);
        let own = store.publish(&file_with(&store, "own"), at(3, 5))?;
        for purged in [None, Some(at(3, 5)), Some(at(3, 8))] {
            store.store_received(&file_with(&store, "received"), at(3, 9))?;
            store.recover_received(purged)?;
            assert_eq!(store.newest()?, Some(own.clone()), "the log is purged up to {purged:?}");
            assert_eq!(fs::read_dir(&store.dir)?.count(), 1, "the received file is removed");
        }
        store.store_received(&file_with(&store, "received"), at(3, 9))?;
        store.recover_received(Some(at(3, 9)))?;
        assert_eq!(store.newest()?.and_then(|file| file.position()), Some(at(3, 9)));
        Ok(())
    }

    #[test]
    fn a_damaged_file_is_set_aside_until_a_new_one_replaces_it() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let store = open(&dir);
        let why = io::Error::from(io::ErrorKind::InvalidData);
        for index in 0..3 {
            assert!(!store.needs_replacement());
            let file = store.publish(&file_with(&store, "bad"), at(1, index))?;
            store.set_aside(&file, &why)?;
            assert!(store.needs_replacement() && store.newest()?.is_none());
            assert_eq!(store.files(DAMAGED)?.len(), 1, "one is kept");
            let good = store.publish(&file_with(&store, "good"), at(1, index))?;
            store.set_aside(&SnapshotFile { path: "elsewhere".into(), size: 0 }, &why)?;
            assert_eq!(store.newest()?, Some(good), "a missing file changes nothing");
        }
        Ok(())
    }

    /// A state that has applied one blank entry.
    fn machine_on(engine: Arc<dyn Engine>) -> StateMachine {
        let mut machine = StateMachine::open(engine).expect("an empty state");
        let mut batch = machine.begin();
        batch.apply_blank(at(1, 0)).expect("a blank entry");
        machine.commit(batch).expect("a commit");
        machine
    }

    #[test]
    fn a_snapshot_that_fails_leaves_no_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = open(&dir);
        let machine = machine_on(Arc::new(MemoryEngine::default()));
        let obstacle = store.dir.join(format!("{:020}-{:020}.snapshot", 0, 1));
        fs::create_dir(&obstacle).expect("a directory");
        store.write(&machine.pin(), at(1, 0)).expect_err("a directory occupies the snapshot's path");
        assert_eq!(fs::read_dir(&store.dir).expect("a directory").count(), 1, "only the obstacle");

        fs::remove_dir(&obstacle).expect("an empty directory");
        let file = store.write(&machine.pin(), at(1, 0)).expect("control: a snapshot");
        assert_eq!(store.newest().expect("a directory"), Some(file));
    }

    /// An engine on a full disk.
    struct FullEngine(MemoryEngine);

    impl Engine for FullEngine {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            self.0.get(key)
        }

        fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
            self.0.floor(key)
        }

        fn scan<'a>(
            &'a self,
            from: &[u8],
            to: &[u8],
        ) -> Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a> {
            self.0.scan(from, to)
        }

        fn write(&self, batch: &Batch) -> Result<(), EngineError> {
            self.0.write(batch)
        }

        fn flush(&self) -> Result<(), EngineError> {
            Err(EngineError::Damaged("the disk is full".into()))
        }

        fn size(&self) -> u64 {
            self.0.size()
        }
    }

    #[test]
    fn no_snapshot_is_published_if_the_state_cannot_be_flushed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = open(&dir);
        let machine = machine_on(Arc::new(FullEngine(MemoryEngine::default())));
        let refused = store.write(&machine.pin(), at(1, 0));
        assert!(refused.is_err_and(|error| error.to_string().contains("the disk is full")));
        assert_eq!(store.newest().expect("a directory"), None);
    }

    /// The last applied index that a member would find in the `state` directory if it were killed now.
    fn applied_after_a_kill(state: &Path) -> Option<u64> {
        let copy = tempfile::tempdir().expect("a temporary directory");
        let copied = Command::new("cp").arg("-r").arg(state).arg(copy.path()).status();
        assert!(copied.expect("cp runs").success());
        let engine =
            DiskGenerations::new(copy.path().join("state"), 8 << 20).open_current().expect("sled opens");
        StateMachine::open(engine).expect("a state").applied().map(|at| at.index)
    }

    #[test]
    fn a_member_that_is_killed_does_not_need_its_own_snapshot() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let state = dir.path().join("state");
        let machine = machine_on(DiskGenerations::new(&state, 8 << 20).open_current().expect("sled opens"));
        assert_eq!(applied_after_a_kill(&state), None, "control: the state is not flushed yet");
        open(&dir).write(&machine.pin(), at(1, 0)).expect("a snapshot");
        assert_eq!(applied_after_a_kill(&state), Some(0));
    }

    #[test]
    fn a_backup_that_has_not_fetched_its_snapshot_does_not_throttle_the_next() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = open(&dir);
        let _waiting = store.pacing().throttle(0);
        store.write(&machine_on(Arc::new(MemoryEngine::default())).pin(), at(1, 0)).expect("a snapshot");
        assert_eq!(store.pacing().of(1), Pace::Full);
    }
}
