//! Tracks the leader's proposals that its decisions about leases depend on, until they are applied.
//!
//! A renewal must see every committed revocation of its lease, and every change of permissions. It need not wait for
//! anything else, such as a delete of a million keys. A vacated lease must not end while a put on it is under way.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_store::state::{GENERATED_IDS, Operation};
use quorate_types::LeaseId;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Revocation(LeaseId),
    Permissions,
    Put(LeaseId),
}

/// Counts the proposals for each change. Admission control bounds them.
#[derive(Clone, Default)]
pub struct Unapplied(Arc<Mutex<BTreeMap<Change, usize>>>);

/// Counts as unapplied until it is dropped.
pub struct Tracked(Unapplied, Vec<Change>);

impl Unapplied {
    /// Tracks an `op` that is about to be proposed. Expiries need no tracking, because the deadlines know about them.
    pub fn track(&self, op: &Operation) -> Option<Tracked> {
        let mut changes = match op {
            Operation::Revoke(lease) => vec![Change::Revocation(*lease)],
            Operation::Auth(_) => vec![Change::Permissions],
            _ => Vec::new(),
        };
        // A generated id is never that of a key's own lease.
        op.for_each_put_lease(&mut |lease| {
            changes.extend((1..GENERATED_IDS.start).contains(&lease).then_some(Change::Put(lease)));
        });
        if changes.is_empty() {
            return None;
        }
        let mut counts = self.0.lock();
        for change in &changes {
            *counts.entry(*change).or_default() += 1;
        }
        Some(Tracked(self.clone(), changes))
    }

    /// Whether a proposal can make the renewal of `lease` fail.
    pub fn affects(&self, lease: LeaseId) -> bool {
        let counts = self.0.lock();
        counts.contains_key(&Change::Revocation(lease)) || counts.contains_key(&Change::Permissions)
    }

    /// Whether a proposal can put a key on `lease`.
    pub fn puts_on(&self, lease: LeaseId) -> bool {
        self.0.lock().contains_key(&Change::Put(lease))
    }
}

impl Tracked {
    /// The leases on which the proposal can put a key.
    pub fn put_leases(&self) -> impl Iterator<Item = LeaseId> {
        self.1.iter().filter_map(|change| if let Change::Put(lease) = change { Some(*lease) } else { None })
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let mut counts = self.0.0.lock();
        for change in &self.1 {
            if let Some(count) = counts.remove(change).filter(|count| *count > 1) {
                counts.insert(*change, count - 1);
            }
        }
    }
}
