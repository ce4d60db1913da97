//! The ids of the leases that a put with a time to live grants for its key.
//!
//! Such an id contains a checksum of the key. By that, the leader recognizes a lease that nobody needs once the key has
//! left it, and lets it expire at once. The id also contains the time to live. The key's history keeps the id, so a restore
//! can grant the lease again after it has ended. The log needs no new command for either.
//!
//! ```text
//! id          0  count:8  unit:4  checksum:19  random:20
//! untimed id  1  checksum:31                   random:20
//! ```
//! Both have 52 bits, so they are below the generated ids. Data from release 0.1.2 can have untimed ids.

use std::time::Duration;

use crate::LeaseId;

const RANDOM_BITS: u32 = 20;
const CHECKSUM_BITS: u32 = 19;
const UNIT_BITS: u32 = 4;
const COUNT_MAX: u64 = 255;

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The units in which an id counts its time to live. Backups contain such ids, so the units must never change. Most round
/// times are exact. Any other time from 500 ms to 500 years is rounded up by less than 3 %.
#[rustfmt::skip]
const UNITS_MS: [u64; 1 << UNIT_BITS] = [
    10, 50, 250, SECOND, 5 * SECOND, 20 * SECOND, MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR, 6 * HOUR,
    DAY, 5 * DAY, 30 * DAY, 120 * DAY, 730 * DAY,
];

/// Returns an id for a lease of `key` that lasts for `ttl`.
pub fn id_for(key: &[u8], ttl: Duration, random: u64) -> LeaseId {
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    (encode(ttl_ms) << CHECKSUM_BITS | checksum(key)) << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS)
}

/// Whether the id of `lease` says that it was granted for the time to live of `key`.
pub fn belongs_to(lease: LeaseId, key: &[u8]) -> bool {
    match is_untimed(lease) {
        true => lease >> RANDOM_BITS == u64::from(crc32fast::hash(key) | 1 << 31),
        false => ttl_ms_of(lease, key).is_some(),
    }
}

/// Whether the id of `lease` agrees with its time to live. This rules out most ids that match a key by chance.
pub fn agrees_with(lease: LeaseId, ttl_ms: u64) -> bool {
    is_untimed(lease) || lease >> (RANDOM_BITS + CHECKSUM_BITS) == encode(ttl_ms)
}

/// Returns the time to live that the id of `lease` contains, if the lease was granted for `key`.
pub fn ttl_ms_of(lease: LeaseId, key: &[u8]) -> Option<u64> {
    let code = lease >> (RANDOM_BITS + CHECKSUM_BITS);
    let is_for_key = || lease >> RANDOM_BITS == code << CHECKSUM_BITS | checksum(key);
    ((1..=COUNT_MAX).contains(&(code >> UNIT_BITS)) && is_for_key()).then(|| decode(code))
}

fn is_untimed(lease: LeaseId) -> bool {
    lease >> (RANDOM_BITS + 31) == 1
}

fn checksum(key: &[u8]) -> u64 {
    u64::from(crc32fast::hash(key) >> (u32::BITS - CHECKSUM_BITS))
}

/// Returns the count and the unit of the shortest time that is not below `ttl_ms`, or else of the longest time.
fn encode(ttl_ms: u64) -> u64 {
    let code = |(unit, unit_ms): (u64, u64)| ttl_ms.div_ceil(unit_ms).clamp(1, COUNT_MAX) << UNIT_BITS | unit;
    let error = |code: &u64| (ttl_ms.saturating_sub(decode(*code)), decode(*code));
    (0..).zip(UNITS_MS).map(code).min_by_key(error).unwrap_or_default()
}

fn decode(code: u64) -> u64 {
    (code >> UNIT_BITS) * UNITS_MS[code as usize % UNITS_MS.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ttl_ms: u64) -> LeaseId {
        id_for(b"key", Duration::from_millis(ttl_ms), u64::MAX)
    }

    #[test]
    fn an_id_gives_back_its_time_to_live_and_never_a_shorter_one() {
        for exact in [500, 90 * SECOND, 10 * MINUTE, 36 * HOUR, 30 * DAY, 365 * DAY] {
            assert_eq!(ttl_ms_of(id(exact), b"key"), Some(exact));
        }
        let times = std::iter::successors(Some(500), |ttl_ms| Some(ttl_ms + ttl_ms / 400));
        for ttl_ms in times.take_while(|ttl_ms| *ttl_ms <= 500 * 365 * DAY) {
            let found = ttl_ms_of(id(ttl_ms), b"key").unwrap();
            assert!((ttl_ms..ttl_ms + ttl_ms * 3 / 100).contains(&found), "{ttl_ms} became {found}");
            assert!(id(ttl_ms) < 1 << 51 && agrees_with(id(ttl_ms), ttl_ms));
        }
        assert_eq!(ttl_ms_of(id(u64::MAX), b"key"), Some(COUNT_MAX * 730 * DAY));
    }

    #[test]
    fn an_id_matches_no_other_key_or_time() {
        assert!(belongs_to(id(HOUR), b"key") && !belongs_to(id(HOUR), b"other"));
        assert!(!agrees_with(id(HOUR), DAY));
        assert!(!belongs_to(0, b"") && !belongs_to(id(HOUR) | 1 << 52, b"key"));
    }

    /// Backups contain these ids. If this test fails, a change has broken compatibility.
    #[test]
    fn stored_ids_keep_their_meaning() {
        assert_eq!(ttl_ms_of(0x3_c545_4850_0007, b"key"), Some(30 * DAY));
        let untimed = 0x8_a90a_ba90_0007;
        assert!(belongs_to(untimed, b"key") && agrees_with(untimed, DAY));
        assert_eq!(ttl_ms_of(untimed, b"key"), None);
    }
}
