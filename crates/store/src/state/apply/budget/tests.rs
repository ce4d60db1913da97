//! Tests the work limits: an expensive command is either refused without effect or executed in steps.

use std::sync::Arc;

use quorate_types::{
    Compare, CompareTarget, Delete, KeyRange, LeaseId, LogId, Op, Operator, Put, Range, Revision, Revoked,
    SessionSeq, SortBy, Txn,
};

use super::{Allowance, BYTES_COPIED_MAX, Budget};
use crate::{
    state::{
        Command, EtcdOp, EtcdPut, EtcdRange, EtcdTxn, Expire, ExpiredLease, GrantLease, Operation, Outcome,
        Rejection, Rules, StateMachine, testing,
    },
    storage::MemoryEngine,
};

// The limits of `Rules::V2`, which are small enough to reach.
const KEYS_VISITED_MAX: u64 = 100_000;
const KEYS_DELETED_MAX: u64 = 10_000;
const BYTES_READ_MAX: u64 = 8 << 20;

struct Store {
    machine: StateMachine,
    rules: Rules,
    index: u64,
}

impl Store {
    /// A store with the keys `k/000000` and up, attached to `lease` unless that is 0.
    fn with_keys(keys: u64, lease: LeaseId) -> Store {
        let machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("an empty engine opens");
        let mut store = Store { machine, rules: Rules::V2, index: 0 };
        if lease != 0 {
            store.apply([grant(lease)]);
        }
        store.apply((0..keys).map(|number| put(number, lease)));
        store
    }

    /// Applies operations in one batch. Returns the last outcome.
    fn apply(&mut self, ops: impl IntoIterator<Item = impl Into<Command>>) -> Outcome {
        let mut batch = self.machine.begin();
        batch.set_rules(self.rules);
        let mut last = Outcome::Marker;
        for op in ops {
            let at = LogId { term: 1, index: self.index };
            self.index += 1;
            last = batch.apply(at, &op.into()).expect("applied").outcome;
        }
        self.machine.commit(batch).expect("committed");
        last
    }

    /// Applies an operation. If it exceeds a work limit, checks that nothing changed and returns that limit.
    fn refused(&mut self, op: Operation) -> Option<u64> {
        let before = self.machine.reader().view().revision;
        let Outcome::Refused(Rejection::TooMuchWork { limit, actual, .. }) = self.apply([op]) else {
            return None;
        };
        assert!(actual > limit);
        assert_eq!(self.machine.reader().view().revision, before);
        Some(limit)
    }

    fn check_work(&self, op: &Operation) -> Result<(), Rejection> {
        self.machine.reader().estimate_cost(self.rules, op).refusal.map_or(Ok(()), Err)
    }

    fn keys(&self) -> u64 {
        self.machine.reader().view().keys
    }
}

fn put(number: u64, lease: LeaseId) -> Operation {
    Operation::Put(Put { key: key(number).into(), value: "v".into(), lease, prev_kv: false })
}

fn key(number: u64) -> String {
    format!("k/{number:06}")
}

fn grant(lease: LeaseId) -> Operation {
    Operation::Grant(GrantLease {
        lease,
        ttl_ms: 1000,
        session: false,
        leases_max: 9,
        sessions_max: 9,
        generated_id_min: 0,
    })
}

fn delete(keys: KeyRange) -> Operation {
    Operation::Delete(Delete { keys, prev_kv: false })
}

/// A transaction that first writes, and then repeats `op` the given number of times.
fn repeated(op: Op, times: usize) -> Operation {
    let mut then_ops = vec![Op::put("written", "")];
    then_ops.extend(std::iter::repeat_n(op, times));
    Operation::Txn(Txn { then_ops, ..Txn::default() })
}

/// An etcd transaction that counts all keys at a revision the given number of times.
fn etcd_counts(revision: Revision, times: usize) -> Operation {
    let range = Range { revision, count_only: true, ..Range::new(KeyRange::prefix("k/")) };
    etcd_repeated(EtcdOp::Range(EtcdRange { range, sorts_page: false }), times)
}

fn etcd_repeated(op: EtcdOp, times: usize) -> Operation {
    Operation::EtcdTxn(EtcdTxn { then_ops: vec![op; times], ..EtcdTxn::default() })
}

