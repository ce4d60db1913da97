//! The keys that are attached to leases.
//!
//! All leases share one tree. Most have a single key, and a tree for each would take more memory than that key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_types::LeaseId;

use super::ENTRY_BYTES;

#[derive(Default)]
pub(crate) struct LeasedKeys {
    keys: BTreeSet<(LeaseId, Box<[u8]>)>,
    /// The number of keys of each lease that has more than one.
    counts: BTreeMap<LeaseId, usize>,
    bytes: usize,
}

impl LeasedKeys {
    /// Returns the estimated memory of these copies of the keys.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves a key from one lease to another. Lease 0 means none.
    pub fn move_key(&mut self, key: &[u8], from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if from != 0 {
            self.detach(key, from);
        }
        if to != 0 {
            self.attach(key, to);
        }
    }

    fn attach(&mut self, key: &[u8], lease: LeaseId) {
        let count = self.count(lease);
        if !self.keys.insert((lease, key.into())) {
            return;
        }

        self.bytes += ENTRY_BYTES + key.len();
        if count > 0 {
            self.counts.insert(lease, count + 1);
        }
    }

    fn detach(&mut self, key: &[u8], lease: LeaseId) {
        if !self.keys.remove(&(lease, key.into())) {
            return;
        }

        self.bytes -= ENTRY_BYTES + key.len();
        if let Some(count) = self.counts.remove(&lease).filter(|count| *count > 2) {
            self.counts.insert(lease, count - 1);
        }
    }

    /// Iterates in order over a lease's keys, beginning at `from`.
    pub fn keys_from(&self, lease: LeaseId, from: &[u8]) -> impl Iterator<Item = Bytes> {
        self.borrowed_from(lease, from).map(Bytes::copy_from_slice)
    }

    /// Iterates in order over a lease's keys that sort after `after`. Keys are never empty, so an empty
    /// `after` selects them all.
    pub fn keys_after(&self, lease: LeaseId, after: &[u8]) -> impl Iterator<Item = Bytes> {
        self.keys_from(lease, after).skip_while(move |key| key == after)
    }

    fn borrowed_from(&self, lease: LeaseId, from: &[u8]) -> impl Iterator<Item = &[u8]> {
        let onwards = self.keys.range((lease, Box::from(from))..);
        onwards.take_while(move |(owner, _)| *owner == lease).map(|(_, key)| &**key)
    }

    /// Iterates over the leases that have keys, in order.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        let mut previous = None;
        self.keys
            .iter()
            .map(|(lease, _)| *lease)
            .filter(move |lease| previous.replace(*lease) != Some(*lease))
    }

    pub fn count(&self, lease: LeaseId) -> usize {
        match self.counts.get(&lease) {
            Some(count) => *count,
            None => self.borrowed_from(lease, b"").take(1).count(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_lease_has_the_keys_that_were_moved_to_it(moves in prop::collection::vec((0..6u8, 0..4u64), 0..60)) {
            let (mut leased, mut model) = (LeasedKeys::default(), BTreeMap::new());
            for (key, to) in moves {
                leased.move_key(&[key], model.insert(key, to).unwrap_or(0), to);
            }
            model.retain(|_, lease| *lease != 0);

            for lease in 0..4 {
                let keys = Vec::from_iter(model.keys().filter(|key| model[key] == lease).map(|key| vec![*key]));
                prop_assert_eq!(leased.count(lease), keys.len());
                prop_assert_eq!(Vec::from_iter(leased.keys_from(lease, b"")), keys);
            }
            prop_assert!(leased.leases().eq(BTreeSet::from_iter(model.values().copied())));
            prop_assert_eq!(leased.bytes(), model.len() * (ENTRY_BYTES + 1));
        }
    }
}
