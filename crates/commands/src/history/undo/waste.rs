//! Decides when to stop reading a whole range, and to read the wanted keys one by one instead.
//!
//! One stream is cheapest for keys that lie together, and a call for each key is cheapest for scattered ones. Which is
//! the case shows only while reading. So `undo` begins with the stream, and switches once other keys have cost as much
//! as the calls would.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_types::KeyValue;

/// Receiving a pair costs about as much as this many bytes, in addition to its key and value.
const PAIR_OVERHEAD_BYTES: usize = 256;

/// The cost of the unwanted pairs that a stream has delivered.
pub(super) struct Waste {
    bytes: usize,
    bytes_max: usize,
}

impl Waste {
    /// `call_bytes` is the cost of the calls for one key. If the `keys` are unknown, there is no alternative to the stream.
    pub fn new(keys: Option<&BTreeSet<Bytes>>, call_bytes: usize) -> Waste {
        Waste { bytes: 0, bytes_max: keys.map_or(usize::MAX, |keys| keys.len().saturating_mul(call_bytes)) }
    }

    pub fn add(&mut self, pair: &KeyValue) {
        self.bytes = self.bytes.saturating_add(PAIR_OVERHEAD_BYTES + pair.key.len() + pair.value.len());
    }

    pub fn is_excessive(&self) -> bool {
        self.bytes > self.bytes_max
    }
}
