//! Manages the generations of the storage engine. A generation is a complete database in its own directory,
//! and only one is current at a time.
//!
//! ```text
//! state/CURRENT            names the current generation
//! state/00000003/          the current generation
//! state/00000004/          a generation that is being built from a snapshot
//! state/damaged-00000002/  a damaged generation, kept for inspection
//! ```
//!
//! A snapshot is installed into a fresh generation, which is then adopted atomically. After a
//! crash, the member has either the old state or the new one. The old generation stays on disk
//! until its last reader has finished.
//!
//! This module does not check the contents of an engine. A caller that finds damage calls
//! [`Generations::set_aside`].

use std::{
    collections::BTreeSet,
    fs, io, mem,
    path::PathBuf,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{Engine, EngineError, MemoryEngine, SledEngine, WriteBuffer, failed};
use crate::atomic_file::{self, ignore_not_found, sync_dir};

/// The number of damaged generations to keep. The limit protects the disk of a member whose state
/// is damaged repeatedly.
const DAMAGED_KEPT: usize = 2;

const CURRENT: &str = "CURRENT";
const DAMAGED_PREFIX: &str = "damaged-";

/// A generation that was created but not adopted.
pub struct FreshGeneration {
    /// The empty engine. Fill it before the generation is adopted.
    pub engine: Arc<dyn Engine>,
    generation: u64,
}

/// Manages the generations of an engine.
///
/// Only one process can use them at a time. The methods can block on disk I/O.
pub trait Generations: Send + Sync + 'static {
    /// Opens the current generation, or creates an empty one. Call this once, at startup, because it also
    /// cleans up after a crash.
    ///
    /// After an error, call [`Generations::set_aside`] and rebuild the state.
    fn open_current(&self) -> Result<Arc<dyn Engine>, EngineError>;

    /// Creates an empty generation next to the current one. Unless the new generation is adopted, it is
    /// removed when its engine is dropped.
    fn create_fresh(&self) -> Result<FreshGeneration, EngineError>;

    /// Makes a generation the current one, atomically. The previous one is removed when its engine
    /// is dropped.
    fn adopt(&self, fresh: FreshGeneration) -> Result<Arc<dyn Engine>, EngineError>;

    /// Moves the damaged current generation aside and returns its new path, if it could be kept. Afterwards no
    /// generation is current.
    fn set_aside(&self) -> Result<Option<PathBuf>, EngineError>;
}

/// Generations on disk. Each is a [`SledEngine`] behind a [`WriteBuffer`].
pub struct DiskGenerations {
    directory: PathBuf,
    cache_bytes: u64,
    open: Mutex<OpenEngines>,
}

/// The engines that this process has opened.
#[derive(Default)]
struct OpenEngines {
    current: Weak<SledEngine>,
    /// The most recently created generation that has not been adopted, with its number.
    fresh: Option<(u64, Weak<SledEngine>)>,
}

impl DiskGenerations {
    /// Keeps generations in `directory`, which is created when it is first used.
    /// [`SledEngine::open`] explains `cache_bytes`.
    pub fn new(directory: impl Into<PathBuf>, cache_bytes: u64) -> DiskGenerations {
        DiskGenerations { directory: directory.into(), cache_bytes, open: Mutex::default() }
    }

    fn path(&self, generation: u64) -> PathBuf {
        self.directory.join(format!("{generation:08}"))
    }

    fn damaged_path(&self, generation: u64) -> PathBuf {
        self.directory.join(format!("{DAMAGED_PREFIX}{generation:08}"))
    }

    fn open(&self, generation: u64) -> Result<Arc<SledEngine>, EngineError> {
        SledEngine::open(&self.path(generation), self.cache_bytes).map(Arc::new)
    }

    /// Reads the number of the current generation. Returns `None` if there is no `CURRENT` file.
    fn read_current(&self) -> Result<Option<u64>, EngineError> {
        match fs::read(self.directory.join(CURRENT)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read CURRENT")(error)),
            Ok(bytes) => String::from_utf8_lossy(&bytes).trim_end().parse().map(Some).map_err(|_| {
                let text = format!("CURRENT does not name a generation: {}", bytes.escape_ascii());
                EngineError::Damaged(text)
            }),
        }
    }

