//! What a plan reads must be what apply answers.

use proptest::prelude::*;
use quorate_types::{Compare, Delete, Op, Put, SortBy, Txn};

use super::*;
use crate::state::{
    EtcdPut, EtcdRange, Outcome, StateMachine,
    testing::{compact, finish, run, with_lease},
};

fn whole(machine: &StateMachine, results: Results, page_bytes: usize) -> TxnResult {
    let all = |listing: &Listing| {
        let (mut listing, mut pairs) = (listing.clone(), Vec::new());
        while listing.left() > 0 {
            pairs.extend(listing.next_page(&machine.reader(), page_bytes).unwrap());
        }
        pairs
    };
    let pairs: Vec<_> = results.listings().map(all).collect();
    results.with_pairs(pairs)
}

fn put(machine: &mut StateMachine, key: String, value: Vec<u8>) {
    run(machine, Operation::Put(Put { key: key.into(), value: value.into(), ..Put::default() }));
}

fn keys() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        "[a-f]".prop_map(KeyRange::key),
        ("[a-c]", "[c-g]").prop_map(|(start, end)| KeyRange::interval(start, Some(end.into())))
    ]
}

fn range() -> impl Strategy<Value = EtcdOp> {
    let sorts = [SortBy::Key, SortBy::Version, SortBy::CreateRevision, SortBy::ModRevision, SortBy::Value];
    let shape = (prop::sample::select(sorts.to_vec()), any::<[bool; 4]>(), prop::bool::weighted(0.1));
    (keys(), 0..4u64, 0..3u64, shape).prop_map(|(keys, limit, revision, (sort_by, flags, count_only))| {
        let [descending, keys_only, filters, sorts_page] = flags;
        let min_mod_revision = if filters { 5 } else { 0 };
        let sorts_page = sorts_page && limit > 0 && !filters && !descending && sort_by != SortBy::Key;
        let range = Range {
            limit,
            revision: revision * 3,
            sort_by,
            descending,
            keys_only,
            count_only,
            min_mod_revision,
            ..Range::new(keys)
        };
        EtcdOp::Range(EtcdRange { range, sorts_page })
    })
}

fn txn_of(op: impl Strategy<Value = EtcdOp> + 'static) -> impl Strategy<Value = EtcdTxn> {
    let txn = |op: BoxedStrategy<EtcdOp>| {
        let ops = prop::collection::vec(op, 0..5);
        let compares = prop::collection::vec("[a-f]".prop_map(Compare::exists), 0..2);
        (compares, ops.clone(), ops).prop_map(|(compares, then_ops, else_ops)| EtcdTxn {
            compares,
            then_ops,
            else_ops,
        })
    };
    let op = op.boxed();
    txn(prop_oneof![4 => op.clone(), 1 => txn(op).prop_map(EtcdOp::Txn)].boxed())
}

fn write() -> impl Strategy<Value = EtcdOp> {
    let put = ("[a-f]", any::<bool>()).prop_map(|(key, prev_kv)| {
        let put = Put { key: key.into(), value: "new".into(), lease: 0, prev_kv };
        EtcdOp::Put(EtcdPut { put, ..EtcdPut::default() })
    });
    prop_oneof![
        put,
        (keys(), any::<bool>()).prop_map(|(keys, prev_kv)| EtcdOp::Delete(Delete { keys, prev_kv })),
        range()
    ]
}

fn pairs() -> impl Strategy<Value = Vec<(String, String)>> {
    prop::collection::vec(("[a-f]", "[xy]{0,2}"), 6..12)
}

fn filled(pairs: Vec<(String, String)>) -> StateMachine {
    let mut machine = with_lease(7);
    pairs.into_iter().for_each(|(key, value)| put(&mut machine, key, value.into()));
    machine
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn a_transaction_that_only_reads_needs_no_log_entry(pairs in pairs(), txn in txn_of(range())) {
        let (mut machine, op) = (filled(pairs), Operation::EtcdTxn(txn));
        let state = machine.reader();
        let read = Plan::of(&op).unwrap().evaluate(&state, &state.view(), || false).unwrap();
        prop_assert_eq!(Outcome::Txn(whole(&machine, read, 1)), run(&mut machine, op));
    }

    #[test]
    fn the_answer_to_a_write_can_be_read_after_later_writes_and_a_compaction(pairs in pairs(), txn in txn_of(write())) {
        let (mut machine, op) = (filled(pairs), Operation::EtcdTxn(txn));
        let (plan, _hold) = (Plan::of(&op).unwrap(), machine.reader().hold_history());
        let answer = run(&mut machine, op).into_results().unwrap();
        let revision = machine.reader().view().revision;
        put(&mut machine, "c".into(), "later".into());
        compact(&mut machine, revision + 1);
        finish(&machine.compactor());
        let mut deferred = answer.clone();
        drop_pairs(&mut deferred);
        let read = plan.complete(&machine.reader(), deferred, revision, || false).unwrap();
        prop_assert_eq!(whole(&machine, read, 1), answer);
    }
}

/// Forty values of 1 MiB, which differ only in their last byte.
fn large_values() -> StateMachine {
    let mut machine = with_lease(7);
    for number in 0..40 {
        put(&mut machine, format!("{number:02}"), [vec![7; 1 << 20], vec![number * 3 % 40]].concat());
    }
    machine
}

#[test]
fn a_large_answer_is_deferred_and_only_native_ranges_are_cut() {
    let mut machine = large_values();
    let delete = Op::Delete(Delete { keys: KeyRange::all(), prev_kv: true });
    let op = Operation::Txn(Txn { then_ops: vec![Op::get(KeyRange::all()), delete], ..Txn::default() });
    let Outcome::Deferred(result) = run(&mut machine, op.clone()) else { panic!("not deferred") };
    let results = Plan::of(&op).unwrap().complete(&machine.reader(), result, 42, || false).unwrap();
    let results = whole(&machine, results, 1 << 20).results;
    let [OpResult::Range(range), OpResult::Delete(delete)] = &results[..] else { panic!("other results") };
    assert_eq!((range.kvs.len(), range.count, range.more), (2, 40, true));
    assert_eq!((delete.deleted, delete.prev_kvs.len()), (40, 40));
}

#[test]
fn values_that_are_too_large_to_compare_at_once_are_sorted() {
    let machine = large_values();
    let range = Range { sort_by: SortBy::Value, descending: true, ..Range::new(KeyRange::all()) };
    let op = Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Range(EtcdRange { range, sorts_page: false })));
    let state = machine.reader();
    let results = Plan::of(&op).unwrap().evaluate(&state, &state.view(), || false).unwrap();
    let Some(OpResult::Range(range)) = whole(&machine, results, 1 << 20).results.pop() else {
        panic!("no range")
    };
    assert!(range.kvs.iter().map(|kv| kv.value[1 << 20]).eq((0..40).rev()));
}
