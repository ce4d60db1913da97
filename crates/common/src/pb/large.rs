//! Which requests can have large answers. A member runs only a few of them at once per pipeline. A further one
//! waits, and so do all calls behind it. The client therefore sends these requests as separate calls.

use super::v1::{self, keys::Of, op::Op};

/// A request that can be sent through a pipeline.
pub trait AnswerSize {
    /// Whether the answer may hold more than one pair.
    fn is_large(&self) -> bool;
}

impl AnswerSize for v1::RangeRequest {
    fn is_large(&self) -> bool {
        let keys = self.query.as_ref().and_then(|query| query.keys.as_ref());
        keys.is_some_and(|keys| matches!(keys.of, Some(Of::Prefix(_) | Of::Interval(_))))
    }
}

impl AnswerSize for v1::PutRequest {
    fn is_large(&self) -> bool {
        false
    }
}

impl AnswerSize for v1::DeleteRequest {
    fn is_large(&self) -> bool {
        self.prev_kv
    }
}

impl AnswerSize for v1::TxnRequest {
    fn is_large(&self) -> bool {
        let returns_pairs = |op: &v1::Op| match &op.op {
            Some(Op::Put(put)) => put.prev_kv,
            Some(Op::Delete(delete)) => delete.prev_kv,
            Some(Op::Range(_) | Op::Txn(_)) => true,
            None => false,
        };
        self.txn.as_ref().is_some_and(|txn| txn.then_ops.iter().chain(&txn.else_ops).any(returns_pairs))
    }
}
