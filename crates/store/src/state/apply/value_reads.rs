//! Inspects an operation, without applying it, for reads of a single key's value.

use quorate_types::{Compare, CompareTarget, Delete, KeyRange, Op, Put, Range, Revision, SortBy, Txn};

use crate::state::{EtcdOp, EtcdTxn, Operation};

/// A predicate on value reads. It receives the key and the revision (0 means the newest).
pub(crate) struct ValueReads<'a>(pub &'a dyn Fn(&[u8], Revision) -> bool);

impl ValueReads<'_> {
    /// Whether any get, value compare or `prev_kv` in the operation matches the predicate, in any branch.
    pub fn any_in(&self, op: &Operation) -> bool {
        match op {
            Operation::Put(put) => self.in_put(put),
            Operation::Delete(delete) => self.in_delete(delete),
            Operation::Txn(txn) => self.in_txn(txn),
            Operation::EtcdTxn(txn) => self.in_etcd_txn(txn),
            Operation::Claim(claim) => self.in_txn(&claim.txn),
            _ => false,
        }
    }

    fn in_txn(&self, txn: &Txn) -> bool {
        txn.compares.iter().any(|compare| self.in_compare(compare))
            || txn.ops().any(|op| match op {
                Op::Put(put) => self.in_put(put),
                Op::Delete(delete) => self.in_delete(delete),
                Op::Range(range) => self.in_range(range),
                Op::Txn(nested) => self.in_txn(nested),
            })
    }

    fn in_etcd_txn(&self, txn: &EtcdTxn) -> bool {
        txn.compares.iter().any(|compare| self.in_compare(compare))
            || txn.ops().any(|op| match op {
                EtcdOp::Put(put) => self.in_put(&put.put),
                EtcdOp::Delete(delete) => self.in_delete(delete),
                EtcdOp::Range(range) => self.in_range(&range.range),
                EtcdOp::Txn(nested) => self.in_etcd_txn(nested),
            })
    }

    fn in_put(&self, put: &Put) -> bool {
        put.prev_kv && (self.0)(&put.key, 0)
    }

    fn in_delete(&self, delete: &Delete) -> bool {
        delete.prev_kv && self.selects(&delete.keys, 0)
    }

    fn in_compare(&self, compare: &Compare) -> bool {
        matches!(compare.target, CompareTarget::Value(_)) && self.selects(&compare.keys, 0)
    }

    fn in_range(&self, range: &Range) -> bool {
        let reads_value = !range.count_only && (!range.keys_only || range.sort_by == SortBy::Value);
        reads_value && self.selects(&range.keys, range.revision)
    }

    fn selects(&self, keys: &KeyRange, revision: Revision) -> bool {
        keys.single().is_some_and(|key| (self.0)(key, revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::EtcdRange;

    fn reads_k_at(op: &Operation, at: Revision) -> bool {
        ValueReads(&|key, revision| key == b"k" && revision == at).any_in(op)
    }

    #[test]
    fn only_operations_that_need_the_value_read_it() {
        let get = || Range::new(KeyRange::key("k"));
        let nested = |compare| Op::Txn(Txn { compares: vec![compare], ..Txn::default() });
        for (op, reads) in [
            (Op::Range(get()), true),
            (Op::Range(Range { count_only: true, ..get() }), false),
            (Op::Range(Range { keys_only: true, ..get() }), false),
            (Op::Range(Range { keys_only: true, sort_by: SortBy::Value, ..get() }), true),
            (Op::put("k", "v"), false),
            (Op::delete(KeyRange::key("k")), false),
            (Op::Delete(Delete { keys: KeyRange::key("k"), prev_kv: true }), true),
            (nested(Compare::value("k", "v")), true),
            (nested(Compare::exists("k")), false),
        ] {
            let txn = Operation::Txn(Txn { else_ops: vec![op], ..Txn::default() });
            assert_eq!(reads_k_at(&txn, 0), reads, "{txn:?}");
        }
        let old = EtcdOp::Range(EtcdRange { range: Range { revision: 7, ..get() }, sorts_page: false });
        assert!(reads_k_at(&Operation::EtcdTxn(EtcdTxn { then_ops: vec![old], ..EtcdTxn::default() }), 7));
    }
}
