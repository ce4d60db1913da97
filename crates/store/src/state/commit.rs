//! Moves the records of a batch into the engine and the index.
//!
//! Most batches reach the engine in one atomic write. That write would need several copies of all tombstones of a
//! [`Sweep`], so those are *written ahead* of the head, in steps that take a fixed amount of memory. Nothing reads records
//! above the head's revision. If a crash interrupts the steps, the next start discards them, and the log entry is
//! applied again.

use bytes::Bytes;
use parking_lot::RwLockWriteGuard;
use quorate_types::{LeaseId, Revision, ttl_lease};

use super::{
    ApplyBatch, Corruption,
    apply::batch::{Sweep, unexpected},
    core::{Core, Published, Walk},
    format::{
        block::{self, BLOCK_BYTES, Packer, Record, RecordId, RecordMeta},
        head::{self, Head},
    },
    index::cache::RecordCache,
};
use crate::storage::{Batch, Engine, Key};

/// A commit lets readers in after it has added this many records to the index.
const INDEX_CHUNK_RECORDS: usize = 1024;

/// A step of a sweep ends when its tombstones take this much memory.
const STEP_BYTES: usize = 256 << 10;

/// How many blocks of an interrupted commit are discarded with one write.
const DISCARDED_BLOCKS_MAX: usize = 256;

/// Writes and indexes the changes of a batch up to the end of its last sweep. Returns the remaining records.
pub(super) fn write_sweeps<'a>(
    batch: &'a ApplyBatch,
    left_leases: &mut Vec<LeaseId>,
) -> Result<&'a [Record], Corruption> {
    let mut rest = &batch.changes[..];
    for sweep in &batch.sweeps {
        let earlier;
        (earlier, rest) = rest.split_at(rest.partition_point(|record| record.meta.id() < sweep.first));

        write_ahead(batch, earlier, left_leases)?;
        write_sweep(batch, sweep, left_leases)?;
    }
    Ok(rest)
}

/// Writes the tombstones of a sweep. The index must have all earlier changes, so that its keys in the range are exactly
/// those that the sweep has counted.
fn write_sweep(batch: &ApplyBatch, sweep: &Sweep, left_leases: &mut Vec<LeaseId>) -> Result<(), Corruption> {
    let mut ids = sweep.ids();
    let (mut step, mut step_bytes) = (Vec::new(), 0);

    for (found, id) in Walk::new(&batch.core, &sweep.keys, Revision::MAX, None).zip(&mut ids) {
        let key = found.map_err(unexpected)?.key;
        step_bytes += size_of::<Record>() + key.len();
        step.push(Record { meta: RecordMeta::tombstone(id), key, value: Bytes::new() });

        if step_bytes >= STEP_BYTES {
            write_ahead(batch, &step, left_leases)?;
            step.clear();
            step_bytes = 0;
        }
    }
    debug_assert!(ids.next().is_none(), "the sweep must find all keys that it has counted");

    write_ahead(batch, &step, left_leases)
}

/// Writes and indexes some records of a batch whose head is written later.
fn write_ahead(
    batch: &ApplyBatch,
    records: &[Record],
    left_leases: &mut Vec<LeaseId>,
) -> Result<(), Corruption> {
    let mut writes = pack(records);
    head::put_written_ahead(&mut writes, &batch.base);
    batch.core.engine.write(&writes)?;

    drop(add_to_index(&batch.core, records, left_leases));
    Ok(())
}

/// Removes the records that an interrupted commit has written ahead of `head`. Any other record above the head's
/// revision stays, and is reported as damage when the index is built.
pub(super) fn discard_interrupted(engine: &dyn Engine, head: &Head) -> Result<(), Corruption> {
    if !head::is_written_ahead(engine, head)? {
        return Ok(());
    }

    let (first, end) = (RecordId::after(head.revision), Key::blocks_end());
    loop {
        let mut deletes = Batch::default();
        for block in block::scan(engine, first, &end).take(DISCARDED_BLOCKS_MAX) {
            deletes.delete(block?.id.block_key());
        }

        if deletes.ops().is_empty() {
            return Ok(());
        }
        engine.write(&deletes)?;
    }
}

/// Returns an engine batch with the blocks of these records.
pub(super) fn pack(records: &[Record]) -> Batch {
    let mut packer = Packer::new(BLOCK_BYTES);
    for record in records {
        packer.push(record);
    }

    let mut writes = Batch::default();
    for block in packer.finish() {
        block.put(&mut writes);
    }
    writes
}

/// Adds records to the index and the cache, and returns the lock. Collects the leases of keys whose time to live has
/// been replaced or removed.
///
/// The threads that send heartbeats also take the lock, so a large batch releases it again and again.
pub(super) fn add_to_index<'a>(
    core: &'a Core,
    records: &[Record],
    left_leases: &mut Vec<LeaseId>,
) -> RwLockWriteGuard<'a, Published> {
    // Copy the values before taking the lock, so that readers do not wait for that.
    let copies: Vec<_> = records.iter().map(RecordCache::copy).collect();
    let mut published = core.published.write();

    for (added, (record, copy)) in (1..).zip(records.iter().zip(copies)) {
        let hint = published.cache.hint(&record.key);
        let (slot, former_lease) = published.index.replace(&record.key, record.meta, hint);
        if former_lease != record.meta.lease && ttl_lease::belongs_to(former_lease, &record.key) {
            left_leases.push(former_lease);
        }
        published.cache.set(&record.key, copy, slot);

        if added % INDEX_CHUNK_RECORDS == 0 {
            RwLockWriteGuard::bump(&mut published);
        }
    }
    published
}
