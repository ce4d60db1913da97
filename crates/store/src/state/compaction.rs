//! Removes records that are not visible at any readable revision.
//!
//! The command `Compact(r)` only advances the compact revision; from then on, reads below it are refused.
//! [`Compactor::step`] removes the superseded records later, a few blocks at a time, on any thread and at any
//! pace. Neither answers nor state hashes depend on its progress.
//!
//! A step runs concurrently with apply and with reads. That is correct because:
//! - Its target revision has already been applied. Later commands only add records above the target, so they
//!   cannot change which records are superseded as of the target.
//! - It rewrites only blocks that begin at or below the target, and apply only adds blocks above it. The
//!   engine batches of compaction and apply therefore have no keys in common.
//! - It replaces a block in one engine batch. A lookup finds the remaining records both before and after the
//!   replacement.
//! - It holds the index lock for one block at a time, and the progress lock for the whole step. A snapshot is
//!   therefore pinned only between two steps, and steps do nothing while a snapshot is pinned.
//!
//! A step also merges small neighbouring blocks. It stores its progress, so compaction resumes
//! after a restart.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::{FIRST_REVISION, Revision, mutant::Mutant};

use super::{
    Corruption,
    core::{Core, SharedCore},
    format::{
        block::{self, BLOCK_BYTES, Block, Packer, Record, RecordId},
        codec::{self, Malformed, put_varint},
        digest::SetDigest,
    },
};
use crate::storage::{Batch, Engine, Key};

/// Version 1 had no digest of removed records.
const PROGRESS_VERSION: u8 = 2;

/// The number of keys compacted each time the index lock is taken.
const INDEX_CHUNK_KEYS: usize = 256;

/// The progress of physical compaction.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The compact revision that the current pass works towards.
    target: Revision,
    /// Where the next step starts; `None` if the pass is complete.
    next: Option<RecordId>,
    /// The digest of all records ever removed.
    pub removed: SetDigest,
    /// The number of pinned snapshots. Compaction pauses while it is nonzero.
    pub pins: usize,
}

impl Progress {
    pub fn load(engine: &dyn Engine) -> Result<Progress, Corruption> {
        match engine.get(&Key::Compaction.encode())? {
            None => {
                let removed = SetDigest::default();
                Ok(Progress { target: FIRST_REVISION, next: None, removed, pins: 0 })
            }
            Some(sealed) => Progress::decode(&sealed).map_err(|why| Corruption::damaged("compaction", why)),
        }
    }

    fn decode(sealed: &Bytes) -> Result<Progress, Malformed> {
        let (version, mut input) = codec::open(sealed, PROGRESS_VERSION)?;
        let target = input.varint()?;
        let next = if input.flag()? {
            let main = input.varint()?;
            let sub = u32::try_from(input.varint()?).map_err(|_| Malformed("sub-revision overflows"))?;
            Some(RecordId { main, sub })
        } else {
            None
        };
        let removed = if version == 1 { SetDigest::default() } else { SetDigest::read(&mut input)? };
        input.end()?;
        Ok(Progress { target, next, removed, pins: 0 })
    }

    fn put(&self, batch: &mut Batch) {
        let mut out = codec::unsealed(32);
        put_varint(&mut out, self.target);
        out.push(u8::from(self.next.is_some()));
        if let Some(next) = self.next {
            put_varint(&mut out, next.main);
            put_varint(&mut out, u64::from(next.sub));
        }
        self.removed.put(&mut out);
        batch.put(Key::Compaction.encode(), codec::seal(out, PROGRESS_VERSION));
    }

    /// Returns where the next step starts, or `None` if there is nothing to compact. Begins a new pass if the
    /// last one is complete and the compact revision has since advanced.
    fn start(&mut self, compact_revision: Revision) -> Option<RecordId> {
        if self.next.is_none() && self.target < compact_revision {
            self.target = compact_revision;
            self.next = Some(RecordId::default());
        }
        self.next
    }
}

/// The outcome of a compaction step: whether there is more to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The current pass is not complete.
    More,
    /// The compact revision has advanced since the pass began, so another pass must follow. The caller should
    /// run steps faster: compaction must reclaim records as fast as clients write them.
    Lagging,
    /// Everything is compacted up to the compact revision.
    Idle,
    /// A snapshot is being written. Try again later.
    Paused,
    /// A running scan still needs the remaining records. See [`Compactor::break_holds`].
    Held,
}

/// Removes superseded records. There can be several handles; only one step runs at a time.
#[derive(Clone)]
pub struct Compactor {
    pub(crate) shared: Arc<SharedCore>,
}

