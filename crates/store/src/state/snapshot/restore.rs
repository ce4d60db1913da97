//! Restores the state as of one of a snapshot's revisions, to seed a new cluster.
//!
//! Keys have a history, so they are restored exactly. Leases and sessions do not, so they are taken from the
//! snapshot's final state and adjusted:
//!
//! - A lease that had keys at the restored revision but has since been removed is granted again; otherwise
//!   its keys would never be deleted. The lease of a put with a time to live has that time in its id
//!   ([`ttl_lease`]). That of any other lease is unknown, so it gets [`ENDED_LEASE_TTL_MS`].
//! - Stored responses to writes after the restored revision are dropped, because those writes are not part of
//!   the restored state.
//! - A lease that was granted later remains. It has no keys and eventually expires.
//!
//! Users and roles have no history either, and are those of the final state. The signing key is dropped, so the
//! new cluster accepts no token of the old one.
//!
//! A lease or a lock is a promise to a client, and the old cluster may have ended it after the snapshot. So
//! none of them becomes valid again. The entries in the queues of locks are deleted. Every lease runs for one
//! more time to live, and cannot be renewed: that tells its owner that whatever it held is lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    sync::Arc,
};

use bytes::Bytes;
use quorate_types::{LeaseId, LockKey, Revision, ttl_lease};

use super::{
    SnapshotError, SnapshotHeader,
    read::{SnapshotReader, finish, load_records},
};
use crate::{
    state::{
        Applied, Corruption, LeaseRecord, RevisionTimes, StateMachine,
        format::{
            block::{BLOCK_BYTES, Packer, Record, RecordId, RecordMeta},
            digest::SetDigest,
        },
        index::Index,
        leases::{Leases, op::LeaseOp},
    },
    storage::{Batch, Engine},
};

/// The time to live of a lease that is granted again, if its own is unknown.
pub const ENDED_LEASE_TTL_MS: u64 = 60_000;

/// A restored state.
pub struct Restored {
    pub machine: StateMachine,
    /// The number of leases that had been removed and were granted again.
    pub leases_granted_again: u64,
    /// The keys on those of them that got [`ENDED_LEASE_TTL_MS`], in order.
    pub keys_with_unknown_ttl: Vec<Bytes>,
    /// The number of holders and waiters that were taken out of the queues of locks and elections.
    pub lock_entries_deleted: u64,
    /// Their keys.
    pub deleted_keys: Vec<Bytes>,
}

impl StateMachine {
    /// Loads the state at `revision` into an empty engine. `change` turns the snapshot's header into that of
    /// the new state. `change` must raise the revision and the applied position, and must mark the old history
    /// as compacted. The recorded times are dropped, because they belong to the old revisions.
    pub fn restore(
        engine: Arc<dyn Engine>,
        reader: impl Read,
        revision: Revision,
        change: impl FnOnce(SnapshotHeader) -> SnapshotHeader,
    ) -> Result<Restored, SnapshotError> {
        let mut reader = SnapshotReader::begin(reader)?;
        let is_earlier = revision < reader.header.revision;
        let (mut index, mut entries) = (Index::default(), LockEntries::default());
        let mut ttls_ms = BTreeMap::new();
        let records = load_records(&*engine, &mut reader, |record| {
            // Any revision will do: the lease may have had only other keys at the restored one.
            if is_earlier && let Some(ttl_ms) = ttl_lease::ttl_ms_of(record.meta.lease, &record.key) {
                ttls_ms.insert(record.meta.lease, ttl_ms);
            }
            if record.meta.main > revision {
                return false;
            }
            entries.follow(record);
            if is_earlier {
                index.insert(&record.key, record.meta, None);
            }
            true
        })?;
        let header = change(reader.header);
        let mut leases = leases_at(&reader.leases, revision)?;
        let (leases_granted_again, mut keys_with_unknown_ttl) = grant_again(&mut leases, &index, &ttls_ms);
        keys_with_unknown_ttl.retain(|key| !entries.0.contains(key));
        drop(index);
        leases.apply(&LeaseOp::Restored { index: header.applied.map_or(0, |at| at.index) });
        let deleted_keys = entries.0.iter().cloned().collect();
        // The deletions precede the compact revision, so that no watch of the new cluster sees them.
        let deletions =
            entries.delete(&*engine, header.compact_revision.saturating_sub(1).max(revision + 1))?;
        let machine = finish(engine, header, &leases, &RevisionTimes::default(), records.plus(deletions))?;
        Ok(Restored {
            machine,
            leases_granted_again,
            keys_with_unknown_ttl,
            lock_entries_deleted: deletions.count,
            deleted_keys,
        })
    }
}

/// The keys that are certainly entries in the queue of a lock, as of the last record.
#[derive(Default)]
struct LockEntries(BTreeSet<Bytes>);

impl LockEntries {
    fn follow(&mut self, Record { meta, key, value }: &Record) {
        if meta.lease != 0 && LockKey::is_certain_entry(&meta.to_pair(key.clone(), value.clone())) {
            // Copied, because a slice would keep its whole frame in memory.
            self.0.insert(Bytes::copy_from_slice(key));
        } else {
            self.0.remove(key);
        }
    }

    /// Writes a tombstone for each entry. Returns the digest of the tombstones.
    fn delete(self, engine: &dyn Engine, main: Revision) -> Result<SetDigest, SnapshotError> {
        let (mut packer, mut added, mut batch) =
            (Packer::new(BLOCK_BYTES), SetDigest::default(), Batch::default());
        for (key, sub) in self.0.into_iter().zip(0..) {
            let id = RecordId { main, sub };
            packer.push(&Record { meta: RecordMeta::tombstone(id), key, value: Bytes::new() });
            added.add(id);
        }
        packer.finish().into_iter().for_each(|block| block.put(&mut batch));
        engine.write(&batch)?;
        Ok(added)
    }
}

/// Returns the leases without their countdowns, the claims on locks, and the responses after `revision`.
fn leases_at(leases: &Leases, revision: Revision) -> Result<Leases, Corruption> {
    let mut kept = Leases::default();
    for op in leases.ops() {
        let is_kept = match &op {
            LeaseOp::Respond { response, .. } => {
                let applied = Applied::decode(response);
                applied.map_err(|why| Corruption::damaged("stored response", why))?.revision <= revision
            }
            LeaseOp::Clock { .. } | LeaseOp::Idle { .. } | LeaseOp::Claims { .. } => false,
            _ => true,
        };
        if is_kept {
            kept.apply(&op);
        }
    }
    Ok(kept)
}

/// Recreates the missing leases that keys in `index` refer to. Returns how many were recreated, and the keys of those
/// that are not in `ttls_ms`.
fn grant_again(leases: &mut Leases, index: &Index, ttls_ms: &BTreeMap<LeaseId, u64>) -> (u64, Vec<Bytes>) {
    let missing: Vec<_> = index.leased.leases().filter(|lease| leases.get(*lease).is_none()).collect();
    for &lease in &missing {
        let ttl_ms = ttls_ms.get(&lease).copied().unwrap_or(ENDED_LEASE_TTL_MS);
        leases.apply(&LeaseOp::Grant(LeaseRecord { lease, ttl_ms, session: false, granted_at: 0 }));
    }
    let unknown = missing.iter().filter(|lease| !ttls_ms.contains_key(lease));
    let mut keys: Vec<_> = unknown.flat_map(|lease| index.leased.keys_from(*lease, b"")).collect();
    keys.sort();
    (missing.len() as u64, keys)
}
