//! Tracks the leader's proposals that can make a renewal fail, until they are applied.
//!
//! A renewal must see every committed revocation of its lease, and every change of permissions. It need not wait for
//! anything else, such as a delete of a million keys.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_store::state::Operation;
use quorate_types::LeaseId;

/// Counts the proposals for each lease, and under `None` those for all leases. Admission control bounds them.
#[derive(Clone, Default)]
pub struct Unapplied(Arc<Mutex<BTreeMap<Option<LeaseId>, usize>>>);

/// Counts as unapplied until it is dropped.
pub struct Tracked(Unapplied, Option<LeaseId>);

impl Unapplied {
    /// Call this before `op` is proposed. Expiries need no tracking, because the deadlines know about them.
    pub fn track(&self, op: &Operation) -> Option<Tracked> {
        let lease = match op {
            Operation::Revoke(lease) => Some(*lease),
            Operation::Auth(_) => None,
            _ => return None,
        };
        *self.0.lock().entry(lease).or_default() += 1;
        Some(Tracked(self.clone(), lease))
    }

    pub fn affects(&self, lease: LeaseId) -> bool {
        let counts = self.0.lock();
        counts.contains_key(&Some(lease)) || counts.contains_key(&None)
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let mut counts = self.0.0.lock();
        if let Some(count) = counts.remove(&self.1).filter(|count| *count > 1) {
            counts.insert(self.1, count - 1);
        }
    }
}
