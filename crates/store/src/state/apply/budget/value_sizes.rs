//! Remembers the sizes of the large values that estimates have read.
//!
//! The index does not know the size of a value, and reading one can load a page of many megabytes. A write that the leader
//! rejects is retried many times, and must not cause that read each time.

use std::collections::BTreeMap;

use crate::state::{SMALL_PAIRS_BYTES_MAX, format::block::RecordId};

/// The maximum number of sizes, which take about 150 KiB. At this limit all are forgotten, and are read again when needed.
const SIZES_MAX: usize = 4096;

/// The sizes of values, by record. A record never changes, so a size is never out of date.
#[derive(Default)]
pub(crate) struct ValueSizes(BTreeMap<RecordId, usize>);

impl ValueSizes {
    pub fn get(&self, id: RecordId) -> Option<usize> {
        self.0.get(&id).copied()
    }

    /// Remembers the size of a value, unless it is small. One range of small values would displace all other sizes.
    pub fn note(&mut self, id: RecordId, bytes: usize) {
        if bytes as u64 <= SMALL_PAIRS_BYTES_MAX / 2 {
            return;
        }

        if self.0.len() == SIZES_MAX {
            self.0.clear();
        }
        self.0.insert(id, bytes);
    }
}
