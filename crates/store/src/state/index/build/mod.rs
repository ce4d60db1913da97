//! Builds the index from the records in the engine.
//!
//! Most of the time goes into loading blocks and verifying their checksums. So the revisions of a large state are cut into
//! *slices*, which several reader threads load. The calling thread adds their records to the index, in order.

use std::{
    mem,
    num::NonZero,
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread,
};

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

/// A smaller engine is read as one slice, without threads.
const SLICED_BYTES_MIN: u64 = 32 << 20;

/// There is one slice for this many bytes of the engine. Slices must be small on average, because a few revisions can have
/// most of the records.
const SLICE_BYTES: u64 = 2 << 20;

/// The most reader threads. With more, they would only wait for the thread that builds the index.
const READERS_MAX: usize = 4;

/// The size at which a reader hands over the records that it has loaded.
const CHUNK_BYTES: usize = 256 << 10;

/// How many chunks a reader may be ahead. It then waits, which bounds its memory.
const CHUNKS_AHEAD_MAX: usize = 8;

/// Indexes all records, and returns their digest. `newest` is the revision of the head. `on_progress` gets the number of
/// records that have been indexed.
pub fn from_engine(
    engine: &dyn Engine,
    newest: Revision,
    on_progress: &dyn Fn(u64),
) -> Result<(Index, SetDigest), Corruption> {
    let bytes = engine.size();
    let slices = slices(newest, if bytes < SLICED_BYTES_MIN { 1 } else { bytes / SLICE_BYTES });
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    from_slices(engine, newest, &slices, cores.min(READERS_MAX), on_progress)
}

fn from_slices(
    engine: &dyn Engine,
    newest: Revision,
    slices: &[Slice],
    readers: usize,
    on_progress: &dyn Fn(u64),
) -> Result<(Index, SetDigest), Corruption> {
    let mut builder = Builder { newest, ..Builder::default() };

    if readers == 1 || slices.len() == 1 {
        for slice in slices {
            on_progress(builder.digest.count);
            slice.load(engine, &mut |chunk| builder.add(&chunk))?;
        }
        return Ok((builder.index, builder.digest));
    }

    thread::scope(|scope| {
        // The readers take the slices in turn. After an error, they end because these receivers are dropped.
        let mut receivers = Vec::new();
        for first in 0..readers {
            let (sender, receiver) = sync_channel(CHUNKS_AHEAD_MAX);
            let own = slices.iter().skip(first).step_by(readers);
            let reader = thread::Builder::new().name("index-reader".into());
            let spawned = reader.spawn_scoped(scope, move || read(engine, own, &sender));
            spawned.map_err(|error| EngineError::Io { what: "start a thread".to_owned(), error })?;
            receivers.push(receiver);
        }

        for position in 0..slices.len() {
            on_progress(builder.digest.count);
            builder.add_slice(&receivers[position % readers])?;
        }
        Ok((builder.index, builder.digest))
    })
}

/// The blocks that begin at `from` or later, and whose engine key is below `to`.
struct Slice {
    from: RecordId,
    to: Bytes,
}

/// Cuts all blocks into at least one and at most `count` slices. The last one has any block that lies beyond `newest`.
fn slices(newest: Revision, count: u64) -> Vec<Slice> {
    let count = count.min(newest).max(1);
    let start = |position: u64| RecordId { main: position * (newest / count), sub: 0 };
    let end = |position: u64| {
        if position + 1 < count { start(position + 1).block_key() } else { Key::blocks_end() }
    };
    (0..count).map(|position| Slice { from: start(position), to: end(position) }).collect()
}

impl Slice {
    /// Loads the slice's records, and passes them to `take` in order.
    fn load(
        &self,
        engine: &dyn Engine,
        take: &mut dyn FnMut(Chunk) -> Result<(), Corruption>,
    ) -> Result<(), Corruption> {
        let mut chunk = Chunk::default();
        for block in block::scan(engine, self.from, &self.to) {
            chunk.push(&block?)?;
            if chunk.bytes() >= CHUNK_BYTES {
                take(mem::take(&mut chunk))?;
            }
        }
        take(chunk)
    }
}

/// Consecutive records without their values. The keys are copies, so that the blocks can be freed.
#[derive(Default)]
struct Chunk {
    keys: Vec<u8>,
    /// Each record, with the length of its key.
    records: Vec<(RecordMeta, usize)>,
}

impl Chunk {
    fn push(&mut self, block: &Block) -> Result<(), Corruption> {
        for record in block.records()? {
            self.keys.extend_from_slice(&record.key);
            self.records.push((record.meta, record.key.len()));
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.keys.len() + size_of_val(&self.records[..])
    }
}

/// What a reader sends for each slice.
enum Loaded {
    Chunk(Chunk),
    End(Result<(), Corruption>),
}

/// Runs a reader thread.
fn read<'a>(engine: &dyn Engine, slices: impl Iterator<Item = &'a Slice>, sender: &SyncSender<Loaded>) {
    let send =
        |loaded| sender.send(loaded).map_err(|_| Corruption::Damaged("the index was abandoned".to_owned()));
    for slice in slices {
        let result = slice.load(engine, &mut |chunk| send(Loaded::Chunk(chunk)));
        if send(Loaded::End(result)).is_err() {
            return;
        }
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
    /// Adds the next slice of a reader.
    fn add_slice(&mut self, receiver: &Receiver<Loaded>) -> Result<(), Corruption> {
        for loaded in receiver {
            match loaded {
                Loaded::Chunk(chunk) => self.add(&chunk)?,
                Loaded::End(result) => return result,
            }
        }
        Err(Corruption::Damaged("a thread that reads the state has panicked".to_owned()))
    }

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
