//! The operations on the lease table, and their encoding in the journal and in snapshots.

use bytes::Bytes;
use quorate_types::{Alarm, LeaseId};

use super::LeaseRecord;
use crate::state::{
    apply::claims::Claimant,
    auth::op::AuthOp,
    command::SetAlarm,
    format::codec::{Input, Malformed, put_bytes, put_varint},
};

/// A grant as older versions wrote it, without the index of its log entry. No longer written.
const KIND_GRANT_V1: u8 = 1;
const KIND_END: u8 = 2;
const KIND_ACKNOWLEDGE: u8 = 3;
const KIND_RESPOND: u8 = 4;
const KIND_GRANT: u8 = 5;
const KIND_ALARM: u8 = 6;
const KIND_CLOCK: u8 = 7;
const KIND_IDLE: u8 = 8;
const KIND_RESUME: u8 = 9;
const KIND_RESTORED: u8 = 10;
const KIND_CLAIMS: u8 = 11;
const KIND_SKIP_IDS: u8 = 12;
const KIND_OWNER: u8 = 13;
const KIND_AUTH: u8 = 14;

/// An operation on the lease table. The table is persisted as a list of operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaseOp {
    Grant(LeaseRecord),
    /// Removes a lease and discards its responses.
    End {
        lease: LeaseId,
    },
    /// Discards the responses with sequence numbers below `below`.
    Acknowledge {
        session: LeaseId,
        below: u64,
    },
    /// Stores a response.
    Respond {
        session: LeaseId,
        seq: u64,
        response: Bytes,
    },
    /// Raises or clears an alarm. Alarms live in this table because, like leases, they are not keys and have
    /// no revision.
    SetAlarm(SetAlarm),
    /// Advances the lease clock.
    Clock {
        now_ms: u64,
    },
    /// Marks a lease as not renewed since a reading of the lease clock.
    Idle {
        lease: LeaseId,
        since_ms: u64,
    },
    /// Removes the mark of [`LeaseOp::Idle`].
    Resume {
        lease: LeaseId,
    },
    /// Records the log index at which this cluster was restored from the data of another.
    Restored {
        index: u64,
    },
    /// Replaces the claims on an entry in a lock's queue.
    Claims {
        key: Bytes,
        claimants: Vec<Claimant>,
    },
    /// Sets the number of ids that the generator has skipped in all.
    SkipIds {
        total: u64,
    },
    /// Records the id of the user who granted a lease.
    Owner {
        lease: LeaseId,
        owner: u64,
    },
    /// Changes the users or roles.
    Auth(Box<AuthOp>),
}

impl From<AuthOp> for LeaseOp {
    fn from(op: AuthOp) -> LeaseOp {
        LeaseOp::Auth(Box::new(op))
    }
}

