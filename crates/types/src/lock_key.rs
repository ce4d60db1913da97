//! The keys that make up the queue of a lock.
//!
//! A key is `<name>/<session><mode>`: the session as 16 hexadecimal digits, and the mode as `x` (exclusive),
//! `s` (shared) or `p` followed by the number of permits. The queue is ordered by the create revisions of its
//! keys, not by the keys themselves.
//!
//! etcd's clients queue under `<name>/<lease>`. Such a key is an exclusive entry of the same queue.
//!
//! The state machine uses these definitions, so changing one of them needs a new log format.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::{Acquire, KeyRange, KeyValue, LeaseId, LockMode, mutant::Mutant};

const SESSION_DIGITS: usize = 16;

/// The number of hexadecimal digits in the lease ids that etcd and Quorate generate.
const GENERATED_DIGITS: RangeInclusive<usize> = 14..=16;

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

    /// Returns the key of the entry that a request uses.
    pub fn requested_by(acquire: &Acquire) -> Bytes {
        LockKey { name: acquire.name.clone(), session: acquire.session, mode: acquire.mode }.encode()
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

    /// Decodes a stored pair as a queue entry of either API. Returns `None` for other data.
    ///
    /// The key of an etcd client's entry ends with the id of its lease. A leader that resumes its election with a
    /// new lease rewrites the entry, whose key then still has the id of the former lease.
    pub fn of_entry(pair: &KeyValue) -> Option<LockKey> {
        match LockKey::decode(&pair.key) {
            Some(native) => (pair.lease == native.session || pair.lease == 0).then_some(native),
            None => LockKey::of_etcd_entry(pair, |digits| is_nearby_id(digits, pair.lease)),
        }
    }

    /// Like [`LockKey::of_entry`], but takes any long number for the id of a former lease. This also matches ordinary
    /// keys that end with a time or a hash, so it must not decide who holds a lock or what is deleted.
    pub fn of_possible_entry(pair: &KeyValue) -> Option<LockKey> {
        let is_long = |digits: &str| GENERATED_DIGITS.contains(&digits.len());
        LockKey::decode(&pair.key).or_else(|| LockKey::of_etcd_entry(pair, is_long))
    }

    /// Whether a pair is a queue entry beyond doubt. Its key must name its own lease, and not by coincidence: clients
    /// choose small ids, and number their keys in the same way. The state machine calls this, so it is a rule of the log format.
    pub fn is_certain_entry(pair: &KeyValue) -> bool {
        let is_long =
            split_etcd_key(&pair.key).is_some_and(|(_, digits)| digits.len() >= *GENERATED_DIGITS.start());
        let is_native = LockKey::decode(&pair.key).is_some();
        pair.lease != 0
            && LockKey::of_entry(pair).is_some()
            && (is_native || is_long || pair.value.is_empty())
    }

    /// Whether `key` has the form of a queue entry that was created with `lease`, through either API. The state machine
    /// calls this, so it is a rule of the log format.
    pub fn names_lease(key: &Bytes, lease: LeaseId) -> bool {
        match LockKey::decode(key) {
            Some(native) => native.session == lease,
            None => split_etcd_key(key).is_some_and(|(_, digits)| spells(digits, lease)),
        }
    }

    fn of_etcd_entry(pair: &KeyValue, is_former_lease: impl FnOnce(&str) -> bool) -> Option<LockKey> {
        let (name, digits) = split_etcd_key(&pair.key)?;
        let is_resumed = pair.version > 1 && is_former_lease(digits);
        let is_entry = pair.lease != 0 && (is_resumed || spells(digits, pair.lease));
        (is_entry && !Mutant::EtcdEntriesIgnored.is_on()).then_some(LockKey {
            name,
            session: pair.lease,
            mode: LockMode::Exclusive,
        })
    }

    /// Returns the name of the lock whose entry `key` would be, in either API. This is all that can be known
    /// of a deleted key, because its lease is gone with it.
    pub fn name_in(key: &Bytes) -> Option<Bytes> {
        LockKey::decode(key).map(|key| key.name).or_else(|| Some(split_etcd_key(key)?.0))
    }

    /// The range that contains the queue of the lock `name`.
    ///
    /// It can contain other keys as well, such as those of a lock named `<name>/backup`.
    pub fn queue(name: &[u8]) -> KeyRange {
        // etcd's lease ids are signed.
        KeyRange { start: [name, b"/-"].concat().into(), ..LockKey::native_queue(name) }
    }

    /// The part of [`LockKey::queue`] that contains the keys which [`LockKey::encode`] produces.
    pub fn native_queue(name: &[u8]) -> KeyRange {
        let with = |last: &[u8]| Bytes::from([name, last].concat());
        KeyRange::interval(with(b"/0"), Some(with(b"/g")))
    }

    /// The range that contains a session's entries in the queue of the lock `name`, in any mode.
    pub fn of_session(name: &[u8], session: LeaseId) -> KeyRange {
        KeyRange::prefix([name, format!("/{session:016x}").as_bytes()].concat())
    }
}

