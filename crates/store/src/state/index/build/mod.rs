//! Builds the index from the records in the engine.
//!
//! Most of the time goes into loading blocks and verifying their checksums. So the revisions of a large state are cut into
//! *slices*, which several reader threads load. The calling thread adds their records to the index, in order.
//!
//! Restores and compactions leave gaps of any size between the revisions, so the slices cannot be cut in advance. Each is as
//! wide as the density of the last one suggests. A reader stops early if its slice turns out too large, and the cutting
//! begins again from there.

use std::{collections::VecDeque, num::NonZero, thread};

use bytes::Bytes;
use quorate_types::Revision;

use super::Index;
use crate::{
    state::{
        Corruption,
        format::{
            block::{self, Block, RecordId, RecordMeta},
            digest::SetDigest,
        },
    },
    storage::{Engine, EngineError, Key},
};

/// A smaller engine is read without threads.
const THREADED_BYTES_MIN: u64 = 32 << 20;

/// The intended [cost](Chunk::cost) of a slice.
const SLICE_BYTES: usize = 1 << 20;

/// The cost at which a reader stops, which bounds its memory.
const SLICE_BYTES_MAX: usize = 4 * SLICE_BYTES;

/// The most reader threads. With more, they would only wait for the thread that builds the index.
const READERS_MAX: usize = 4;

/// Indexes all records, and returns their digest. `newest` is the revision of the head. `on_progress` gets the number of
/// records that have been indexed.
pub fn from_engine(
    engine: &dyn Engine,
    newest: Revision,
    on_progress: &dyn Fn(u64),
) -> Result<(Index, SetDigest), Corruption> {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let readers = if engine.size() < THREADED_BYTES_MIN { 1 } else { cores.min(READERS_MAX) };
    with_readers(engine, newest, readers, on_progress)
}

fn with_readers(
    engine: &dyn Engine,
    newest: Revision,
    readers: usize,
    on_progress: &dyn Fn(u64),
) -> Result<(Index, SetDigest), Corruption> {
    let mut builder = Builder { newest, ..Builder::default() };
    let mut take = |chunk: &Chunk| {
        on_progress(builder.digest.count);
        builder.add(chunk)
    };

    if readers == 1 {
        load_alone(engine, &mut take)?;
    } else {
        load_on_threads(engine, newest, readers, &mut take)?;
    }
    Ok((builder.index, builder.digest))
}

/// Receives all chunks, in order.
type Take<'a> = &'a mut dyn FnMut(&Chunk) -> Result<(), Corruption>;

fn load_alone(engine: &dyn Engine, take: Take) -> Result<(), Corruption> {
    let mut next = Some(RecordId::default());
    while let Some(from) = next {
        let chunk = Slice { from, to: Key::blocks_end() }.load(engine)?;
        take(&chunk)?;
        next = chunk.stopped_at;
    }
    Ok(())
}

fn load_on_threads(
    engine: &dyn Engine,
    newest: Revision,
    readers: usize,
    take: Take,
) -> Result<(), Corruption> {
    let panicked = |_| Corruption::Damaged("a thread that reads the state has panicked".to_owned());
    let mut cutter = Cutter::new(RecordId::default(), newest);
    let mut chunk = Chunk::default();

    thread::scope(|scope| {
        let mut loading = VecDeque::new();
        loop {
            // Start the readers first, so that they work while the last chunk is indexed.
            while loading.len() < readers
                && let Some(slice) = cutter.cut()
            {
                let reader = thread::Builder::new().name("index-reader".into());
                let reader = reader.spawn_scoped(scope, move || slice.load(engine));
                let reader =
                    reader.map_err(|error| EngineError::Io { what: "start a thread".to_owned(), error })?;
                loading.push_back((cutter.width, reader));
            }
            take(&chunk)?;

            let Some((width, reader)) = loading.pop_front() else { return Ok(()) };
            chunk = reader.join().map_err(panicked)??;
            cutter.adapt(width, chunk.cost());

            // The later slices would leave a hole, and are probably too wide as well.
            if let Some(rest) = chunk.stopped_at {
                cutter = Cutter::new(rest, newest);
                for (_, reader) in loading.drain(..) {
                    reader.join().map_err(panicked)??;
                }
            }
        }
    })
}

