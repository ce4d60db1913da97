//! The encoding of responses, used to store them in sessions and to return them to followers that forwarded a
//! write.
//!
//! ```text
//! response  index:varint term:varint revision:varint outcome
//! outcome   kind:u8 and the fields of that kind; lists and strings are preceded by their length
//! ```
//! The `kind` numbers must never change, because engines and snapshots contain stored responses.

use bytes::Bytes;
use quorate_types::{Alarm, DeleteResult, Granted, KeyValue, OpResult, RangeResult, Revoked, TxnResult};

use crate::state::{
    Applied, Denial, Outcome, Rejection,
    format::codec::{Input, Malformed, put_bytes, put_varint},
};

/// Maximum nesting of transaction results. The log codec refuses transactions that nest this deeply.
const DEPTH_MAX: usize = 64;

/// Enough room for a response without pairs.
const TYPICAL_BYTES: usize = 32;

const UNKNOWN: Malformed = Malformed("unknown kind in a stored response");

impl Applied {
    /// Encodes the response. Whether it was deduplicated is not part of the encoding.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(TYPICAL_BYTES);
        for number in [self.log_index, self.log_term, self.revision] {
            put_varint(&mut out, number);
        }
        put_outcome(&mut out, &self.outcome);
        // Release spare capacity: session limits count only a response's length, but its whole allocation
        // stays in memory.
        out.shrink_to(TYPICAL_BYTES);
        out.into()
    }

    /// Decodes a response and marks it as deduplicated.
    ///
    /// # Errors
    /// Fails if the bytes are not a response.
    pub fn decode(bytes: &Bytes) -> Result<Applied, Malformed> {
        let mut input = Input::new(bytes);
        let (log_index, log_term) = (input.varint()?, input.varint()?);
        let (revision, outcome) = (input.varint()?, input.outcome()?);
        input.end()?;
        Ok(Applied { log_index, log_term, revision, outcome, deduplicated: true })
    }
}

/// Appends a `kind` tag followed by the leading numeric fields.
fn put_kind(out: &mut Vec<u8>, kind: u8, numbers: &[u64]) {
    out.push(kind);
    numbers.iter().for_each(|number| put_varint(out, *number));
}

fn put_outcome(out: &mut Vec<u8>, outcome: &Outcome) {
    match outcome {
        Outcome::Put(previous) => {
            put_kind(out, 1, &[]);
            put_pairs(out, previous.as_slice());
        }
        Outcome::Delete(result) => {
            put_kind(out, 2, &[result.deleted]);
            put_pairs(out, &result.prev_kvs);
        }
        Outcome::Txn(result) => {
            put_kind(out, 3, &[]);
            put_txn(out, result);
        }
        Outcome::Deferred(result) => {
            put_kind(out, 11, &[]);
            put_txn(out, result);
        }
        Outcome::Compact => put_kind(out, 4, &[]),
        Outcome::Marker => put_kind(out, 5, &[]),
        Outcome::Grant(granted) => put_kind(out, 6, &[granted.id, granted.ttl.as_millis() as u64]),
        Outcome::Revoke(revoked) => put_kind(out, 7, &[revoked.deleted]),
        Outcome::Expire { leases, deleted } => put_kind(out, 8, &[*leases, *deleted]),
        Outcome::SetAlarm => put_kind(out, 10, &[]),
        Outcome::Refused(refusal) => {
            put_kind(out, 9, &[]);
            put_refusal(out, refusal);
        }
    }
}

fn put_refusal(out: &mut Vec<u8>, refusal: &Rejection) {
    match refusal {
        Rejection::Compacted { requested, compacted } => put_kind(out, 1, &[*requested, *compacted]),
        Rejection::FutureRevision { requested, current } => put_kind(out, 2, &[*requested, *current]),
        Rejection::LeaseNotFound(lease) => put_kind(out, 3, &[*lease]),
        Rejection::AnswerTooLarge { limit, actual } => put_kind(out, 4, &[*limit, *actual]),
        Rejection::LeaseExists(lease) => put_kind(out, 5, &[*lease]),
        Rejection::TooMany { what, limit } => {
            put_kind(out, 6, &[*limit]);
            put_bytes(out, what.as_bytes());
        }
        Rejection::LockLost { owner_key, token, current_token } => {
            put_kind(out, 7, &[*token, *current_token]);
            put_bytes(out, owner_key);
        }
        Rejection::SessionExpired(session) => put_kind(out, 8, &[*session]),
        Rejection::SessionSeq { seq, acknowledged_below } => put_kind(out, 9, &[*seq, *acknowledged_below]),
        Rejection::KeyNotFound(key) => {
            put_kind(out, 11, &[]);
            put_bytes(out, key);
        }
        Rejection::Alarm(alarm) => put_kind(out, 12, &[alarm.number().into()]),
        Rejection::Denied(denial) => {
            put_kind(out, 13, &[]);
            denial.encode(out);
        }
        Rejection::TooMuchWork { what, limit, actual } => {
            put_kind(out, 10, &[*limit, *actual]);
            put_bytes(out, what.as_bytes());
        }
    }
}

