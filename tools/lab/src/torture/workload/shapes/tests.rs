//! Each test has a right answer and the nearest wrong one.

use quorate_types::{Compare, DeleteResult, KeyValue, Range, RangeResult, Txn, TxnResult};

use super::*;

fn answered(revision: Revision, op: Op, result: OpResult) -> Answered {
    Answered { revision, floor: 0, exchange: Exchange::Op(op, result) }
}

fn put(revision: Revision, key: &'static str, lease: LeaseId) -> Answered {
    answered(revision, Op::Put(Put { key: key.into(), lease, ..Put::default() }), OpResult::Put(None))
}

fn count(revision: Revision, count: u64) -> Answered {
    let range = Range { count_only: true, ..Range::new(KeyRange::all()) };
    answered(revision, Op::Range(range), OpResult::Range(RangeResult { count, ..RangeResult::default() }))
}

fn revoke(revision: Revision, lease: LeaseId) -> Answered {
    Answered { revision, floor: 0, exchange: Exchange::Revoke(lease) }
}

fn verdict<const N: usize>(answers: [Answered; N]) -> &'static str {
    let mut log = Log::default();
    log.answers.extend(answers);
    log.replay().map_or_else(|mismatch| mismatch.anomaly, |_| "ok")
}

#[test]
fn revisions_order_the_answers_and_must_respect_real_time() {
    assert_eq!(verdict([count(5, 1), put(5, "a", 0), count(4, 0)]), "ok");
    assert_eq!(verdict([put(5, "a", 0), Answered { floor: 5, ..count(4, 0) }]), "stale-read");
    assert_eq!(verdict([put(5, "a", 0), Answered { floor: 5, ..put(4, "b", 0) }]), "write-order");
    assert_eq!(verdict([put(5, "a", 0), put(5, "b", 0)]), "duplicate-revision");
}

#[test]
fn an_old_revision_does_not_change() {
    let read_first = |version| {
        let pair = KeyValue {
            key: "a".into(),
            value: "".into(),
            create_revision: 1,
            mod_revision: version,
            version,
            lease: 0,
        };
        let range = Range { revision: 1, ..Range::new("a".into()) };
        answered(1, Op::Range(range), OpResult::Range(RangeResult { kvs: vec![pair], count: 1, more: false }))
    };
    assert_eq!(verdict([put(1, "a", 0), put(2, "a", 0), read_first(1)]), "ok");
    assert_eq!(verdict([put(1, "a", 0), put(2, "a", 0), read_first(2)]), "changed-past");
}

#[test]
fn a_failed_comparison_runs_the_whole_other_branch() {
    let txn = |deleted| {
        let txn = Txn {
            compares: vec![Compare::missing("a")],
            then_ops: vec![],
            else_ops: vec![Op::delete(KeyRange::all())],
        };
        let results = vec![OpResult::Delete(DeleteResult { deleted, prev_kvs: vec![] })];
        answered(3, Op::Txn(txn), OpResult::Txn(TxnResult { succeeded: false, results }))
    };
    assert_eq!(verdict([put(1, "a", 0), put(2, "b", 0), txn(2)]), "ok");
    assert_eq!(verdict([put(1, "a", 0), put(2, "b", 0), txn(1)]), "wrong-answer");
    assert_eq!(verdict([put(2, "b", 0), txn(1)]), "wrong-answer");
}

#[test]
fn a_revocation_deletes_only_the_keys_that_still_have_its_lease() {
    assert_eq!(verdict([put(1, "a", 7), count(2, 0), revoke(2, 8), revoke(2, 7)]), "ok");
    assert_eq!(verdict([put(1, "a", 7), put(2, "a", 0), revoke(2, 7), count(2, 1)]), "ok");
    assert_eq!(verdict([put(1, "a", 7), put(2, "a", 0), revoke(3, 7), count(3, 0)]), "wrong-answer");
    assert_eq!(verdict([revoke(1, 7), put(2, "a", 7)]), "wrong-answer");
}

#[test]
fn nothing_is_judged_that_an_unknown_write_could_explain() {
    let mut log = Log::default();
    log.answers.extend([put(1, "a", 0), count(1, 1), count(2, 2)]);
    log.doubt(1);
    log.doubt(2);
    assert_eq!(log.replay().unwrap().answers, 2);
}
