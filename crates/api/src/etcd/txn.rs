//! Converts transactions and validates them as etcd does.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_store::state::{EtcdOp, EtcdPut, EtcdTxn};
use quorate_types::{Compare, CompareTarget, KeyRange, OpResult, Operator, Revision, TxnResult};

use super::{
    convert,
    error::{COMPACTED, COMPARE_OPTION, DUPLICATE_KEY, EtcdError, KEY_NOT_FOUND, TOO_MANY_OPS},
    pb::{
        self,
        compare::{CompareResult, CompareTarget as Target, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
};

/// Converts a transaction. Each of its three lists (compare, success and failure) can have up to `ops_max`
/// elements. A nested transaction gets its parent's limit minus the length of the parent's longest list.
pub fn txn(request: pb::TxnRequest, ops_max: usize) -> Result<EtcdTxn, EtcdError> {
    let txn = unchecked(request, ops_max)?;
    writes(&txn.then_ops)?;
    writes(&txn.else_ops)?;
    Ok(txn)
}

/// Whether a transaction has only serializable ranges, which etcd reads without asking the leader. etcd also
/// does that for one with nothing but compares, although its client has not asked for it.
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

fn unchecked(request: pb::TxnRequest, ops_max: usize) -> Result<EtcdTxn, EtcdError> {
    let pb::TxnRequest { compare, success, failure } = request;
    let longest = compare.len().max(success.len()).max(failure.len());
    let left = ops_max.checked_sub(longest).ok_or(TOO_MANY_OPS)?;

    let all = |ops: Vec<pb::RequestOp>| ops.into_iter().map(|one| op(one, left)).collect::<Result<_, _>>();
    Ok(EtcdTxn {
        compares: compare.into_iter().map(self::compare).collect::<Result<_, _>>()?,
        then_ops: all(success)?,
        else_ops: all(failure)?,
    })
}

fn op(op: pb::RequestOp, ops_max: usize) -> Result<EtcdOp, EtcdError> {
    Ok(match op.request.ok_or(KEY_NOT_FOUND)? {
        // A negative revision is reported as compacted.
        Request::RequestRange(range) if range.revision < 0 => return Err(COMPACTED),
        Request::RequestRange(range) => EtcdOp::Range(convert::range(range)?),
        Request::RequestPut(put) => {
            convert::check_put(&put)?;
            EtcdOp::Put(etcd_put(put))
        }
        Request::RequestDeleteRange(delete) => EtcdOp::Delete(convert::delete(delete)?),
        Request::RequestTxn(nested) => EtcdOp::Txn(unchecked(nested, ops_max)?),
    })
}

/// Converts a put that may keep the value or the lease of its key.
pub fn etcd_put(put: pb::PutRequest) -> EtcdPut {
    EtcdPut { keep_value: put.ignore_value, keep_lease: put.ignore_lease, put: convert::put(put) }
}

fn compare(compare: pb::Compare) -> Result<Compare, EtcdError> {
    convert::check_key(&compare.key)?;
    let result = CompareResult::try_from(compare.result).map_err(|_| COMPARE_OPTION)?;
    let target = Target::try_from(compare.target).map_err(|_| COMPARE_OPTION)?;
    let operator = match result {
        CompareResult::Equal => Operator::Equal,
        CompareResult::NotEqual => Operator::NotEqual,
        CompareResult::Greater => Operator::Greater,
        CompareResult::Less => Operator::Less,
    };

    // As in etcd, an operand that does not match the target is treated as 0 or as an empty value.
    let (operator, target) = match (target, compare.target_union) {
        (Target::Value, Some(TargetUnion::Value(value))) => (operator, CompareTarget::Value(value)),
        (Target::Value, _) => (operator, CompareTarget::Value(Bytes::new())),
        (Target::Lease, Some(TargetUnion::Lease(lease))) => (operator, CompareTarget::Lease(lease as u64)),
        (Target::Lease, _) => (operator, CompareTarget::Lease(0)),
        (Target::Version, Some(TargetUnion::Version(number))) => {
            with_number(operator, number, CompareTarget::Version)
        }
        (Target::Version, _) => (operator, CompareTarget::Version(0)),
        (Target::Create, Some(TargetUnion::CreateRevision(number))) => {
            with_number(operator, number, CompareTarget::CreateRevision)
        }
        (Target::Create, _) => (operator, CompareTarget::CreateRevision(0)),
        (Target::Mod, Some(TargetUnion::ModRevision(number))) => {
            with_number(operator, number, CompareTarget::ModRevision)
        }
        (Target::Mod, _) => (operator, CompareTarget::ModRevision(0)),
    };

    Ok(Compare { keys: convert::key_range(compare.key, compare.range_end), operator, target })
}

/// Converts the operand of a compare. Stored numbers are unsigned, so they exceed any negative operand.
fn with_number(
    operator: Operator,
    number: i64,
    target: impl FnOnce(u64) -> CompareTarget,
) -> (Operator, CompareTarget) {
    match (u64::try_from(number), operator) {
        (Ok(number), operator) => (operator, target(number)),
        (Err(_), Operator::Greater | Operator::NotEqual) => (Operator::NotEqual, target(u64::MAX)),
        (Err(_), Operator::Less | Operator::Equal) => (Operator::Less, target(0)),
    }
}

/// The keys that a branch writes.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    deletes: Vec<KeyRange>,
}

impl Writes {
    fn check(&self, key: &Bytes) -> Result<(), EtcdError> {
        let is_written = self.puts.contains(key) || self.deletes.iter().any(|keys| keys.contains(key));
        if is_written { Err(DUPLICATE_KEY) } else { Ok(()) }
    }
}

/// Collects the writes of a branch. Fails if a key is put twice, or both put and deleted.
///
/// As in etcd, the check ignores deletes without an upper bound, and does not compare the deletes of a nested
/// transaction with the puts of earlier nested transactions. The two branches of a nested transaction cannot
/// conflict with each other, because only one of them runs.
fn writes(ops: &[EtcdOp]) -> Result<Writes, EtcdError> {
    let mut all = Writes::default();

    // Deletes come first, so that the puts are checked against them wherever they stand.
    for op in ops {
        if let EtcdOp::Delete(delete) = op
            && delete.keys.end.is_some()
        {
            all.deletes.push(delete.keys.clone());
        }
    }

    for op in ops {
        if let EtcdOp::Txn(nested) = op {
            let mut either = writes(&nested.then_ops)?;
            let other = writes(&nested.else_ops)?;
            either.puts.extend(other.puts);

            for key in &either.puts {
                all.check(key)?;
            }
            all.puts.append(&mut either.puts);
            all.deletes.extend(either.deletes.into_iter().chain(other.deletes));
        }
    }

    for op in ops {
        if let EtcdOp::Put(put) = op {
            all.check(&put.put.key)?;
            all.puts.insert(put.put.key.clone());
        }
    }
    Ok(all)
}

/// Converts the results. `revision` is the store's revision after the transaction.
pub fn response(result: TxnResult, header: pb::ResponseHeader, revision: Revision) -> pb::TxnResponse {
    let mut at = revision - u64::from(has_written(&result));
    pb::TxnResponse { header: Some(header), ..nested(result, revision, &mut at) }
}

/// Converts the results of a top-level or nested transaction. Each result's header carries the
/// running revision `at`: the old revision before the first write, and the new one from then on.
fn nested(result: TxnResult, revision: Revision, at: &mut Revision) -> pb::TxnResponse {
    let convert = |result: OpResult| {
        if is_write(&result) {
            *at = revision;
        }

        let header = |at: &Revision| Some(pb::ResponseHeader { revision: *at as i64, ..Default::default() });
        let response = match result {
            OpResult::Put(prev_kv) => Response::ResponsePut(pb::PutResponse {
                header: header(at),
                prev_kv: prev_kv.map(Into::into),
            }),
            OpResult::Delete(result) => Response::ResponseDeleteRange(pb::DeleteRangeResponse {
                header: header(at),
                deleted: result.deleted as i64,
                prev_kvs: convert::pairs(result.prev_kvs),
            }),
            OpResult::Range(result) => Response::ResponseRange(pb::RangeResponse {
                header: header(at),
                kvs: convert::pairs(result.kvs),
                more: result.more,
                count: result.count as i64,
            }),
            OpResult::Txn(result) => Response::ResponseTxn(nested(result, revision, at)),
        };
        pb::ResponseOp { response: Some(response) }
    };

    pb::TxnResponse {
        // A nested transaction has an empty header.
        header: Some(pb::ResponseHeader::default()),
        succeeded: result.succeeded,
        responses: result.results.into_iter().map(convert).collect(),
    }
}

fn has_written(result: &TxnResult) -> bool {
    result.results.iter().any(|result| match result {
        OpResult::Txn(nested) => has_written(nested),
        result => is_write(result),
    })
}

fn is_write(result: &OpResult) -> bool {
    match result {
        OpResult::Put(_) => true,
        OpResult::Delete(result) => result.deleted > 0,
        OpResult::Range(_) | OpResult::Txn(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> pb::RequestOp {
        let put = pb::PutRequest { key: key.into(), ..Default::default() };
        pb::RequestOp { request: Some(Request::RequestPut(put)) }
    }

    fn delete(key: &'static str, end: &'static str) -> pb::RequestOp {
        let delete = pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
        pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
    }

    fn nest(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
        let txn = pb::TxnRequest { compare: Vec::new(), success, failure };
        pb::RequestOp { request: Some(Request::RequestTxn(txn)) }
    }

    fn check(success: Vec<pb::RequestOp>) -> Result<(), EtcdError> {
        txn(pb::TxnRequest { success, ..Default::default() }, 128).map(drop)
    }

    #[test]
    fn a_branch_writes_each_key_at_most_once() {
        assert_eq!(check(vec![put("a"), put("b")]), Ok(()));
        for twice in [
            vec![put("a"), put("a")],
            vec![put("b"), delete("a", "c")],
            vec![delete("a", ""), put("a")],
            vec![put("a"), nest(vec![], vec![put("a")])],
            vec![nest(vec![delete("a", "")], vec![]), nest(vec![put("a")], vec![])],
        ] {
            assert_eq!(check(twice), Err(DUPLICATE_KEY));
        }
        assert_eq!(check(vec![nest(vec![put("a")], vec![put("a")])]), Ok(()), "only one branch runs");
    }

    /// Clients may rely on what etcd accepts, even where its check has gaps.
    #[test]
    fn gaps_in_etcds_duplicate_key_check_are_preserved() {
        assert_eq!(check(vec![delete("a", "\0"), put("b")]), Ok(()));
        let put_then_delete = vec![nest(vec![put("a")], vec![]), nest(vec![delete("a", "")], vec![])];
        assert_eq!(check(put_then_delete), Ok(()));
    }

    #[test]
    fn a_nested_transaction_gets_the_remaining_op_budget() {
        let many = |count| vec![put("a"); count];
        assert_eq!(check(many(129)), Err(TOO_MANY_OPS));
        let one_of = |count| vec![nest(vec![delete("a", ""); count], vec![])];
        assert_eq!((check(one_of(127)), check(one_of(128))), (Ok(()), Err(TOO_MANY_OPS)));
    }

    #[test]
    fn every_stored_number_exceeds_a_negative_operand() {
        let operator = |operator| with_number(operator, -1, CompareTarget::Version);
        assert_eq!(operator(Operator::Greater), (Operator::NotEqual, CompareTarget::Version(u64::MAX)));
        assert_eq!(operator(Operator::Equal), (Operator::Less, CompareTarget::Version(0)));
    }
}
