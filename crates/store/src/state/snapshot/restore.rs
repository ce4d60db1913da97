//! Restores the state as of one of a snapshot's revisions, to seed a new cluster.
//!
//! Keys have a history, so they are restored exactly. Leases and sessions do not, so they are taken from the
//! snapshot's final state and adjusted:
//!
//! - A lease that had keys at the restored revision but has since been removed is granted again; otherwise
//!   its keys would never be deleted. Its original time to live is unknown, so it gets
//!   [`ENDED_LEASE_TTL_MS`].
//! - Stored responses to writes after the restored revision are dropped, because those writes are not part of
//!   the restored state.
//! - A lease that was granted later remains. It has no keys and eventually expires.

use std::{io::Read, sync::Arc};

use quorate_types::Revision;

use super::{
    SnapshotError, SnapshotHeader,
    read::{SnapshotReader, finish, load_records},
};
use crate::{
    state::{
        Applied, Corruption, LeaseRecord, RevisionTimes, StateMachine,
        index::Index,
        leases::{LeaseOp, Leases},
    },
    storage::Engine,
};

/// The time to live of a lease that is granted again.
pub const ENDED_LEASE_TTL_MS: u64 = 60_000;

/// A restored state.
pub struct Restored {
    pub machine: StateMachine,
    /// The number of leases that had been removed and were granted again.
    pub leases_granted_again: u64,
}

impl StateMachine {
    /// Loads the state at `revision` into an empty engine. `change` turns the snapshot's header into that of
    /// the new state. `change` must not lower the revision, and must mark the old history as compacted. The
    /// recorded times are dropped, because they belong to the old revisions.
    pub fn restore(
        engine: Arc<dyn Engine>,
        reader: impl Read,
        revision: Revision,
        change: impl FnOnce(SnapshotHeader) -> SnapshotHeader,
    ) -> Result<Restored, SnapshotError> {
        let mut reader = SnapshotReader::begin(reader)?;
        let is_earlier = revision < reader.header.revision;
        let mut index = Index::default();
        let records = load_records(&*engine, &mut reader, |record| {
            let is_included = record.meta.main <= revision;
            if is_earlier && is_included {
                index.insert(&record.key, record.meta, None);
            }
            is_included
        })?;
        let mut leases = without_later_responses(&reader.leases, revision)?;
        let leases_granted_again = grant_again(&mut leases, &index);
        drop(index);
        let machine = finish(engine, change(reader.header), &leases, &RevisionTimes::default(), records)?;
        Ok(Restored { machine, leases_granted_again })
    }
}

fn without_later_responses(leases: &Leases, revision: Revision) -> Result<Leases, Corruption> {
    let mut kept = Leases::default();
    for op in leases.ops() {
        if let LeaseOp::Respond { response, .. } = &op {
            let applied = Applied::decode(response);
            if applied.map_err(|why| Corruption::damaged("stored response", why))?.revision > revision {
                continue;
            }
        }
        kept.apply(&op);
    }
    Ok(kept)
}

/// Recreates the missing leases that keys in `index` refer to. Returns how many were recreated.
fn grant_again(leases: &mut Leases, index: &Index) -> u64 {
    let mut granted = 0;
    for lease in index.leased.leases() {
        if leases.get(lease).is_none() {
            let record = LeaseRecord { lease, ttl_ms: ENDED_LEASE_TTL_MS, session: false, granted_at: 0 };
            leases.apply(&LeaseOp::Grant(record));
            granted += 1;
        }
    }
    granted
}