fn compares(target: CompareTarget, times: usize) -> Operation {
    let compare = Compare { keys: KeyRange::prefix("k/"), operator: Operator::NotEqual, target };
    Operation::Txn(Txn { compares: vec![compare; times], ..Txn::default() })
}

#[test]
fn a_transaction_that_repeatedly_scans_all_keys_is_refused() {
    let mut store = Store::with_keys(1000, 0);
    let all = KeyRange::prefix("k/");
    assert_eq!(store.refused(compares(CompareTarget::Version(0), 100)), None);
    assert_eq!(store.refused(compares(CompareTarget::Version(0), 101)), Some(KEYS_VISITED_MAX));
    assert_eq!(store.refused(compares(CompareTarget::Value("x".into()), 9)), Some(BYTES_READ_MAX));
    let count = Range { count_only: true, ..Range::new(all.clone()) };
    assert_eq!(store.refused(repeated(Op::Range(count.clone()), 100)), None);
    assert_eq!(store.refused(repeated(Op::Range(count), 101)), Some(KEYS_VISITED_MAX));
    let sorted = Range { sort_by: SortBy::Value, limit: 1, ..Range::new(all) };
    assert_eq!(store.refused(repeated(Op::Range(sorted), 9)), Some(BYTES_READ_MAX));
}

/// A filter that every key passes makes a range visit its keys instead of counting them.
#[test]
fn a_counted_range_has_the_outcome_of_one_that_visits_its_keys() {
    let outcome = |rules, times, min_mod_revision| {
        let mut store = Store::with_keys(1000, 0);
        store.rules = rules;

        let first = Range { limit: 2, min_mod_revision, ..Range::new(KeyRange::prefix("k/")) };
        let mut then_ops = vec![Op::Delete(Delete { keys: KeyRange::key(key(1)), prev_kv: false })];
        then_ops.extend(std::iter::repeat_n(Op::Range(first), times));

        // The same batch first deletes, overwrites and creates a key.
        let txn = Operation::Txn(Txn { then_ops, ..Txn::default() });
        store.apply([delete(KeyRange::key(key(0))), put(2, 0), put(1000, 0), txn])
    };

    // Each range is charged for 999 keys, and for the one that its transaction has deleted.
    for (rules, times) in [(Rules::V2, 100), (Rules::V2, 101), (Rules::V3, 101)] {
        let counted = outcome(rules, times, 0);
        assert_eq!(matches!(counted, Outcome::Txn(_)), times == 100);
        assert_eq!(counted, outcome(rules, times, 1));
    }
}

#[test]
fn the_newest_rules_serve_what_older_ones_refuse() {
    let mut store = Store::with_keys(KEYS_DELETED_MAX + 1, 0);
    store.rules = Rules::V3;
    for op in [compares(CompareTarget::Version(0), 11), compares(CompareTarget::Value("x".into()), 1)] {
        assert!(matches!(store.apply([op]), Outcome::Txn(result) if result.succeeded));
    }
    assert_eq!(store.check_work(&etcd_counts(0, 128)), Ok(()));
    assert!(matches!(store.apply([etcd_counts(0, 128)]), Outcome::Deferred(_)));
    let all = delete(KeyRange::prefix("k/"));
    let estimate = store.machine.reader().estimate_cost(Rules::V3, &all);
    assert_eq!((estimate.refusal, estimate.tombstone_bytes), (None, 16 * 10_001));
    store.apply([all]);
    assert_eq!(store.keys(), 0);
}

#[test]
fn a_write_can_delete_a_million_keys_of_512_bytes() {
    let (budget, key) = (Budget::new(Allowance::LONG), [0; 512]);
    assert!((0..1_000_000).all(|_| budget.delete(&key).is_ok()));
    assert!(matches!(budget.delete(&key), Err(Rejection::TooMuchWork { limit: 4_000_000, .. })));
}

#[test]
fn a_write_that_copies_too_much_is_refused() {
    let mut store = Store::with_keys(0, 0);
    store.rules = Rules::V3;
    let put = Put { key: "k".into(), ..Put::default() };
    store.apply([Operation::Put(Put { value: vec![7; 1 << 20].into(), ..put.clone() })]);
    let again = EtcdOp::Put(EtcdPut { put, keep_value: true, keep_lease: false });
    assert_eq!(store.refused(etcd_repeated(again, 65)), Some(BYTES_COPIED_MAX));
}

