//! Encoding of commands. This is the format of the replicated log, so its protobuf tags must never
//! change (`proto/quorate/internal/command.proto`).

mod auth;
mod etcd;
mod import;
mod leases;
mod locks;

use bytes::Bytes;
use prost::Message;
use quorate_common::pb::codec::check;
use quorate_store::state::{Command, Operation};
use quorate_types::{
    Compare, CompareTarget, Delete, Error, Guard, KeyRange, Op, Operator, Put, Range, SessionSeq, SortBy,
    Txn, same_fields, same_variants,
};

pub use self::auth::{caller_bytes, caller_from_pb, caller_to_pb};
use super::{CodecError, all, each, parse, parts};
use crate::wire::{self as pb, command::Op as PbCommand, op::Op as PbOp};

/// Maximum depth of nested transactions in the log. It guarantees that every member can decode the log: each
/// level adds two nested protobuf messages, and the decoder allows a depth of 100. The limit for clients,
/// `Limits::txn_depth_max`, is much lower.
pub const TXN_DEPTH_MAX: usize = 32;

/// The first byte of a command in the log. It distinguishes commands from other entries, because no
/// protobuf message begins with 0.
pub const COMMAND: u8 = 0;

/// Encodes a command for the log: [`COMMAND`], followed by the message.
pub fn encode_command(command: Command) -> Result<Bytes, CodecError> {
    let actual = match &command.op {
        Operation::Txn(txn) => depth(txn),
        Operation::Claim(claim) => depth(&claim.txn),
        Operation::EtcdTxn(txn) => etcd::depth(txn),
        _ => 0,
    };
    if actual > TXN_DEPTH_MAX {
        return Err(CodecError::TooDeep { actual });
    }
    let command = pb::Command::from(command);
    let mut record = Vec::with_capacity(1 + command.encoded_len());
    record.push(COMMAND);
    command.encode(&mut record).expect("writing to a Vec cannot fail");
    Ok(record.into())
}

/// Rejects a command message with more parts than a new command may have, without decoding it.
pub fn check_parts(encoded: &[u8]) -> Result<(), CodecError> {
    let malformed = |error: Error| CodecError::Malformed { what: "Command", why: error.to_string() };
    check(encoded, &parts::COMMAND).map_err(malformed)
}

/// Decodes a command message that has no [`COMMAND`] prefix.
pub fn decode_command(encoded: Bytes) -> Result<Command, CodecError> {
    parse::<pb::Command>("Command", encoded)?.try_into()
}

fn depth(txn: &Txn) -> usize {
    let deepest = txn.ops().map(|op| if let Op::Txn(txn) = op { depth(txn) } else { 0 }).max();
    1 + deepest.unwrap_or(0)
}

impl From<Command> for pb::Command {
    fn from(Command { request_id, session, guards, caller, op }: Command) -> Self {
        let op = match op {
            Operation::Put(put) => PbCommand::Put(put.into()),
            Operation::Delete(delete) => PbCommand::Delete(delete.into()),
            Operation::Txn(txn) => PbCommand::Txn(txn.into()),
            Operation::Compact(revision) => PbCommand::Compact(pb::Compact { revision }),
            Operation::Marker => PbCommand::Marker(pb::Marker {}),
            Operation::Grant(grant) => PbCommand::Grant(grant.into()),
            Operation::Revoke(lease) => PbCommand::Revoke(pb::Revoke { lease }),
            Operation::Expire(expire) => PbCommand::Expire(expire.into()),
            Operation::Time { unix_ms } => PbCommand::Time(pb::Time { unix_ms }),
            Operation::EtcdTxn(txn) => PbCommand::EtcdTxn(txn.into()),
            Operation::SetAlarm(set) => PbCommand::SetAlarm(set.into()),
            Operation::LeaseProgress(progress) => PbCommand::LeaseProgress(progress.into()),
            Operation::Claim(claim) => PbCommand::Claim((*claim).into()),
            Operation::Withdraw(calls) => PbCommand::Withdraw(pb::Withdraw { calls: each(calls) }),
            Operation::Import(import) => PbCommand::Import(import.into()),
            Operation::Auth(update) => PbCommand::Auth((*update).into()),
        };
        let (session, caller) = (session.map(Into::into), caller_to_pb(&caller));
        pb::Command { request_id, session, guards: each(guards), caller, op: Some(op) }
    }
}

impl TryFrom<pb::Command> for Command {
    type Error = CodecError;

    fn try_from(command: pb::Command) -> Result<Self, CodecError> {
        let op = match command.op.ok_or(CodecError::Newer("command"))? {
            PbCommand::Put(put) => Operation::Put(put.into()),
            PbCommand::Delete(delete) => Operation::Delete(delete.try_into()?),
            PbCommand::Txn(txn) => Operation::Txn(txn.try_into()?),
            PbCommand::Compact(compact) => Operation::Compact(compact.revision),
            PbCommand::Marker(_) => Operation::Marker,
            PbCommand::Grant(grant) => Operation::Grant(grant.into()),
            PbCommand::Revoke(revoke) => Operation::Revoke(revoke.lease),
            PbCommand::Expire(expire) => Operation::Expire(expire.into()),
            PbCommand::Time(pb::Time { unix_ms }) => Operation::Time { unix_ms },
            PbCommand::EtcdTxn(txn) => Operation::EtcdTxn(txn.try_into()?),
            PbCommand::SetAlarm(set) => Operation::SetAlarm(set.try_into()?),
            PbCommand::LeaseProgress(progress) => Operation::LeaseProgress(progress.into()),
            PbCommand::Claim(claim) => Operation::Claim(Box::new(claim.try_into()?)),
            PbCommand::Withdraw(withdraw) => Operation::Withdraw(each(withdraw.calls)),
            PbCommand::Import(import) => Operation::Import(import.into()),
            PbCommand::Auth(update) => Operation::Auth(Box::new(update.try_into()?)),
        };
        let (session, caller) = (command.session.map(Into::into), caller_from_pb(command.caller));
        Ok(Command { request_id: command.request_id, session, guards: each(command.guards), caller, op })
    }
}

