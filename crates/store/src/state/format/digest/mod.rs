//! Digests that reveal records missing from the engine.
//!
//! The engine does not sync its file. A power failure can remove data from the middle while the newest part,
//! including the head, survives. Block checksums cannot reveal a block that is gone. So the head stores a
//! digest of all records ever *added*, and the compaction progress stores a digest of all records *removed*.
//! When the state is opened, the records in the engine must match the difference between the two digests.
//! Each digest is written in the same engine batch as the change it describes and has a single writer, so
//! apply and compaction need no ordering between them.
//!
//! The digests do not cover the head, the membership or the compaction progress. These three have adjacent
//! engine keys, on the page that is written last.

use xxhash_rust::xxh3::xxh3_64;

use super::{
    block::RecordId,
    codec::{Input, Malformed, put_varint},
};

/// An order-independent digest of a set of records: their count and the sum of their ids' hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SetDigest {
    pub count: u64,
    sum: u64,
}

impl SetDigest {
    pub fn add(&mut self, id: RecordId) {
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&id.main.to_le_bytes());
        bytes[8..].copy_from_slice(&id.sub.to_le_bytes());
        *self = self.plus(SetDigest { count: 1, sum: xxh3_64(&bytes) });
    }

    /// Returns the digest of the union of two disjoint sets.
    pub fn plus(self, other: SetDigest) -> SetDigest {
        SetDigest { count: self.count.wrapping_add(other.count), sum: self.sum.wrapping_add(other.sum) }
    }

    pub fn put(self, out: &mut Vec<u8>) {
        put_varint(out, self.count);
        out.extend_from_slice(&self.sum.to_le_bytes());
    }

    /// Reads what [`SetDigest::put`] wrote.
    pub fn read(input: &mut Input) -> Result<SetDigest, Malformed> {
        Ok(SetDigest { count: input.varint()?, sum: u64::from_le_bytes(input.array()?) })
    }
}

#[cfg(test)]
mod tests;
