//! Engine keys and their encoding.
//!
//! An encoded key is a tag byte followed by big-endian fields, so encoded keys sort like [`Key`]. The tags
//! are part of the on-disk format and must not change.

use bytes::Bytes;

const BLOCK: u8 = 0x10;
const BLOCK_END: u8 = 0x11;
const LEASES: u8 = 0x20;
const LEASES_END: u8 = 0x21;
const META: u8 = 0xf0;

const HEAD: u8 = 0x01;
const MEMBERSHIP: u8 = 0x02;
const COMPACTION: u8 = 0x03;
const TIMES: u8 = 0x04;
const WRITTEN_AHEAD: u8 = 0x05;

/// A key in the storage engine.
///
/// The head is rewritten with every batch. It sorts after the blocks, close to the newest records, so that it
/// shares a page with them. If it sorted first, every batch would rewrite a page of the oldest records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// `10 main:u64 sub:u32`: a block of records in order of revision, identified by its first
    /// record.
    Block {
        /// The revision of the first record.
        main: u64,
        /// The position of the first record within its revision.
        sub: u32,
    },
    /// `20 number:u64`: a segment of the journal of leases and sessions.
    Leases {
        /// The position of the segment in the journal.
        number: u64,
    },
    /// `f0 01`: the applied log position, the revision, the compact revision, and the set digest of
    /// the records. Without this key the engine holds no state.
    Head,
    /// `f0 02`: the last membership and its log position.
    Membership,
    /// `f0 03`: the progress of compaction.
    Compaction,
    /// `f0 04`: the recorded times of revisions.
    Times,
    /// `f0 05`: the log position after which the last large commit began. If the head is still there, that commit was
    /// interrupted.
    WrittenAhead,
}

impl Key {
    /// The lowest key of the lease journal.
    pub const FIRST_LEASES: Key = Key::Leases { number: 0 };

    pub fn encode(&self) -> Bytes {
        match self {
            Key::Head => Bytes::from_static(&[META, HEAD]),
            Key::Membership => Bytes::from_static(&[META, MEMBERSHIP]),
            Key::Compaction => Bytes::from_static(&[META, COMPACTION]),
            Key::Times => Bytes::from_static(&[META, TIMES]),
            Key::WrittenAhead => Bytes::from_static(&[META, WRITTEN_AHEAD]),
            Key::Leases { number } => [&[LEASES][..], &number.to_be_bytes()].concat().into(),
            Key::Block { main, sub } => {
                [&[BLOCK][..], &main.to_be_bytes(), &sub.to_be_bytes()].concat().into()
            }
        }
    }

    /// Decodes a key. Returns `None` unless [`Key::encode`] could have produced exactly these
    /// bytes.
    pub fn decode(bytes: &[u8]) -> Option<Key> {
        match bytes {
            [META, HEAD] => Some(Key::Head),
            [META, MEMBERSHIP] => Some(Key::Membership),
            [META, COMPACTION] => Some(Key::Compaction),
            [META, TIMES] => Some(Key::Times),
            [META, WRITTEN_AHEAD] => Some(Key::WrittenAhead),
            [LEASES, rest @ ..] => Some(Key::Leases { number: u64::from_be_bytes(rest.try_into().ok()?) }),
            [BLOCK, rest @ ..] => {
                let (main, sub) = rest.split_first_chunk::<8>()?;
                let sub: [u8; 4] = sub.try_into().ok()?;
                Some(Key::Block { main: u64::from_be_bytes(*main), sub: u32::from_be_bytes(sub) })
            }
            _ => None,
        }
    }

    /// The encoded exclusive upper bound of all blocks. It is not a key itself.
    pub fn blocks_end() -> Bytes {
        Bytes::from_static(&[BLOCK_END])
    }

    /// The encoded exclusive upper bound of the lease journal. It is not a key itself.
    pub fn leases_end() -> Bytes {
        Bytes::from_static(&[LEASES_END])
    }

    /// The encoded exclusive upper bound of all keys. It is not a key itself.
    pub fn end() -> Bytes {
        Bytes::from_static(&[0xff])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_key() -> impl Strategy<Value = Key> {
        prop_oneof![
            Just(Key::Head),
            Just(Key::Membership),
            Just(Key::Compaction),
            Just(Key::Times),
            Just(Key::WrittenAhead),
            any::<u64>().prop_map(|number| Key::Leases { number }),
            (any::<u64>(), any::<u32>()).prop_map(|(main, sub)| Key::Block { main, sub }),
        ]
    }

    proptest! {
        #[test]
        fn decode_inverts_encode(key in any_key()) {
            prop_assert_eq!(Key::decode(&key.encode()), Some(key));
        }

        #[test]
        fn order_is_preserved(a in any_key(), b in any_key()) {
            prop_assert_eq!(a.encode().cmp(&b.encode()), a.cmp(&b));
        }

        #[test]
        fn decode_accepts_only_encoded_keys(bytes in prop::collection::vec(any::<u8>(), 0..20)) {
            if let Some(key) = Key::decode(&bytes) {
                prop_assert_eq!(&key.encode()[..], &bytes[..]);
            }
        }
    }

    #[test]
    fn upper_bounds_sort_between_key_kinds() {
        let last = Key::Block { main: u64::MAX, sub: u32::MAX }.encode();
        assert!(last < Key::blocks_end());
        assert!(Key::blocks_end() < Key::Head.encode());
        assert!(Key::WrittenAhead.encode() < Key::end());
    }
}