same_fields!(SessionSeq, pb::SessionSeq { id: session_id, seq, ack_below });
same_fields!(Guard, pb::Guard { owner_key, fencing_token });
same_fields!(Put, pb::Put { key, value, lease, prev_kv });
same_fields!(KeyRange, pb::KeyRange { start, end });

fn key_range(keys: Option<pb::KeyRange>) -> Result<KeyRange, CodecError> {
    keys.map(Into::into).ok_or(CodecError::Missing("keys"))
}

impl From<Delete> for pb::Delete {
    fn from(delete: Delete) -> Self {
        pb::Delete { keys: Some(delete.keys.into()), prev_kv: delete.prev_kv }
    }
}

impl TryFrom<pb::Delete> for Delete {
    type Error = CodecError;

    fn try_from(delete: pb::Delete) -> Result<Self, CodecError> {
        Ok(Delete { keys: key_range(delete.keys)?, prev_kv: delete.prev_kv })
    }
}

impl From<Txn> for pb::Txn {
    fn from(txn: Txn) -> Self {
        pb::Txn { compares: each(txn.compares), then_ops: each(txn.then_ops), else_ops: each(txn.else_ops) }
    }
}

impl TryFrom<pb::Txn> for Txn {
    type Error = CodecError;

    fn try_from(txn: pb::Txn) -> Result<Self, CodecError> {
        Ok(Txn { compares: all(txn.compares)?, then_ops: all(txn.then_ops)?, else_ops: all(txn.else_ops)? })
    }
}

same_variants!(
    CompareTarget,
    pb::compare::Target { Value(to), Version(to), CreateRevision(to), ModRevision(to), Lease(to) }
);

impl From<Compare> for pb::Compare {
    fn from(compare: Compare) -> Self {
        let operator = match compare.operator {
            Operator::Equal => 0,
            Operator::NotEqual => 1,
            Operator::Greater => 2,
            Operator::Less => 3,
        };
        pb::Compare { keys: Some(compare.keys.into()), operator, target: Some(compare.target.into()) }
    }
}

impl TryFrom<pb::Compare> for Compare {
    type Error = CodecError;

    fn try_from(compare: pb::Compare) -> Result<Self, CodecError> {
        let target = compare.target.ok_or(CodecError::Newer("compare target"))?.into();
        let operator = match compare.operator {
            0 => Operator::Equal,
            1 => Operator::NotEqual,
            2 => Operator::Greater,
            3 => Operator::Less,
            value => return Err(CodecError::UnknownValue { what: "Compare.operator", value }),
        };
        Ok(Compare { keys: key_range(compare.keys)?, operator, target })
    }
}

impl From<Op> for pb::Op {
    fn from(op: Op) -> Self {
        let op = match op {
            Op::Put(put) => PbOp::Put(put.into()),
            Op::Delete(delete) => PbOp::Delete(delete.into()),
            Op::Range(range) => PbOp::Range(range.into()),
            Op::Txn(txn) => PbOp::Txn(txn.into()),
        };
        pb::Op { op: Some(op) }
    }
}

impl TryFrom<pb::Op> for Op {
    type Error = CodecError;

    fn try_from(op: pb::Op) -> Result<Self, CodecError> {
        Ok(match op.op.ok_or(CodecError::Newer("transaction operation"))? {
            PbOp::Put(put) => Op::Put(put.into()),
            PbOp::Delete(delete) => Op::Delete(delete.try_into()?),
            PbOp::Range(range) => Op::Range(range.try_into()?),
            PbOp::Txn(txn) => Op::Txn(txn.try_into()?),
        })
    }
}

impl From<Range> for pb::Range {
    fn from(range: Range) -> Self {
        let sort_by = match range.sort_by {
            SortBy::Key => 0,
            SortBy::Version => 1,
            SortBy::CreateRevision => 2,
            SortBy::ModRevision => 3,
            SortBy::Value => 4,
        };
        pb::Range {
            keys: Some(range.keys.into()),
            limit: range.limit,
            sort_by,
            descending: range.descending,
            keys_only: range.keys_only,
            count_only: range.count_only,
            min_mod_revision: range.min_mod_revision,
            max_mod_revision: range.max_mod_revision,
            min_create_revision: range.min_create_revision,
            max_create_revision: range.max_create_revision,
        }
    }
}

impl TryFrom<pb::Range> for Range {
    type Error = CodecError;

    fn try_from(range: pb::Range) -> Result<Self, CodecError> {
        let sort_by = match range.sort_by {
            0 => SortBy::Key,
            1 => SortBy::Version,
            2 => SortBy::CreateRevision,
            3 => SortBy::ModRevision,
            4 => SortBy::Value,
            value => return Err(CodecError::UnknownValue { what: "Range.sort_by", value }),
        };
        Ok(Range {
            keys: key_range(range.keys)?,
            // A read in a transaction always sees the state as of that transaction.
            revision: 0,
            limit: range.limit,
            sort_by,
            descending: range.descending,
            keys_only: range.keys_only,
            count_only: range.count_only,
            min_mod_revision: range.min_mod_revision,
            max_mod_revision: range.max_mod_revision,
            min_create_revision: range.min_create_revision,
            max_create_revision: range.max_create_revision,
        })
    }
}
