//! Completes the reads of single keys that did not fit into the response of their transaction. Such a result has no pair,
//! so its key would look missing.

use quorate_types::{
    CallOptions, Consistency, Error, KeyRange, Op, OpResult, Range, RangeResult, Txn, TxnResult, WriteAnswer,
};

use crate::api::KvApi;

/// Runs a transaction, and reads each key again whose pair was left out. If that fails, the result keeps `more`, because
/// an error would hide that the transaction has been applied.
///
/// # Errors
/// Those of [`KvApi::txn_with`].
pub async fn txn_with_all_pairs(
    api: &impl KvApi,
    txn: Txn,
    options: CallOptions,
) -> Result<WriteAnswer<TxnResult>, Error> {
    // The first pair of a response is never left out.
    if count_reads(&txn) < 2 {
        return api.txn_with(txn, options).await;
    }

    let read_options = CallOptions { timeout: options.timeout, ..CallOptions::default() };
    let mut answer = api.txn_with(txn.clone(), options).await?;

    for (range, result) in cut_reads(&txn, &mut answer) {
        let Ok(read) = api.range_with(range, Consistency::default(), read_options.clone()).await else {
            break;
        };
        *result = read.result;
    }
    Ok(answer)
}

fn count_reads(txn: &Txn) -> usize {
    let count = |op: &Op| match op {
        Op::Range(_) => 1,
        Op::Txn(nested) => count_reads(nested),
        Op::Put(_) | Op::Delete(_) => 0,
    };
    txn.then_ops.iter().chain(&txn.else_ops).map(count).sum()
}

/// Returns each result that lacks its key's pair, with a read that sees what its operation has seen.
fn cut_reads<'a>(txn: &Txn, answer: &'a mut WriteAnswer<TxnResult>) -> Vec<(Range, &'a mut RangeResult)> {
    let mut steps = Vec::new();
    flatten(txn, &mut answer.result, &mut steps);

    let is_change = |result: &OpResult| match result {
        OpResult::Delete(delete) => delete.deleted > 0,
        result => matches!(result, OpResult::Put(_)),
    };
    let after = answer.header.revision;
    let before = after - u64::from(steps.iter().any(|(_, result)| is_change(result)));

    let ops: Vec<&Op> = steps.iter().map(|(op, _)| *op).collect();
    let mut cut = Vec::new();
    for (index, step) in steps.into_iter().enumerate() {
        let (Op::Range(range), OpResult::Range(result)) = step else { continue };
        let key = &range.keys.start;
        if !result.more || !result.kvs.is_empty() || range.keys != KeyRange::key(key.clone()) {
            continue;
        }

        // No revision has a value that the transaction has written and then replaced.
        let revision = match (range.revision, writes(&ops[..index], key), writes(&ops[index..], key)) {
            (0, false, _) => before,
            (0, true, false) => after,
            (0, true, true) => continue,
            (chosen, ..) => chosen,
        };
        cut.push((Range { revision, ..range.clone() }, result));
    }
    cut
}

fn writes(ops: &[&Op], key: &[u8]) -> bool {
    ops.iter().any(|op| match op {
        Op::Put(put) => put.key == key,
        Op::Delete(delete) => delete.keys.contains(key),
        Op::Range(_) | Op::Txn(_) => false,
    })
}

/// Lists the operations that ran, in order, each with its result.
fn flatten<'t, 'r>(txn: &'t Txn, result: &'r mut TxnResult, steps: &mut Vec<(&'t Op, &'r mut OpResult)>) {
    let branch = if result.succeeded { &txn.then_ops } else { &txn.else_ops };
    for step in branch.iter().zip(&mut result.results) {
        match step {
            (Op::Txn(nested), OpResult::Txn(result)) => flatten(nested, result, steps),
            step => steps.push(step),
        }
    }
}
