//! Lists the keys that a command writes.

use quorate_store::state::{EtcdOp, EtcdTxn, Operation, Outcome};
use quorate_types::{OpResult, TxnResult};
use serde_json::{Map, Value};

use super::subject::{key, range};

/// The size at which the lists of one line end. Further keys are only counted, so that a line always fits the buffer.
pub(super) const LISTED_BYTES_MAX: usize = 16 << 10;

/// Returns the operations of a command that can put or delete keys.
pub(super) fn of(op: &Operation) -> Option<EtcdTxn> {
    let txn = if let Operation::Claim(claim) = op { Some((&claim.txn).into()) } else { EtcdTxn::of(op) };
    txn.filter(|txn| txn.any(&|op| !matches!(op, EtcdOp::Range(_))))
}

/// Whether an outcome shows that its command has put or deleted a key, and has therefore created a revision.
pub(super) fn has_changed_keys(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Put(_) => true,
        Outcome::Delete(result) => result.deleted > 0,
        Outcome::Txn(result) | Outcome::Deferred(result) => result.results.iter().any(is_change),
        Outcome::Revoke(revoked) => revoked.deleted > 0,
        Outcome::Expire { deleted, .. } => *deleted > 0,
        Outcome::Compact | Outcome::Marker | Outcome::Grant(_) | Outcome::SetAlarm | Outcome::Refused(_) => {
            false
        }
    }
}

fn is_change(result: &OpResult) -> bool {
    match result {
        OpResult::Put(_) => true,
        OpResult::Delete(result) => result.deleted > 0,
        OpResult::Range(_) => false,
        OpResult::Txn(nested) => nested.results.iter().any(is_change),
    }
}

/// The fields `puts`, `deletes` and `omitted` of a line.
pub(super) struct Writes {
    puts: Vec<Value>,
    deletes: Vec<Value>,
    omitted: u64,
    bytes_left: usize,
}

impl Writes {
    /// Lists what `txn` has changed if its `result` is known, and otherwise all that it could change.
    pub fn list(txn: &EtcdTxn, result: Option<&TxnResult>, bytes_max: usize) -> Writes {
        let mut writes = Writes { puts: Vec::new(), deletes: Vec::new(), omitted: 0, bytes_left: bytes_max };
        writes.add_txn(txn, result);
        writes
    }

    pub fn add_to(self, details: &mut Map<String, Value>) {
        details.extend([("puts".into(), self.puts.into()), ("deletes".into(), self.deletes.into())]);
        details.extend((self.omitted > 0).then(|| ("omitted".into(), self.omitted.into())));
    }

    fn add_txn(&mut self, txn: &EtcdTxn, result: Option<&TxnResult>) {
        let Some(result) = result else { return txn.ops().for_each(|op| self.add(op, None)) };
        let branch = if result.succeeded { &txn.then_ops } else { &txn.else_ops };
        branch.iter().enumerate().for_each(|(position, op)| self.add(op, result.results.get(position)));
    }

    fn add(&mut self, op: &EtcdOp, result: Option<&OpResult>) {
        let (list, keys) = match (op, result) {
            (EtcdOp::Txn(nested), Some(OpResult::Txn(result))) => return self.add_txn(nested, Some(result)),
            (EtcdOp::Txn(nested), _) => return self.add_txn(nested, None),
            (EtcdOp::Range(_), _) => return,
            (_, Some(OpResult::Delete(result))) if result.deleted == 0 => return,
            _ if self.bytes_left == 0 => return self.omitted += 1,
            (EtcdOp::Put(put), _) => (&mut self.puts, key(&put.put.key)),
            (EtcdOp::Delete(delete), _) => (&mut self.deletes, range(&delete.keys)),
        };
        self.bytes_left = self.bytes_left.saturating_sub(keys.to_string().len() + ",".len());
        list.push(keys);
    }
}
