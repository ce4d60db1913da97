//! Inspects an operation, without applying it, for reads of a single key's value.

use quorate_types::{CompareTarget, KeyRange, Revision, SortBy};

use crate::state::{Operation, Part, Parts};

/// A predicate on value reads. It receives the key and the revision (0 means the newest).
pub(crate) struct ValueReads<'a>(pub &'a dyn Fn(&[u8], Revision) -> bool);

impl ValueReads<'_> {
    /// Whether any get, value compare or `prev_kv` in the operation matches the predicate, in any branch.
    pub fn any_in(&self, op: &Operation) -> bool {
        op.any_part(|part| match part {
            Part::Compare(compare) => {
                matches!(compare.target, CompareTarget::Value(_)) && self.selects(&compare.keys, 0)
            }
            Part::Put(put) => put.prev_kv && (self.0)(&put.key, 0),
            Part::Delete(delete) => delete.prev_kv && self.selects(&delete.keys, 0),
            Part::Range(range) => {
                let reads_value = !range.count_only && (!range.keys_only || range.sort_by == SortBy::Value);
                reads_value && self.selects(&range.keys, range.revision)
            }
        })
    }

    fn selects(&self, keys: &KeyRange, revision: Revision) -> bool {
        keys.single().is_some_and(|key| (self.0)(key, revision))
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::{Compare, Delete, Op, Range, Txn};

    use super::*;
    use crate::state::{EtcdOp, EtcdRange, EtcdTxn};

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
