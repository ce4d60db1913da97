//! Encoding of the commands issued through the etcd API.

use quorate_store::state::{EtcdOp, EtcdPut, EtcdRange, EtcdTxn, SetAlarm};
use quorate_types::{Alarm, Range};

use super::super::{CodecError, all, each};
use crate::wire::{self as pb, etcd_op::Op as PbOp};

/// The nesting depth of a transaction. A flat transaction has depth 1.
pub fn depth(txn: &EtcdTxn) -> usize {
    let deepest = txn.ops().map(|op| if let EtcdOp::Txn(txn) = op { depth(txn) } else { 0 }).max();
    1 + deepest.unwrap_or(0)
}

impl From<EtcdTxn> for pb::EtcdTxn {
    fn from(txn: EtcdTxn) -> Self {
        let EtcdTxn { compares, then_ops, else_ops } = txn;
        pb::EtcdTxn { compares: each(compares), then_ops: each(then_ops), else_ops: each(else_ops) }
    }
}

impl TryFrom<pb::EtcdTxn> for EtcdTxn {
    type Error = CodecError;

    fn try_from(txn: pb::EtcdTxn) -> Result<Self, CodecError> {
        let pb::EtcdTxn { compares, then_ops, else_ops } = txn;
        Ok(EtcdTxn { compares: all(compares)?, then_ops: all(then_ops)?, else_ops: all(else_ops)? })
    }
}

impl From<EtcdOp> for pb::EtcdOp {
    fn from(op: EtcdOp) -> Self {
        let op = match op {
            EtcdOp::Put(EtcdPut { put, keep_value, keep_lease }) => {
                PbOp::Put(pb::EtcdPut { put: Some(put.into()), keep_value, keep_lease })
            }
            EtcdOp::Delete(delete) => PbOp::Delete(delete.into()),
            EtcdOp::Range(EtcdRange { range, sorts_page }) => {
                PbOp::Range(pb::EtcdRange { revision: range.revision, range: Some(range.into()), sorts_page })
            }
            EtcdOp::Txn(txn) => PbOp::Txn(txn.into()),
        };
        pb::EtcdOp { op: Some(op) }
    }
}

impl TryFrom<pb::EtcdOp> for EtcdOp {
    type Error = CodecError;

    fn try_from(op: pb::EtcdOp) -> Result<Self, CodecError> {
        Ok(match op.op.ok_or(CodecError::Newer("etcd transaction operation"))? {
            PbOp::Put(pb::EtcdPut { put, keep_value, keep_lease }) => {
                let put = put.ok_or(CodecError::Missing("put"))?.into();
                EtcdOp::Put(EtcdPut { put, keep_value, keep_lease })
            }
            PbOp::Delete(delete) => EtcdOp::Delete(delete.try_into()?),
            PbOp::Range(pb::EtcdRange { range, revision, sorts_page }) => {
                let range = Range::try_from(range.ok_or(CodecError::Missing("range"))?)?;
                EtcdOp::Range(EtcdRange { range: Range { revision, ..range }, sorts_page })
            }
            PbOp::Txn(txn) => EtcdOp::Txn(txn.try_into()?),
        })
    }
}

impl From<SetAlarm> for pb::SetAlarm {
    fn from(SetAlarm { member, alarm, raised }: SetAlarm) -> Self {
        pb::SetAlarm { member_id: member, alarm: alarm.number().into(), raised }
    }
}

impl TryFrom<pb::SetAlarm> for SetAlarm {
    type Error = CodecError;

    fn try_from(set: pb::SetAlarm) -> Result<Self, CodecError> {
        let unknown = CodecError::UnknownValue { what: "SetAlarm.alarm", value: set.alarm };
        let alarm = Alarm::from_number(set.alarm.into()).ok_or(unknown)?;
        Ok(SetAlarm { member: set.member_id, alarm, raised: set.raised })
    }
}