#[test]
fn deleted_keys_cost_nothing() {
    let mut store = Store::with_keys(2000, 0);
    store.apply([delete(KeyRange::interval(key(0), Some(key(1000).into())))]);
    assert_eq!(store.refused(compares(CompareTarget::Version(0), 100)), None);
}

#[test]
fn a_large_delete_is_refused_before_it_enters_the_log() {
    let mut store = Store::with_keys(KEYS_DELETED_MAX + 1, 0);
    let all = delete(KeyRange::prefix("k/"));
    let checked = store.check_work(&all);
    assert!(matches!(checked, Err(Rejection::TooMuchWork { limit: KEYS_DELETED_MAX, .. })), "{checked:?}");
    assert_eq!(store.refused(all.clone()), Some(KEYS_DELETED_MAX));
    store.apply([delete(KeyRange::key(key(0)))]);
    assert_eq!(store.check_work(&all), Ok(()));
    store.apply([all]);
    assert_eq!(store.keys(), 0);
}

/// No request can use the lease after the first step, on any member, even if the steps are proposed by
/// different leaders.
#[test]
fn a_large_lease_is_revoked_in_steps() {
    let mut store = Store::with_keys(2 * KEYS_DELETED_MAX + 1, 7);
    store.rules = Rules::V3;
    let expire = || {
        let leases = vec![ExpiredLease { lease: 7, granted_at: 0 }];
        Operation::Expire(Expire { leases, term: 1 })
    };
    assert_eq!(
        store.apply([Operation::Revoke(7)]),
        Outcome::Revoke(Revoked { deleted: 2 * KEYS_DELETED_MAX + 1 })
    );
    store.machine = StateMachine::open(store.machine.engine()).expect("the state reopens");
    for use_of_lease in [put(0, 7), Operation::Revoke(7)] {
        assert_eq!(store.apply([use_of_lease]), Outcome::Refused(Rejection::LeaseNotFound(7)));
    }
    assert_eq!(store.apply([grant(7)]), Outcome::Refused(Rejection::LeaseExists(7)));
    assert_eq!(store.machine.reader().lease(7), None);
    assert_eq!(store.keys(), KEYS_DELETED_MAX + 1);
    assert_eq!(store.apply([expire(), expire()]), Outcome::Expire { leases: 1, deleted: 1 });
    assert_eq!((store.keys(), store.machine.reader().leases(0, 9).0), (0, vec![]));
    assert!(matches!(store.apply([grant(7)]), Outcome::Grant(_)));
}

#[test]
fn a_range_at_an_old_revision_is_charged_for_newer_and_deleted_keys() {
    let mut store = Store::with_keys(1000, 0);
    assert_eq!(store.refused(etcd_counts(2, 100)), None);
    assert_eq!(store.refused(etcd_counts(2, 101)), Some(KEYS_VISITED_MAX));
    // The delete is revision 1002.
    let batched = store.apply([delete(KeyRange::prefix("k/")), put(0, 0), put(0, 0), etcd_counts(1003, 101)]);
    assert!(matches!(batched, Outcome::Refused(Rejection::TooMuchWork { .. })), "{batched:?}");
    assert_eq!(store.apply([etcd_counts(1003, 101)]), batched);
    assert_eq!(store.refused(etcd_counts(1004, 101)), None, "the newest revision skips deleted keys");
    let compacted = store.apply([Operation::Compact(1003), etcd_counts(1003, 101)]);
    assert!(matches!(compacted, Outcome::Txn(_)), "{compacted:?}");
    testing::finish(&store.machine.compactor());
    assert_eq!(store.apply([etcd_counts(1003, 101)]), compacted);
}

#[test]
fn a_transaction_is_charged_for_skipping_its_own_tombstones() {
    let mut store = Store::with_keys(1000, 0);
    let all = EtcdOp::Delete(Delete { keys: KeyRange::prefix("k/"), prev_kv: false });
    assert_eq!(store.refused(etcd_repeated(all.clone(), 102)), Some(KEYS_VISITED_MAX));
    assert_eq!(store.refused(etcd_repeated(all, 101)), None);
}