fn put_pairs(out: &mut Vec<u8>, pairs: &[KeyValue]) {
    put_varint(out, pairs.len() as u64);
    for pair in pairs {
        put_bytes(out, &pair.key);
        put_bytes(out, &pair.value);
        for number in [pair.create_revision, pair.mod_revision, pair.version, pair.lease] {
            put_varint(out, number);
        }
    }
}

fn put_txn(out: &mut Vec<u8>, result: &TxnResult) {
    out.push(u8::from(result.succeeded));
    put_varint(out, result.results.len() as u64);
    for result in &result.results {
        match result {
            OpResult::Put(previous) => {
                put_kind(out, 1, &[]);
                put_pairs(out, previous.as_slice());
            }
            OpResult::Delete(result) => {
                put_kind(out, 2, &[result.deleted]);
                put_pairs(out, &result.prev_kvs);
            }
            OpResult::Txn(result) => {
                put_kind(out, 3, &[]);
                put_txn(out, result);
            }
            OpResult::Range(result) => {
                put_kind(out, 4, &[]);
                put_pairs(out, &result.kvs);
                put_varint(out, result.count);
                out.push(u8::from(result.more));
            }
        }
    }
}

/// Decoding of responses.
impl Input<'_> {
    fn outcome(&mut self) -> Result<Outcome, Malformed> {
        Ok(match self.u8()? {
            1 => Outcome::Put(self.pair()?),
            2 => Outcome::Delete(self.delete()?),
            3 => Outcome::Txn(self.txn(0)?),
            4 => Outcome::Compact,
            5 => Outcome::Marker,
            6 => {
                let (id, ttl_ms) = (self.varint()?, self.varint()?);
                Outcome::Grant(Granted { id, ttl: std::time::Duration::from_millis(ttl_ms) })
            }
            7 => Outcome::Revoke(Revoked { deleted: self.varint()? }),
            8 => Outcome::Expire { leases: self.varint()?, deleted: self.varint()? },
            9 => Outcome::Refused(self.refusal()?),
            10 => Outcome::SetAlarm,
            11 => Outcome::Deferred(self.txn(0)?),
            _ => return Err(UNKNOWN),
        })
    }

    fn refusal(&mut self) -> Result<Rejection, Malformed> {
        Ok(match self.u8()? {
            1 => Rejection::Compacted { requested: self.varint()?, compacted: self.varint()? },
            2 => Rejection::FutureRevision { requested: self.varint()?, current: self.varint()? },
            3 => Rejection::LeaseNotFound(self.varint()?),
            4 => Rejection::AnswerTooLarge { limit: self.varint()?, actual: self.varint()? },
            5 => Rejection::LeaseExists(self.varint()?),
            6 => {
                let limit = self.varint()?;
                let what = String::from_utf8_lossy(&self.bytes()?).into_owned();
                Rejection::TooMany { what, limit }
            }
            7 => {
                let (token, current_token) = (self.varint()?, self.varint()?);
                Rejection::LockLost { owner_key: self.bytes()?, token, current_token }
            }
            8 => Rejection::SessionExpired(self.varint()?),
            9 => Rejection::SessionSeq { seq: self.varint()?, acknowledged_below: self.varint()? },
            10 => {
                let (limit, actual) = (self.varint()?, self.varint()?);
                let what = String::from_utf8_lossy(&self.bytes()?).into_owned();
                Rejection::TooMuchWork { what, limit, actual }
            }
            11 => Rejection::KeyNotFound(self.bytes()?),
            12 => Rejection::Alarm(Alarm::from_number(self.varint()?).ok_or(UNKNOWN)?),
            13 => Rejection::Denied(Denial::decode(self)?),
            _ => return Err(UNKNOWN),
        })
    }

    fn pairs(&mut self) -> Result<Vec<KeyValue>, Malformed> {
        // Not preallocated, because a damaged count can be huge.
        let mut pairs = Vec::new();
        for _ in 0..self.varint()? {
            pairs.push(KeyValue {
                key: self.bytes()?,
                value: self.bytes()?,
                create_revision: self.varint()?,
                mod_revision: self.varint()?,
                version: self.varint()?,
                lease: self.varint()?,
            });
        }
        Ok(pairs)
    }

    fn pair(&mut self) -> Result<Option<KeyValue>, Malformed> {
        Ok(self.pairs()?.pop())
    }

    fn delete(&mut self) -> Result<DeleteResult, Malformed> {
        Ok(DeleteResult { deleted: self.varint()?, prev_kvs: self.pairs()? })
    }

    fn txn(&mut self, depth: usize) -> Result<TxnResult, Malformed> {
        if depth > DEPTH_MAX {
            return Err(Malformed("a stored response is nested too deeply"));
        }
        let succeeded = self.flag()?;
        let mut results = Vec::new();
        for _ in 0..self.varint()? {
            results.push(match self.u8()? {
                1 => OpResult::Put(self.pair()?),
                2 => OpResult::Delete(self.delete()?),
                3 => OpResult::Txn(self.txn(depth + 1)?),
                4 => {
                    let (kvs, count) = (self.pairs()?, self.varint()?);
                    OpResult::Range(RangeResult { kvs, count, more: self.flag()? })
                }
                _ => return Err(UNKNOWN),
            });
        }
        Ok(TxnResult { succeeded, results })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pair() -> impl Strategy<Value = KeyValue> {
        (any::<(u64, u64, u64, u64)>(), prop::collection::vec(any::<u8>(), 0..9)).prop_map(|(n, bytes)| {
            KeyValue {
                key: bytes.clone().into(),
                value: bytes.into(),
                create_revision: n.0,
                mod_revision: n.1,
                version: n.2,
                lease: n.3,
            }
        })
    }

    fn txn() -> impl Strategy<Value = TxnResult> {
        let op = prop_oneof![
            prop::option::of(pair()).prop_map(OpResult::Put),
            prop::collection::vec(pair(), 0..3)
                .prop_map(|prev_kvs| OpResult::Delete(DeleteResult { deleted: 7, prev_kvs })),
            (prop::collection::vec(pair(), 0..3), any::<u64>(), any::<bool>())
                .prop_map(|(kvs, count, more)| OpResult::Range(RangeResult { kvs, count, more })),
        ];
        let results = op.prop_recursive(3, 12, 3, |inner| {
            let nested = (any::<bool>(), prop::collection::vec(inner, 0..3));
            nested.prop_map(|(succeeded, results)| OpResult::Txn(TxnResult { succeeded, results }))
        });
        (any::<bool>(), prop::collection::vec(results, 0..3))
            .prop_map(|(succeeded, results)| TxnResult { succeeded, results })
    }

    fn refusal() -> impl Strategy<Value = Rejection> {
        (0..12, any::<u64>(), any::<u64>(), "[a-z]{0,8}").prop_map(|(kind, a, b, text)| match kind {
            0 => Rejection::Compacted { requested: a, compacted: b },
            1 => Rejection::FutureRevision { requested: a, current: b },
            2 => Rejection::LeaseNotFound(a),
            3 => Rejection::AnswerTooLarge { limit: a, actual: b },
            4 => Rejection::LeaseExists(a),
            5 => Rejection::TooMany { what: text, limit: a },
            6 => Rejection::SessionExpired(a),
            7 => Rejection::SessionSeq { seq: a, acknowledged_below: b },
            8 => Rejection::TooMuchWork { what: text, limit: a, actual: b },
            9 => Rejection::KeyNotFound(text.into()),
            10 => Rejection::Alarm(Alarm::Corrupt),
            _ => Rejection::LockLost { owner_key: text.into(), token: a, current_token: b },
        })
    }

    fn outcome() -> impl Strategy<Value = Outcome> {
        prop_oneof![
            prop::option::of(pair()).prop_map(Outcome::Put),
            txn().prop_map(Outcome::Txn),
            Just(Outcome::Compact),
            Just(Outcome::Marker),
            Just(Outcome::SetAlarm),
            any::<u64>().prop_map(|deleted| Outcome::Revoke(Revoked { deleted })),
            any::<(u64, u64)>().prop_map(|(leases, deleted)| Outcome::Expire { leases, deleted }),
            any::<(u64, u32)>().prop_map(|(id, ttl)| Outcome::Grant(Granted {
                id,
                ttl: std::time::Duration::from_millis(ttl.into())
            })),
            refusal().prop_map(Outcome::Refused),
        ]
    }

    proptest! {
        #[test]
        fn responses_round_trip(outcome in outcome(), numbers in any::<(u64, u64, u64)>()) {
            let (log_index, log_term, revision) = numbers;
            let applied = Applied { log_index, log_term, revision, outcome, deduplicated: true };
            prop_assert_eq!(Applied::decode(&applied.encode()), Ok(applied));
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let _ = Applied::decode(&bytes.into());
        }
    }
}
