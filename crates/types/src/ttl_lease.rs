//! The ids of the leases that a put with a time to live grants for its key.
//!
//! Such an id contains a checksum of the key. By that, the leader recognizes a lease that nobody needs once the key has
//! left it, and lets it expire at once. The log needs no new command for this, so it works before `quorate upgrade`.

use crate::LeaseId;

/// An id has 52 bits, so it is below the generated ones: a one, 31 bits of the checksum, and these random bits.
const RANDOM_BITS: u32 = 20;

/// Returns an id for a lease of `key`.
pub fn id_for(key: &[u8], random: u64) -> LeaseId {
    LeaseId::from(crc32fast::hash(key) | 1 << 31) << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS)
}

/// Whether `lease` was granted for the time to live of `key`.
pub fn belongs_to(lease: LeaseId, key: &[u8]) -> bool {
    lease >> (RANDOM_BITS + 31) == 1 && lease >> RANDOM_BITS == id_for(key, 0) >> RANDOM_BITS
}