    /// Lists the numbers of the directories named `<prefix><number>`.
    fn numbers(&self, prefix: &str) -> io::Result<BTreeSet<u64>> {
        let mut numbers = BTreeSet::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(prefix));
            numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
        }
        Ok(numbers)
    }

    fn next_generation(&self) -> io::Result<u64> {
        let mut taken = self.numbers("")?;
        taken.append(&mut self.numbers(DAMAGED_PREFIX)?);
        Ok(taken.last().map_or(1, |last| last + 1))
    }

    fn remove_all_but(&self, current: u64) -> io::Result<()> {
        for generation in self.numbers("")?.into_iter().filter(|generation| *generation != current) {
            fs::remove_dir_all(self.path(generation))?;
        }
        Ok(())
    }

    fn prune_damaged(&self) -> io::Result<()> {
        let damaged = self.numbers(DAMAGED_PREFIX)?;
        for generation in damaged.iter().rev().skip(DAMAGED_KEPT) {
            fs::remove_dir_all(self.damaged_path(*generation))?;
        }
        Ok(())
    }
}

impl Generations for DiskGenerations {
    fn open_current(&self) -> Result<Arc<dyn Engine>, EngineError> {
        let Some(generation) = self.read_current()? else {
            return self.adopt(self.create_fresh()?);
        };
        self.remove_all_but(generation).map_err(failed("remove old generations"))?;
        let engine = self.open(generation)?;
        self.open.lock().current = Arc::downgrade(&engine);
        Ok(Arc::new(WriteBuffer::new(engine)?))
    }

    fn create_fresh(&self) -> Result<FreshGeneration, EngineError> {
        fs::create_dir_all(&self.directory).map_err(failed("create the state directory"))?;
        let generation = self.next_generation().map_err(failed("list generations"))?;
        let engine = self.open(generation)?;
        engine.remove_when_dropped(true);
        self.open.lock().fresh = Some((generation, Arc::downgrade(&engine)));
        Ok(FreshGeneration { engine: Arc::new(WriteBuffer::new(engine)?), generation })
    }

    fn adopt(&self, fresh: FreshGeneration) -> Result<Arc<dyn Engine>, EngineError> {
        let mut open = self.open.lock();
        let (generation, engine) = match open.fresh.take() {
            Some((generation, engine)) if generation == fresh.generation => (generation, engine),
            _ => return Err(EngineError::Damaged(format!("generation {} was superseded", fresh.generation))),
        };
        fresh.engine.flush()?;
        let written =
            atomic_file::write(&self.directory.join(CURRENT), format!("{generation:08}\n").as_bytes());
        written.map_err(failed("write CURRENT"))?;
        remove_when_dropped(&engine, false);
        remove_when_dropped(&mem::replace(&mut open.current, engine), true);
        Ok(fresh.engine)
    }

    fn set_aside(&self) -> Result<Option<PathBuf>, EngineError> {
        let mut open = self.open.lock();
        let error = failed("set the damaged state aside");
        let mut moved = None;
        if let Ok(Some(generation)) = self.read_current()
            && self.path(generation).exists()
        {
            let to = self.damaged_path(generation);
            match fs::rename(self.path(generation), &to) {
                Ok(()) => moved = Some(to),
                // An overlay file system does not rename the folders of its lower layer. The next start removes this one.
                Err(refusal) if refusal.kind() == io::ErrorKind::CrossesDevices => {}
                Err(other) => return Err(error(other)),
            }
        }
        ignore_not_found(fs::remove_file(self.directory.join(CURRENT))).map_err(error)?;
        open.current = Weak::new();
        self.prune_damaged().and_then(|()| sync_dir(&self.directory)).map_err(error)?;
        Ok(moved)
    }
}

fn remove_when_dropped(engine: &Weak<SledEngine>, remove: bool) {
    if let Some(engine) = engine.upgrade() {
        engine.remove_when_dropped(remove);
    }
}

/// In-memory generations. Like a disk, this value outlives the members that use it.
#[derive(Default)]
pub struct MemoryGenerations {
    current: Mutex<Option<Arc<dyn Engine>>>,
}

impl Generations for MemoryGenerations {
    fn open_current(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(self.current.lock().get_or_insert_with(|| Arc::new(MemoryEngine::default())).clone())
    }

    fn create_fresh(&self) -> Result<FreshGeneration, EngineError> {
        Ok(FreshGeneration { engine: Arc::new(MemoryEngine::default()), generation: 0 })
    }

    fn adopt(&self, fresh: FreshGeneration) -> Result<Arc<dyn Engine>, EngineError> {
        *self.current.lock() = Some(fresh.engine.clone());
        Ok(fresh.engine)
    }

    fn set_aside(&self) -> Result<Option<PathBuf>, EngineError> {
        *self.current.lock() = None;
        Ok(None)
    }
}
