//! The keys that make up the queue of a lock.
//!
//! A key is `<name>/<session><mode>`: the session as 16 hexadecimal digits, and the mode as `x` (exclusive),
//! `s` (shared) or `p` followed by the number of permits. The queue is ordered by the create revisions of its
//! keys, not by the keys themselves.

use bytes::Bytes;

use super::{KeyRange, LeaseId, LockMode};

const SESSION_DIGITS: usize = 16;

/// The decoded key of an entry in a lock's queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockKey {
    /// The name of the lock.
    pub name: Bytes,
    /// The lease of the session that holds the lock or waits for it.
    pub session: LeaseId,
    /// The mode that the session asked for.
    pub mode: LockMode,
}

impl LockKey {
    /// Encodes the key in its stored form.
    pub fn encode(&self) -> Bytes {
        let mode = match self.mode {
            LockMode::Exclusive => "x".to_owned(),
            LockMode::Shared => "s".to_owned(),
            LockMode::Permits(permits) => format!("p{permits}"),
        };
        let mut key = self.name.to_vec();
        key.extend_from_slice(format!("/{:016x}{mode}", self.session).as_bytes());
        key.into()
    }

    /// Decodes a key. Returns `None` unless [`LockKey::encode`] could have produced exactly these
    /// bytes.
    pub fn decode(key: &Bytes) -> Option<LockKey> {
        let slash = key.iter().rposition(|byte| *byte == b'/')?;
        let (session, mode) = key[slash + 1..].split_at_checked(SESSION_DIGITS)?;
        let session = LeaseId::from_str_radix(str::from_utf8(session).ok()?, 16).ok()?;
        let mode = match mode {
            b"x" => LockMode::Exclusive,
            b"s" => LockMode::Shared,
            [b'p', permits @ ..] => LockMode::Permits(str::from_utf8(permits).ok()?.parse().ok()?),
            _ => return None,
        };
        let decoded = LockKey { name: key.slice(..slash), session, mode };
        // The parsers above also accept signs, uppercase digits and leading zeros.
        (decoded.encode() == *key).then_some(decoded)
    }

    /// The range that contains the queue of the lock `name`.
    ///
    /// It can contain other keys as well, such as those of a lock named `<name>/backup`.
    pub fn queue(name: &[u8]) -> KeyRange {
        let with = |last: &[u8]| Bytes::from([name, last].concat());
        KeyRange::interval(with(b"/0"), Some(with(b"/g")))
    }

    /// The range that contains a session's entries in the queue of the lock `name`, in any mode.
    pub fn of_session(name: &[u8], session: LeaseId) -> KeyRange {
        KeyRange::prefix([name, format!("/{session:016x}").as_bytes()].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_exactly_one_encoding() {
        for mode in [LockMode::Exclusive, LockMode::Shared, LockMode::Permits(3)] {
            let decoded = LockKey { name: "jobs/cron".into(), session: 0xab, mode };
            let key = decoded.encode();
            assert_eq!(LockKey::decode(&key), Some(decoded));
            assert!(LockKey::queue(b"jobs/cron").contains(&key));
            assert!(!LockKey::queue(b"jobs/cro").contains(&key));
            assert!(LockKey::of_session(b"jobs/cron", 0xab).contains(&key));
        }
        let permits = LockKey { name: "a".into(), session: 1, mode: LockMode::Permits(7) }.encode();
        assert_eq!(permits, "a/0000000000000001p7");
        for other in [
            "a",
            "a/",
            "a/1x",
            "a/0000000000000001",
            "a/0000000000000001q",
            "a/000000000000000Ax",
            "a/0000000000000001p07",
        ] {
            assert_eq!(LockKey::decode(&other.into()), None, "{other}");
        }
    }
}
