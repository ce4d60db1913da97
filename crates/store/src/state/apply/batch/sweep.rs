//! The deletion of many keys, in a compact form.
//!
//! A record in a batch takes about 400 bytes with its entries in the batch's maps and its event, which is too
//! much for millions of them. A *sweep* has no records. To the rest of the batch it is one range in which every
//! older version is deleted, and the [commit](crate::state::commit) writes its tombstones a few at a time.

use quorate_types::KeyRange;

use crate::state::format::block::{RecordId, RecordMeta};

/// The deletion of all keys that existed in a range.
pub(crate) struct Sweep {
    pub keys: KeyRange,
    /// The id of the first tombstone. The others follow it without gaps, in the order of their keys.
    pub first: RecordId,
    pub count: u32,
}

impl Sweep {
    /// Whether the sweep has deleted this version of a key.
    pub fn deletes(&self, key: &[u8], version: &RecordMeta) -> bool {
        !version.tombstone && version.id() < self.first && self.keys.contains(key)
    }

    pub fn overlaps(&self, other: &KeyRange) -> bool {
        let begins_below_end =
            |one: &KeyRange, other: &KeyRange| other.end.as_ref().is_none_or(|end| one.start < *end);
        begins_below_end(&self.keys, other) && begins_below_end(other, &self.keys)
    }

    /// Iterates over the ids of the tombstones.
    pub fn ids(&self) -> impl Iterator<Item = RecordId> {
        let RecordId { main, sub: first } = self.first;
        (first..first + self.count).map(move |sub| RecordId { main, sub })
    }
}