impl Compactor {
    /// Reads about `bytes` of blocks (at least one block) and rewrites those that hold superseded records.
    pub fn step(&self, bytes: usize) -> Result<Step, Corruption> {
        let core = self.shared.core();
        let mut progress = core.progress.lock();
        if progress.pins > 0 {
            return Ok(Step::Paused);
        }
        let (wanted, held) = {
            let published = core.published.read();
            (published.head.compact_revision, published.holds.oldest())
        };
        let held = held.filter(|held| *held < wanted);
        let compact_revision = held.unwrap_or(wanted) + u64::from(Mutant::CompactionTooFar.is_on());
        let Some(from) = progress.start(compact_revision) else {
            return Ok(if held.is_some() { Step::Held } else { Step::Idle });
        };
        let target = progress.target;
        let mut rewrite = Rewrite {
            core: &core,
            target,
            packer: Packer::new(BLOCK_BYTES),
            batch: Batch::default(),
            dropped: Vec::new(),
        };
        progress.next = rewrite.run(from, bytes)?;
        rewrite.dropped.iter().for_each(|record| progress.removed.add(record.meta.id()));
        progress.put(&mut rewrite.batch);
        core.engine.write(&rewrite.batch)?;
        rewrite.compact_index();
        Ok(match progress.next {
            _ if target < compact_revision => Step::Lagging,
            Some(_) => Step::More,
            None if held.is_some() => Step::More,
            None => Step::Idle,
        })
    }

    /// Whether the records that were superseded as of `revision` are gone. Waits for a running step.
    pub fn has_finished(&self, revision: Revision) -> bool {
        let core = self.shared.core();
        let progress = core.progress.lock();
        progress.next.is_none() && progress.target >= revision
    }

    /// Whether a step would have nothing to do. Never waits, and returns false while a step runs.
    pub fn is_known_idle(&self) -> bool {
        let core = self.shared.core();
        let wanted =
            core.published.read().head.compact_revision + u64::from(Mutant::CompactionTooFar.is_on());
        core.progress.try_lock().is_some_and(|progress| progress.next.is_none() && progress.target >= wanted)
    }

    /// Breaks the holds on compacted revisions. The scans that own those holds fail at the next page.
    pub fn break_holds(&self) {
        let core = self.shared.core();
        let mut published = core.published.write();
        let compact_revision = published.head.compact_revision;
        published.holds.break_below(compact_revision);
    }
}

/// The work of one step: the blocks to replace, and the records to drop.
struct Rewrite<'a> {
    core: &'a Core,
    target: Revision,
    packer: Packer,
    batch: Batch,
    dropped: Vec<Record>,
}

impl Rewrite<'_> {
    /// Rewrites blocks starting at `from`. Returns where the next step starts; `None` at the end of the pass.
    fn run(&mut self, from: RecordId, bytes: usize) -> Result<Option<RecordId>, Corruption> {
        let mut seen = 0;
        let mut next = None;
        for block in block::scan(&*self.core.engine, from, &RecordId::end_of(self.target)) {
            let block = block?;
            if seen > 0 && seen + block.bytes.len() > bytes {
                next = Some(block.id);
                break;
            }
            seen += block.bytes.len();
            self.rewrite(&block)?;
        }
        self.packer.close();
        self.packer.take_full().into_iter().for_each(|block| block.put(&mut self.batch));
        Ok(next)
    }

    fn rewrite(&mut self, block: &Block) -> Result<(), Corruption> {
        let records = block.records()?;
        let (kept, mut dropped): (Vec<_>, Vec<_>) = {
            let published = self.core.published.read();
            let keeps = |record: &Record| published.index.keeps(&record.key, record.meta.id(), self.target);
            records.into_iter().partition(keeps)
        };
        // Keep a block that is at least half full and has no records to drop. Merge smaller ones.
        if dropped.is_empty() && block.bytes.len() >= BLOCK_BYTES / 2 {
            self.packer.close();
            return Ok(());
        }
        self.batch.delete(block.id.block_key());
        kept.iter().for_each(|record| self.packer.push(record));
        self.dropped.append(&mut dropped);
        Ok(())
    }

    /// Removes the dropped records from the index.
    fn compact_index(&self) {
        for dropped in self.dropped.chunks(INDEX_CHUNK_KEYS) {
            let mut published = self.core.published.write();
            dropped.iter().for_each(|record| published.index.compact(&record.key, self.target));
        }
    }
}