#[test]
fn a_large_etcd_transaction_is_refused_before_it_enters_the_log() {
    let mut store = Store::with_keys(KEYS_DELETED_MAX + 1, 0);
    assert_eq!(store.check_work(&etcd_counts(0, 9)), Ok(()));
    let all = EtcdOp::Delete(Delete { keys: KeyRange::prefix("k/"), prev_kv: false });
    for op in [etcd_counts(0, 10), etcd_repeated(all, 1)] {
        let refusal = store.check_work(&op).expect_err("too much work");
        assert_eq!(store.apply([op]), Outcome::Refused(refusal));
    }
}

#[test]
fn a_long_key_counts_as_several_deletes() {
    let long = |number: u64| {
        let key = key(number).repeat(1024).into();
        Operation::Put(Put { key, lease: 7, ..Put::default() })
    };
    let fit = KEYS_DELETED_MAX / 8;
    let mut store = Store::with_keys(0, 7);
    store.apply((1..=fit + 1).map(long));
    let all = delete(KeyRange::prefix("k/"));
    let refusal = store.check_work(&all).expect_err("too much work");
    assert_eq!(store.apply([all]), Outcome::Refused(refusal));
    store.rules = Rules::V3;
    assert_eq!(store.apply([long(0), Operation::Revoke(7)]), Outcome::Revoke(Revoked { deleted: fit + 2 }));
    let expire = Expire { leases: vec![ExpiredLease { lease: 7, granted_at: 0 }], term: 1 };
    assert_eq!(store.apply([Operation::Expire(expire)]), Outcome::Expire { leases: 1, deleted: 2 });
}

#[test]
fn a_write_whose_response_cannot_be_stored_is_rolled_back_and_can_be_retried() {
    let large = Put { key: "k".into(), value: vec![7; 2 << 20].into(), lease: 0, prev_kv: false };
    let then_ops = vec![Op::put("written", ""), Op::Range(Range::new(KeyRange::key("k")))];
    let txn = Operation::Txn(Txn { then_ops, ..Txn::default() });
    let request =
        |id| Command { session: Some(SessionSeq { id, seq: 1, ack_below: 1 }), ..Command::from(txn.clone()) };
    let open = GrantLease {
        lease: 0,
        ttl_ms: 1000,
        session: true,
        leases_max: 99,
        sessions_max: 99,
        generated_id_min: 0,
    };
    let mut store = Store::with_keys(0, 0);
    store.apply([Operation::Put(large)]);
    store.apply((1..=24).map(|lease| Operation::Grant(GrantLease { lease, ..open })));
    let before = store.machine.reader().view().revision;
    assert!(matches!(store.apply((1..=24).map(request)), Outcome::Refused(Rejection::TooMany { .. })));
    assert_eq!(store.machine.reader().view().revision, before + 23);
    store.apply([Operation::Revoke(1)]);
    assert!(matches!(store.apply([request(24), request(24)]), Outcome::Txn(_)));
    assert_eq!(store.machine.reader().view().revision, before + 24);
}

/// Regression: ranges visited compacted tombstones that were not yet removed, without being charged.
#[test_tag::tag(slow)]
#[test]
fn compacted_tombstones_do_not_slow_down_a_transaction() {
    let mut store = Store::with_keys(KEYS_VISITED_MAX, 0);
    let fastest = |store: &mut Store, op: Operation| {
        let timed = |_| {
            let started = testing::cpu_time();
            assert!(matches!(store.apply([op.clone()]), Outcome::Txn(_)));
            testing::cpu_time() - started
        };
        (0..5).map(timed).min()
    };
    let full_budget = fastest(&mut store, compares(CompareTarget::Version(0), 1));
    for step in 1..=KEYS_VISITED_MAX / KEYS_DELETED_MAX {
        store.apply([delete(KeyRange::interval(key(0), Some(key(step * KEYS_DELETED_MAX).into())))]);
    }
    store.apply([put(0, 0)]);
    let revision = store.machine.reader().view().revision;
    store.apply([Operation::Compact(revision), put(0, 0)]);
    let skipping = fastest(&mut store, etcd_counts(revision, 16));
    assert!(skipping < full_budget, "took {skipping:?}, but the full budget takes {full_budget:?}");
}