/// Splits `<name>/<number>`, where the number can have a sign and hexadecimal digits.
fn split_etcd_key(key: &Bytes) -> Option<(Bytes, &str)> {
    let slash = key.iter().rposition(|byte| *byte == b'/')?;
    let number = str::from_utf8(&key[slash + 1..]).ok()?;
    let digits = number.strip_prefix('-').unwrap_or(number);
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_number.then(|| (key.slice(..slash), number))
}

/// Whether `number` is the hexadecimal id of a lease that the cluster generated for an etcd client, not long before
/// or after `lease`. Such ids count up, and are larger than all that Quorate's own API generates.
fn is_nearby_id(number: &str, lease: LeaseId) -> bool {
    lease >= 1 << 53 && LeaseId::from_str_radix(number, 16).is_ok_and(|id| id.abs_diff(lease) < 1 << 40)
}

/// Whether `number` is the id of `lease`, as some client of etcd writes it: hexadecimal or decimal, signed or
/// unsigned.
fn spells(number: &str, lease: LeaseId) -> bool {
    let is_lease = |id: i128| id == i128::from(lease) || id == i128::from(lease as i64);
    [16, 10].into_iter().any(|radix| i128::from_str_radix(number, radix).is_ok_and(is_lease))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_ends_with_its_lease_is_an_entry_of_an_etcd_client() {
        let entry = |key: &'static str, lease: i64, version| {
            let (key, value, lease) = (Bytes::from(key), Bytes::new(), lease as u64);
            let pair = KeyValue { key, value, create_revision: 2, mod_revision: 2, version, lease };
            let found = LockKey::of_entry(&pair);
            assert!(found.is_none() || LockKey::queue(b"job").contains(&pair.key));
            found.is_some_and(|found| found.name == "job" && found.mode == LockMode::Exclusive)
        };
        assert!(entry("job/1a", 26, 1) && entry("job/26", 26, 1) && entry("job/000000000000001a", 26, 1));
        assert!(entry("job/-1a", -26, 1) && entry("job/ffffffffffffffe6", -26, 1));
        assert!(
            entry("job/4000000000000007", (1 << 62) + 90, 2),
            "an election that was resumed with another lease"
        );
        for data in ["job/20261227084500", "job/9f86d081884c7d65", "job/10000000000007"] {
            assert!(!entry(data, (1 << 52) + 9, 2) && !entry(data, (1 << 62) + 9, 2), "{data}");
        }
        assert!(!entry("job/694d77aa9e38260f", 26, 1) && !entry("job/1b", 26, 2), "other data on a lease");
        assert!(!entry("job/deadbeefdeadbeefx", 26, 1), "not its session");
        assert!(!entry("job/12345678901234567", 26, 2), "too long for a lease id");
        assert!(!entry("job/0", 0, 1) && !entry("job/", 26, 1) && !entry("job/a/1a", 26, 1));
    }

    #[test]
    fn a_key_that_may_name_its_lease_by_coincidence_is_not_a_certain_entry() {
        let is_certain = |key: &'static str, value: &'static str, lease| {
            let (key, value) = (Bytes::from(key), Bytes::from(value));
            LockKey::is_certain_entry(&KeyValue {
                key,
                value,
                create_revision: 2,
                mod_revision: 2,
                version: 1,
                lease,
            })
        };
        assert!(is_certain("job/000000000000001ax", "holder", 26) && is_certain("job/1a", "", 26));
        assert!(is_certain("job/4000000000000007", "leader", (1 << 62) + 7));
        assert!(!is_certain("service/3", "up", 3) && !is_certain("job/000000000000001ax", "", 27));
    }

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