impl LeaseOp {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut kind_and_id = |kind, id| {
            out.push(kind);
            put_varint(out, id);
        };
        match self {
            LeaseOp::Grant(LeaseRecord { lease, ttl_ms, session, granted_at }) => {
                kind_and_id(KIND_GRANT, *lease);
                put_varint(out, *ttl_ms);
                out.push(u8::from(*session));
                put_varint(out, *granted_at);
            }
            LeaseOp::End { lease } => kind_and_id(KIND_END, *lease),
            LeaseOp::Acknowledge { session, below } => {
                kind_and_id(KIND_ACKNOWLEDGE, *session);
                put_varint(out, *below);
            }
            LeaseOp::Respond { session, seq, response } => {
                kind_and_id(KIND_RESPOND, *session);
                put_varint(out, *seq);
                put_bytes(out, response);
            }
            LeaseOp::SetAlarm(SetAlarm { member, alarm, raised }) => {
                kind_and_id(KIND_ALARM, *member);
                out.extend([alarm.number(), u8::from(*raised)]);
            }
            LeaseOp::Clock { now_ms } => kind_and_id(KIND_CLOCK, *now_ms),
            LeaseOp::Idle { lease, since_ms } => {
                kind_and_id(KIND_IDLE, *lease);
                put_varint(out, *since_ms);
            }
            LeaseOp::Resume { lease } => kind_and_id(KIND_RESUME, *lease),
            LeaseOp::Restored { index } => kind_and_id(KIND_RESTORED, *index),
            LeaseOp::SkipIds { total } => kind_and_id(KIND_SKIP_IDS, *total),
            LeaseOp::Owner { lease, owner } => {
                kind_and_id(KIND_OWNER, *lease);
                put_varint(out, *owner);
            }
            LeaseOp::Auth(op) => {
                kind_and_id(KIND_AUTH, op.kind());
                op.encode(out);
            }
            LeaseOp::Claims { key, claimants } => {
                kind_and_id(KIND_CLAIMS, claimants.len() as u64);
                put_bytes(out, key);
                claimants.iter().for_each(|claimant| claimant.encode(out));
            }
        }
    }

    pub fn decode(input: &mut Input) -> Result<LeaseOp, Malformed> {
        let (kind, id) = (input.u8()?, input.varint()?);
        Ok(match kind {
            KIND_GRANT | KIND_GRANT_V1 => {
                let (ttl_ms, session) = (input.varint()?, input.flag()?);
                let granted_at = if kind == KIND_GRANT { input.varint()? } else { 0 };
                LeaseOp::Grant(LeaseRecord { lease: id, ttl_ms, session, granted_at })
            }
            KIND_END => LeaseOp::End { lease: id },
            KIND_ACKNOWLEDGE => LeaseOp::Acknowledge { session: id, below: input.varint()? },
            KIND_RESPOND => {
                let seq = input.varint()?;
                let response = Bytes::copy_from_slice(&input.bytes()?);
                LeaseOp::Respond { session: id, seq, response }
            }
            KIND_ALARM => {
                let alarm = Alarm::from_number(input.u8()?.into()).ok_or(Malformed::NEWER)?;
                LeaseOp::SetAlarm(SetAlarm { member: id, alarm, raised: input.flag()? })
            }
            KIND_CLOCK => LeaseOp::Clock { now_ms: id },
            KIND_IDLE => LeaseOp::Idle { lease: id, since_ms: input.varint()? },
            KIND_RESUME => LeaseOp::Resume { lease: id },
            KIND_RESTORED => LeaseOp::Restored { index: id },
            KIND_SKIP_IDS => LeaseOp::SkipIds { total: id },
            KIND_OWNER => LeaseOp::Owner { lease: id, owner: input.varint()? },
            KIND_AUTH => AuthOp::decode(id, input)?.into(),
            KIND_CLAIMS => {
                let key = input.bytes()?;
                let claimants = (0..id).map(|_| Claimant::decode(input)).collect::<Result<_, _>>()?;
                LeaseOp::Claims { key, claimants }
            }
            _ => return Err(Malformed::NEWER),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Journals and snapshots from older versions must stay readable. If this test fails, a change has broken
    /// compatibility.
    #[test]
    fn operations_from_older_versions_decode() {
        let grant =
            |session, granted_at| LeaseOp::Grant(LeaseRecord { lease: 7, ttl_ms: 5, session, granted_at });
        let claimants = vec![Claimant { member: 2, number: 5, is_granted: true }];
        let frozen: [(&'static [u8], LeaseOp); 11] = [
            (&[1, 7, 5, 1], grant(true, 0)),
            (&[5, 7, 5, 0, 9], grant(false, 9)),
            (&[2, 7], LeaseOp::End { lease: 7 }),
            (&[3, 7, 4], LeaseOp::Acknowledge { session: 7, below: 4 }),
            (&[4, 7, 4, 2, 8, 9], LeaseOp::Respond { session: 7, seq: 4, response: vec![8, 9].into() }),
            (&[7, 9], LeaseOp::Clock { now_ms: 9 }),
            (&[8, 7, 9], LeaseOp::Idle { lease: 7, since_ms: 9 }),
            (&[9, 7], LeaseOp::Resume { lease: 7 }),
            (&[10, 9], LeaseOp::Restored { index: 9 }),
            (&[11, 1, 1, b'k', 2, 5, 1], LeaseOp::Claims { key: "k".into(), claimants }),
            (&[12, 9], LeaseOp::SkipIds { total: 9 }),
        ];
        for (bytes, op) in frozen {
            assert_eq!(LeaseOp::decode(&mut Input::new(&Bytes::from_static(bytes))).expect("readable"), op);
            let mut encoded = Vec::new();
            op.encode(&mut encoded);
            assert!(bytes[0] == KIND_GRANT_V1 || encoded == bytes, "{op:?} is encoded as {encoded:?}");
        }
    }
}
