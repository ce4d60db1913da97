//! The keys of a mirror at one revision.

use std::fmt;

use bytes::Bytes;
use quorate_types::{KeyValue, Revision, bytes};
use rpds::RedBlackTreeMapSync;

/// The memory that a pair takes beyond its key and value: its fields, and its node in the tree.
const PAIR_OVERHEAD_BYTES: usize = 256;

/// All keys of a [`Mirror`](super::Mirror) at one revision. It never changes, and is cheap to clone.
#[derive(Clone)]
pub struct Snapshot {
    pub(super) revision: Revision,
    pairs: RedBlackTreeMapSync<Bytes, KeyValue>,
    pub(super) memory_bytes: usize,
}

impl Snapshot {
    pub(super) fn empty() -> Snapshot {
        Snapshot { revision: 0, pairs: RedBlackTreeMapSync::new_sync(), memory_bytes: 0 }
    }

    /// The revision at which the store had exactly these keys under the prefix.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns a key with its value and revisions. The key includes the prefix.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&KeyValue> {
        self.pairs.get(key.as_ref())
    }

    /// Returns the value of a key.
    pub fn value(&self, key: impl AsRef<[u8]>) -> Option<&Bytes> {
        self.get(key).map(|pair| &pair.value)
    }

    /// Iterates over the pairs, in key order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &KeyValue> {
        self.pairs.values()
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.pairs.size()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    pub(super) fn insert(&mut self, pair: KeyValue) {
        self.remove(&pair.key);
        // A pair may share its memory with a whole response, which the copy must not keep alive.
        let pair = KeyValue { key: bytes(&pair.key), value: bytes(&pair.value), ..pair };
        self.memory_bytes += memory_of(&pair);
        self.pairs.insert_mut(pair.key.clone(), pair);
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.memory_bytes -= self.get(key).map_or(0, memory_of);
        self.pairs.remove_mut(key);
    }
}

fn memory_of(pair: &KeyValue) -> usize {
    pair.key.len() + pair.value.len() + PAIR_OVERHEAD_BYTES
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("revision", &self.revision)
            .field("keys", &self.len())
            .finish_non_exhaustive()
    }
}