/// Cuts the blocks into consecutive slices. The last one has any block that lies beyond `newest`.
struct Cutter {
    /// Where the next slice begins, or `None` after the last.
    from: Option<RecordId>,
    /// The number of revisions in the next slice.
    width: u64,
    newest: Revision,
}

impl Cutter {
    fn new(from: RecordId, newest: Revision) -> Cutter {
        Cutter { from: Some(from), width: 1, newest }
    }

    fn cut(&mut self) -> Option<Slice> {
        let from = self.from?;
        let end = from.main.checked_add(self.width).filter(|end| *end <= self.newest);
        self.from = end.map(|main| RecordId { main, sub: 0 });
        Some(Slice { from, to: self.from.map_or_else(Key::blocks_end, RecordId::block_key) })
    }

    /// Records that a slice of `width` revisions had this `cost`. The next one is at most twice as wide.
    fn adapt(&mut self, width: u64, cost: usize) {
        let factor = SLICE_BYTES as f64 / cost.max(SLICE_BYTES / 2) as f64;
        self.width = (width as f64 * factor).ceil() as u64;
    }
}

/// The blocks that begin at `from` or later, and whose engine key is below `to`.
struct Slice {
    from: RecordId,
    to: Bytes,
}

impl Slice {
    /// Loads the slice's records, up to [`SLICE_BYTES_MAX`].
    fn load(&self, engine: &dyn Engine) -> Result<Chunk, Corruption> {
        let mut chunk = Chunk::default();
        for block in block::scan(engine, self.from, &self.to) {
            let block = block?;
            if chunk.cost() >= SLICE_BYTES_MAX {
                chunk.stopped_at = Some(block.id);
                break;
            }
            chunk.push(&block)?;
        }
        Ok(chunk)
    }
}

/// Consecutive records without their values. The keys are copies, so that the blocks can be freed.
#[derive(Default)]
struct Chunk {
    keys: Vec<u8>,
    /// Each record, with the length of its key.
    records: Vec<(RecordMeta, usize)>,
    block_bytes: usize,
    /// The first block that was left out, if the slice was too large.
    stopped_at: Option<RecordId>,
}

impl Chunk {
    fn push(&mut self, block: &Block) -> Result<(), Corruption> {
        self.block_bytes += block.bytes.len();
        for record in block.records()? {
            self.keys.extend_from_slice(&record.key);
            self.records.push((record.meta, record.key.len()));
        }
        Ok(())
    }

    /// The bytes that were read, plus those that the records take in memory.
    fn cost(&self) -> usize {
        self.block_bytes + size_of_val(&self.records[..])
    }
}

/// An index that has all records up to `last`.
#[derive(Default)]
struct Builder {
    index: Index,
    digest: SetDigest,
    last: RecordId,
    /// The revision of the head.
    newest: Revision,
}

impl Builder {
    fn add(&mut self, chunk: &Chunk) -> Result<(), Corruption> {
        let mut keys = &chunk.keys[..];
        for &(meta, key_length) in &chunk.records {
            let id = meta.id();
            if id <= self.last || id.main > self.newest {
                return Err(Corruption::Damaged(format!(
                    "record {}.{} is out of order: it follows {}.{}, and the head is at revision {}",
                    id.main, id.sub, self.last.main, self.last.sub, self.newest
                )));
            }
            self.last = id;

            let (key, later_keys) = keys.split_at(key_length);
            keys = later_keys;
            self.digest.add(id);
            self.index.insert(key, meta, None);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
