//! A write buffer in front of an engine: a write returns once it is visible to readers, and reaches
//! the engine later.
//!
//! Applying an entry therefore does not normally wait for the engine. Many batches are written as one, so the
//! state's head record, which every batch updates, is written only once. This matters because sled needs 0.5
//! ms and a dozen thread wake-ups even for a batch with one put. A crash loses a
//! suffix of the batches, as it does without the buffer.
//!
//! Batches go to the *active* memtable. A full memtable becomes *immutable* and waits in a queue until the
//! writer thread writes it to the engine as one batch. A read looks at the memtables, newest first, and then
//! at the engine. A memtable leaves the queue only after it has been written, so readers always find every
//! pair.
//!
//! Memtables hold no deletions. A batch that contains deletions waits until all earlier ones are written, and
//! is then written directly. Such batches come from compaction, which runs concurrently with apply, and from
//! rewrites of the lease journal, which happen only once the journal has grown to a megabyte or more.
//!
//! Only the writer thread writes and flushes the engine. sled frees its buffers through a list for each thread, which an idle
//! thread never empties, and the allocator keeps pages for each thread too.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, VecDeque},
    iter, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc::{SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use quorate_types::error::panic_text;

use super::{
    Batch, Engine, EngineError, Pair, Pairs, failed,
    memory::{floor, range},
};

/// The size at which a memtable becomes immutable. Writing a memtable of this size to the engine blocks
/// readers for about 2 ms. Smaller ones make sled rewrite its last pages more often.
const MEMTABLE_BYTES: usize = 1 << 20;
/// The maximum size of all memtables. A write that would exceed it blocks.
const BUFFER_BYTES_MAX: usize = 8 << 20;
/// How long the writer waits for the active memtable to fill up before writing it out. Under a light load, these
/// writes cost more than the puts themselves if they are frequent.
const WRITE_DELAY: Duration = Duration::from_secs(1);

/// An engine that buffers writes to another engine. See the module documentation for details.
pub struct WriteBuffer {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

struct Shared {
    engine: Arc<dyn Engine>,
    buffer: Mutex<Buffer>,
    /// Signalled when `buffer` changes: there is work for the writer, or space for a blocked write.
    changed: Condvar,
    /// Whether a single batch has exceeded [`BUFFER_BYTES_MAX`]. Reads of the engine wait while it is written.
    is_overfull: AtomicBool,
}

#[derive(Default)]
struct Buffer {
    active: Memtable,
    /// Oldest first.
    immutable: VecDeque<Arc<Memtable>>,
    /// The size of all memtables.
    bytes: usize,
    /// Oldest first. Each job has a thread that waits for it, which bounds their number.
    jobs: VecDeque<(Job, SyncSender<Result<(), EngineError>>)>,
    stop: bool,
    /// The error from the first failed write. Every later write or flush returns a copy of it.
    failure: Option<EngineError>,
}

/// What the writer does once it has written all memtables.
enum Job {
    Nothing,
    /// Writes a batch that bypasses the buffer.
    Write(Batch),
    Flush,
}

#[derive(Default)]
struct Memtable {
    pairs: BTreeMap<Bytes, Bytes>,
    /// The size of everything written to the memtable, including pairs that were overwritten since.
    bytes: usize,
}

impl Buffer {
    fn oldest_first(&self) -> impl DoubleEndedIterator<Item = &Memtable> {
        self.immutable.iter().map(|memtable| &**memtable).chain([&self.active])
    }

    fn freeze_active(&mut self) {
        if !self.active.pairs.is_empty() {
            self.immutable.push_back(Arc::new(mem::take(&mut self.active)));
        }
    }

    /// Whether `bytes` is the size of all memtables.
    fn is_balanced(&self) -> bool {
        self.bytes == self.oldest_first().map(|memtable| memtable.bytes).sum::<usize>()
    }

    fn check(&self) -> Result<(), EngineError> {
        self.failure.as_ref().map_or(Ok(()), |failure| Err(failure.duplicate()))
    }
}

impl WriteBuffer {
    /// Creates a buffer in front of `engine`. Nothing else may write to that engine.
    ///
    /// # Errors
    /// Fails if the writer thread cannot be started.
    pub fn new(engine: Arc<dyn Engine>) -> Result<WriteBuffer, EngineError> {
        let shared = Arc::new(Shared {
            engine,
            buffer: Mutex::default(),
            changed: Condvar::new(),
            is_overfull: AtomicBool::new(false),
        });

        let worker = shared.clone();
        let writer = thread::Builder::new().name("state-writer".into()).spawn(move || worker.run());
        let writer = writer.map_err(failed("start the state writer"))?;
        Ok(WriteBuffer { writer: Some(writer), shared })
    }
}

impl Drop for WriteBuffer {
    /// Writes everything that is buffered.
    fn drop(&mut self) {
        self.shared.buffer.lock().stop = true;
        self.shared.changed.notify_all();
        if let Some(writer) = self.writer.take() {
            // The result can be ignored: the panic hook has already reported any panic.
            drop(writer.join());
        }
    }
}

impl Shared {
    /// Runs the writer thread until the buffer is dropped. After a failed write, it answers each job with that error.
    fn run(&self) {
        loop {
            let mut buffer = self.buffer.lock();
            let is_awaited = |buffer: &Buffer| buffer.stop || !buffer.jobs.is_empty();
            let has_pairs = |buffer: &Buffer| buffer.bytes > 0 && buffer.failure.is_none();
            self.changed.wait_while(&mut buffer, |buffer| !has_pairs(buffer) && !is_awaited(buffer));
            if buffer.immutable.is_empty() && !is_awaited(&buffer) {
                self.changed.wait_for(&mut buffer, WRITE_DELAY);
            }
            let (job, reply) = buffer.jobs.pop_front().unzip();
            let stop = buffer.stop;
            drop(buffer);

            let result = catch_unwind(AssertUnwindSafe(|| self.drain(job.unwrap_or(Job::Nothing))));
            let result = result.unwrap_or_else(|panic| {
                let error = EngineError::Damaged(panic_text(&*panic).to_owned());
                self.fail(&error);
                Err(error)
            });

            if let Some(reply) = reply {
                reply.send(result).expect("a job's thread waits for its result");
            }
            if stop {
                return;
            }
        }
    }

    /// Hands a job to the writer thread, and waits for its result.
    fn submit(&self, job: Job) -> Result<(), EngineError> {
        let (reply, result) = sync_channel(1);
        self.buffer.lock().jobs.push_back((job, reply));
        self.changed.notify_all();
        result.recv().expect("the writer runs until the buffer is dropped")
    }

    /// Writes everything currently buffered to the engine, and then does `job`.
    fn drain(&self, job: Job) -> Result<(), EngineError> {
        let queued = {
            let mut buffer = self.buffer.lock();
            buffer.check()?;
            buffer.freeze_active();
            buffer.immutable.clone()
        };

        for memtable in queued {
            let mut batch = Batch::default();
            for (key, value) in &memtable.pairs {
                batch.put(key.clone(), value.clone());
            }
            self.write_to_engine(&batch)?;

            // Drop the memtable only now that the engine has its pairs, so that readers always find them.
            let mut buffer = self.buffer.lock();
            debug_assert!(Arc::ptr_eq(&buffer.immutable[0], &memtable), "memtables must be written in order");
            buffer.immutable.pop_front();
            buffer.bytes -= memtable.bytes;
            debug_assert!(buffer.is_balanced());
            self.is_overfull.store(buffer.bytes > BUFFER_BYTES_MAX, Relaxed);
            self.changed.notify_all();
        }

        match job {
            Job::Nothing => Ok(()),
            Job::Write(batch) => self.write_to_engine(&batch),
            Job::Flush => self.engine.flush(),
        }
    }

    /// Writes a batch to the engine. A failure is fatal: nothing is written after it.
    fn write_to_engine(&self, batch: &Batch) -> Result<(), EngineError> {
        self.engine.write(batch).inspect_err(|error| self.fail(error))
    }

    fn fail(&self, error: &EngineError) {
        tracing::error!(%error, "cannot write the state");
        self.buffer.lock().failure = Some(error.duplicate());
        self.changed.notify_all();
    }
}

/// The size of a batch, or `None` if it deletes keys.
fn size_of(batch: &Batch) -> Option<usize> {
    let size = |(key, value): &(Bytes, Option<Bytes>)| Some(key.len() + value.as_ref()?.len());
    batch.ops().iter().map(size).sum()
}

fn by_key(one: &Pair, other: &Pair) -> Ordering {
    one.0.cmp(&other.0)
}

impl Engine for WriteBuffer {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let buffered = self
            .shared
            .buffer
            .lock()
            .oldest_first()
            .rev()
            .find_map(|memtable| memtable.pairs.get(key).cloned());
        buffered.map_or_else(|| self.shared.engine.get(key), |value| Ok(Some(value)))
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        // Among equal keys, `max_by` returns the last one, which is the newest.
        let found = |memtable: &Memtable| floor(&memtable.pairs, key);
        let buffered = self.shared.buffer.lock().oldest_first().filter_map(found).max_by(by_key);
        if buffered.as_ref().is_some_and(|(found, _)| found == key) {
            return Ok(buffered);
        }
        let stored = self.shared.engine.floor(key)?;
        Ok(stored.into_iter().chain(buffered).max_by(by_key))
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Pairs<'_> {
        let mut buffered = BTreeMap::new();
        for memtable in self.shared.buffer.lock().oldest_first() {
            buffered.extend(range(&memtable.pairs, from, to));
        }
        merge(buffered, self.shared.engine.scan(from, to))
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        let Some(bytes) = size_of(batch) else { return self.shared.submit(Job::Write(batch.clone())) };

        // Wait for space. An empty buffer takes a batch of any size, which would otherwise wait forever.
        let is_full = |buffer: &mut Buffer| buffer.bytes > 0 && buffer.bytes + bytes > BUFFER_BYTES_MAX;
        let mut buffer = self.shared.buffer.lock();
        self.shared.changed.wait_while(&mut buffer, |buffer| buffer.failure.is_none() && is_full(buffer));
        buffer.check()?;

        let was_empty = buffer.bytes == 0;
        buffer.bytes += bytes;
        self.shared.is_overfull.store(buffer.bytes > BUFFER_BYTES_MAX, Relaxed);
        buffer.active.bytes += bytes;
        for (key, value) in batch.ops() {
            buffer.active.pairs.extend(value.clone().map(|value| (key.clone(), value)));
        }
        debug_assert!(buffer.is_balanced());

        // The writer has to wake for a full memtable, and for the first batch, which starts its delay.
        let is_full = buffer.active.bytes >= MEMTABLE_BYTES;
        if is_full {
            buffer.freeze_active();
        }
        if is_full || was_empty {
            self.shared.changed.notify_all();
        }
        Ok(())
    }

    fn has_slow_reads(&self) -> bool {
        self.shared.is_overfull.load(Relaxed) || self.shared.engine.has_slow_reads()
    }

    fn has_capacity(&self) -> bool {
        self.shared.buffer.lock().bytes < BUFFER_BYTES_MAX / 2
    }

    fn buffer_fill(&self) -> f64 {
        self.shared.buffer.lock().bytes as f64 / BUFFER_BYTES_MAX as f64
    }

    fn drain(&self) -> Result<(), EngineError> {
        self.shared.submit(Job::Nothing)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.shared.submit(Job::Flush)
    }

    fn size(&self) -> u64 {
        self.shared.engine.size()
    }
}

/// Merges buffered and stored pairs in key order. A buffered pair replaces the stored one with the
/// same key.
fn merge(buffered: BTreeMap<Bytes, Bytes>, stored: Pairs<'_>) -> Pairs<'_> {
    let mut buffered = buffered.into_iter().peekable();
    let mut stored = stored.peekable();

    Box::new(iter::from_fn(move || {
        let Some((next, _)) = buffered.peek() else { return stored.next() };
        match stored.peek() {
            Some(Err(_)) => stored.next(),
            Some(Ok((key, _))) if key < next => stored.next(),
            Some(Ok((key, _))) if key == next => {
                stored.next();
                buffered.next().map(Ok)
            }
            _ => buffered.next().map(Ok),
        }
    }))
}

#[cfg(test)]
mod tests;
