//! The storage engine on a member's simulated disk. A crash preserves all flushed writes and a
//! prefix of the later ones. The engine can fail, and it can be damaged while the member is down.

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use quorate_store::{
    state::StateMachine,
    storage::{
        Batch, Engine, EngineError, FreshGeneration, Generations, MemoryEngine, MemoryGenerations, Pair,
    },
};

use super::now;

/// Whether the engine accepts writes, and when the disk first refused one.
#[derive(Default)]
pub struct EngineFaults {
    engine_fails: AtomicBool,
    refused: Mutex<Option<Duration>>,
}

impl EngineFaults {
    fn since(&self) -> MutexGuard<'_, Option<Duration>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes engine writes fail.
    pub fn fail_engine(&self) {
        self.engine_fails.store(true, Ordering::Relaxed);
    }

    /// Records that a write was refused.
    pub fn refuse(&self) {
        self.since().get_or_insert(now());
    }

    /// The time of the first refused write.
    pub fn refused(&self) -> Option<Duration> {
        *self.since()
    }

    /// Makes writes succeed again.
    pub fn repair(&self) {
        self.engine_fails.store(false, Ordering::Relaxed);
        self.forget();
    }

    /// Clears the recorded write failure, since a restarted member has no memory of it.
    pub fn forget(&self) {
        *self.since() = None;
    }

    fn check(&self) -> Result<(), EngineError> {
        if !self.engine_fails.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.refuse();
        Err(EngineError::Io { what: "write the state".to_owned(), error: io::Error::other("disk failure") })
    }
}

/// The generations of the engine's storage. They outlive the host.
#[derive(Default)]
pub struct SimGenerations {
    health: Arc<EngineFaults>,
    generations: Mutex<Engines>,
}

#[derive(Default)]
struct Engines {
    current: Option<Arc<SimEngine>>,
    fresh: Option<Arc<SimEngine>>,
    damaged: bool,
    set_aside: u64,
}

impl SimGenerations {
    pub fn new(health: Arc<EngineFaults>) -> SimGenerations {
        SimGenerations { health, generations: Mutex::default() }
    }

    fn generations(&self) -> MutexGuard<'_, Engines> {
        self.generations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates a power failure. `keep` gets the number of unflushed batches, and returns how many
    /// survive.
    pub fn crash(&self, keep: impl FnMut(usize) -> usize) {
        let mut generations = self.generations();
        generations.current = generations.current.take().map(|engine| Arc::new(engine.crashed(keep)));
        generations.fresh = None;
    }

    /// Makes the current state unreadable.
    pub fn damage(&self) {
        self.generations().damaged = true;
    }

    /// Index of the last entry that the stored state has applied.
    pub fn applied(&self) -> Option<u64> {
        let engine = self.generations().current.clone()?;
        StateMachine::open(engine).ok()?.applied().map(|at| at.index)
    }

    /// How many times a damaged state was set aside.
    pub fn set_aside_count(&self) -> u64 {
        self.generations().set_aside
    }

    fn engine(&self) -> Arc<SimEngine> {
        Arc::new(SimEngine { health: self.health.clone(), ..SimEngine::default() })
    }
}

impl Generations for SimGenerations {
    fn open_current(&self) -> Result<Arc<dyn Engine>, EngineError> {
        let empty = self.engine();
        let mut generations = self.generations();
        if generations.damaged {
            return Err(EngineError::Damaged("a bit was flipped".to_owned()));
        }
        Ok(generations.current.get_or_insert(empty).clone())
    }

    fn create_fresh(&self) -> Result<FreshGeneration, EngineError> {
        let mut fresh = MemoryGenerations::default().create_fresh()?;
        fresh.engine = self.generations().fresh.insert(self.engine()).clone();
        Ok(fresh)
    }

    fn adopt(&self, _fresh: FreshGeneration) -> Result<Arc<dyn Engine>, EngineError> {
        let mut generations = self.generations();
        let adopted = generations
            .fresh
            .take()
            .ok_or_else(|| EngineError::Damaged("no fresh generation to adopt".to_owned()))?;
        generations.current = Some(adopted.clone());
        Ok(adopted)
    }

    fn set_aside(&self) -> Result<Option<PathBuf>, EngineError> {
        let mut generations = self.generations();
        (generations.current, generations.damaged) = (None, false);
        generations.set_aside += 1;
        Ok(None)
    }
}

/// An engine that tracks which writes would survive a crash.
#[derive(Default)]
struct SimEngine {
    health: Arc<EngineFaults>,
    view: MemoryEngine,
    durable: Mutex<Durable>,
}

#[derive(Default)]
struct Durable {
    pairs: BTreeMap<Bytes, Bytes>,
    /// Batches since the last flush.
    pending: Vec<Batch>,
}

impl Durable {
    fn settle(&mut self, batches: usize) {
        for batch in self.pending.drain(..batches) {
            for (key, value) in batch.ops() {
                match value {
                    Some(value) => self.pairs.insert(key.clone(), value.clone()),
                    None => self.pairs.remove(key),
                };
            }
        }
    }
}

impl SimEngine {
    fn durable(&self) -> MutexGuard<'_, Durable> {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The engine as it is after a crash.
    fn crashed(&self, mut keep: impl FnMut(usize) -> usize) -> SimEngine {
        let mut durable = self.durable();
        let kept = keep(durable.pending.len());
        durable.settle(kept);
        let pairs = durable.pairs.clone();
        let mut all = Batch::default();
        pairs.iter().for_each(|(key, value)| all.put(key.clone(), value.clone()));
        let survivor = SimEngine {
            health: self.health.clone(),
            view: MemoryEngine::default(),
            durable: Mutex::new(Durable { pairs, pending: Vec::new() }),
        };
        survivor.view.write(&all).expect("in-memory writes cannot fail");
        survivor
    }
}

impl Engine for SimEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.view.get(key)
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        self.view.floor(key)
    }

    fn scan<'a>(
        &'a self,
        from: &[u8],
        to: &[u8],
    ) -> Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a> {
        self.view.scan(from, to)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        self.health.check()?;
        self.durable().pending.push(batch.clone());
        self.view.write(batch)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.health.check()?;
        let mut durable = self.durable();
        let all = durable.pending.len();
        durable.settle(all);
        Ok(())
    }

    fn size(&self) -> u64 {
        self.view.size()
    }
}
