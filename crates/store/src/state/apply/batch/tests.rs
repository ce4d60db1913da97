//! Leases and their keys in a batch: the result does not depend on how the log is divided into batches, and
//! the cost of expiring a lease depends only on its own keys.

use std::{sync::Arc, time::Duration};

use proptest::prelude::*;
use quorate_types::{
    Alarm, Delete, Guard, KeyRange, LeaseId, LockKey, LockMode, LogId, Op, Put, Revision, Txn,
};

use crate::{
    state::{
        Applied, Command, Expire, ExpiredLease, GrantLease, Operation, Outcome, Rejection, SetAlarm,
        StateMachine, Step, testing,
    },
    storage::MemoryEngine,
};

fn grant(lease: LeaseId) -> Operation {
    let (leases_max, sessions_max) = (u64::MAX, u64::MAX);
    let generated_id_min = 0;
    Operation::Grant(GrantLease {
        lease,
        ttl_ms: 1000,
        session: false,
        leases_max,
        sessions_max,
        generated_id_min,
    })
}

fn put(key: impl Into<String>, lease: LeaseId) -> Put {
    Put { key: key.into().into(), value: "v".into(), lease, prev_kv: false }
}

fn expire(leases: impl Iterator<Item = LeaseId>) -> Operation {
    let leases = leases.map(|lease| ExpiredLease { lease, granted_at: 0 }).collect();
    Operation::Expire(Expire { leases, term: 1 })
}

/// A state machine and its next log index.
struct Store {
    machine: StateMachine,
    index: u64,
}

impl Store {
    fn new() -> Store {
        Store {
            machine: StateMachine::open(Arc::new(MemoryEngine::default())).expect("an empty engine opens"),
            index: 0,
        }
    }

    /// Applies operations in batches of `batch_size`.
    fn apply(&mut self, ops: &[Operation], batch_size: usize) -> Vec<Applied> {
        let mut answers = Vec::new();
        for ops in ops.chunks(batch_size) {
            let mut batch = self.machine.begin();
            for op in ops {
                let at = LogId { term: 1, index: self.index };
                self.index += 1;
                let applied = batch.apply(at, &Command::from(op.clone()));
                answers.push(applied.expect("applied"));
            }
            self.machine.commit(batch).expect("committed");
        }
        answers
    }

    /// Returns the hashes of keys and leases, and the number of keys of each lease.
    fn contents(&self) -> (u128, u128, Vec<(LeaseId, usize)>) {
        let reader = self.machine.reader();
        let leases = reader.leases(0, usize::MAX).0;
        let keys = |lease| {
            let (keys, count) = (reader.keys_of_lease(lease, b"").keys, reader.lease_key_count(lease));
            assert_eq!(keys.len(), count, "the count matches the keys");
            if let [first, others @ ..] = &keys[..] {
                assert_eq!(reader.keys_of_lease(lease, first).keys, others);
            }
            (lease, count)
        };
        let leases = leases.iter().map(|lease| keys(lease.lease)).collect();
        (reader.hash(0).expect("readable").hash, reader.leases_hash().0, leases)
    }
}

/// Completes compaction and reopens the state. Neither may affect any answer.
fn compact_and_reopen(mut store: Store) -> Store {
    while store.machine.compactor().step(1 << 20).expect("a step") == Step::More {}
    store.machine = StateMachine::open(store.machine.engine()).expect("the state reopens");
    store
}

/// Sends a stale guard for the lock `l`, and returns the current token reported in the refusal.
fn refused_with_token(store: &mut Store) -> Option<Revision> {
    let owner_key = LockKey { name: "l".into(), session: 7, mode: LockMode::Exclusive }.encode();
    let guards = vec![Guard { owner_key, fencing_token: 2 }];
    let command = Command { guards, ..Operation::Marker.into() };
    let at = LogId { term: 1, index: store.index };
    store.index += 1;
    let mut batch = store.machine.begin();
    let applied = batch.apply(at, &command).expect("applied");
    store.machine.commit(batch).expect("committed");
    match applied.outcome {
        Outcome::Refused(Rejection::LockLost { current_token, .. }) => Some(current_token),
        _ => None,
    }
}

#[test]
fn a_refusal_names_the_holder_unless_the_queue_range_has_too_many_keys() {
    let holder = LockKey { name: "l".into(), session: 8, mode: LockMode::Exclusive }.encode();
    let data = |number: u64| Operation::Put(put(format!("l/0data/{number:04}"), 0));
    let mut ops = vec![Operation::Put(Put { key: holder, value: "".into(), lease: 0, prev_kv: false })];
    ops.extend((1..1024).map(data));
    let more = [Operation::Delete(delete("l/0data/0001".to_owned())), data(1024)];
    for batch_size in [1, 2000] {
        let mut store = Store::new();
        store.apply(&ops, batch_size);
        assert_eq!(refused_with_token(&mut store), Some(2), "1024 keys are scanned");
        store.apply(&more, batch_size);
        assert_eq!(refused_with_token(&mut store), Some(0), "a deleted key counts until it is compacted");
        let mut store = compact_and_reopen(store);
        assert_eq!(refused_with_token(&mut store), Some(0), "physical compaction does not change the answer");
        store.apply(&[Operation::Compact(1026), Operation::Compact(1027)], batch_size);
        assert_eq!(
            refused_with_token(&mut store),
            Some(2),
            "a compacted key does not count, even if it is not removed yet"
        );
        let mut store = compact_and_reopen(store);
        assert_eq!(refused_with_token(&mut store), Some(2));
        store.apply(&[data(1025)], batch_size);
        assert_eq!(refused_with_token(&mut store), Some(0));
    }
}

#[test]
fn the_time_is_recorded_while_the_corrupt_alarm_is_raised() {
    let raise = Operation::SetAlarm(SetAlarm { member: 1, alarm: Alarm::Corrupt, raised: true });
    let answers =
        Store::new().apply(&[Operation::Put(put("a", 0)), raise, Operation::Time { unix_ms: 9000 }], 1);
    assert_eq!(answers[2].outcome, Outcome::Marker);
}

/// A follower that is catching up can apply all these expiries in one batch.
#[test_tag::tag(long)]
#[test]
fn expiring_many_leases_in_one_batch_is_not_much_slower_than_one_by_one() {
    const ENDS: u64 = 400;
    const LEASES: u64 = 256;
    let all = 1..=ENDS * LEASES;
    let grants: Vec<_> = all.clone().map(grant).collect();
    let puts: Vec<_> =
        all.map(|lease| Operation::Put(put(format!("{lease:06}"), lease % (ENDS * LEASES) + 1))).collect();
    let ends: Vec<_> = (0..ENDS).map(|end| expire(end * LEASES + 1..=(end + 1) * LEASES)).collect();
    let run = |batch_size: usize| {
        let mut store = Store::new();
        store.apply(&grants, 10_000);
        store.apply(&puts, 10_000);
        let began = testing::cpu_time();
        let answers = store.apply(&ends, batch_size);
        (answers, store.contents(), testing::cpu_time() - began)
    };
    let (expected_answers, expected, one_by_one) = run(1);
    let (answers, contents, at_once) = run(ends.len());
    assert_eq!(answers, expected_answers);
    assert_eq!(contents, expected);
    assert_eq!(contents.2, []);
    assert!(
        at_once < one_by_one * 5 + Duration::from_secs(1),
        "in one batch: {at_once:?}, one by one: {one_by_one:?}"
    );
}

fn lease() -> impl Strategy<Value = LeaseId> {
    1..4_u64
}

fn key() -> impl Strategy<Value = String> {
    "[a-d]"
}

fn delete(key: String) -> Delete {
    Delete { keys: KeyRange::key(key), prev_kv: false }
}

/// Generates a transaction of writes. Some are refused because lease 99 does not exist.
fn txn() -> impl Strategy<Value = Operation> {
    let op = prop_oneof![
        4 => (key(), 0..4_u64).prop_map(|(key, lease)| Op::Put(put(key, lease))),
        1 => key().prop_map(|key| Op::Delete(delete(key))),
        1 => key().prop_map(|key| Op::Put(put(key, 99))),
    ];
    proptest::collection::vec(op, 1..4)
        .prop_map(|then_ops| Operation::Txn(Txn { then_ops, ..Txn::default() }))
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        3 => lease().prop_map(grant),
        4 => (key(), 0..4_u64).prop_map(|(key, lease)| Operation::Put(put(key, lease))),
        1 => key().prop_map(|key| Operation::Delete(delete(key))),
        3 => txn(),
        1 => lease().prop_map(Operation::Revoke),
        1 => lease().prop_map(|lease| expire(lease..lease + 2)),
    ]
}

proptest! {
    #[test]
    fn batch_boundaries_do_not_affect_leases(
        ops in proptest::collection::vec(operation(), 1..40),
        batch_size in 2..40_usize,
    ) {
        let (mut single, mut batched) = (Store::new(), Store::new());
        prop_assert_eq!(single.apply(&ops, 1), batched.apply(&ops, batch_size));
        prop_assert_eq!(single.contents(), batched.contents());
    }
}
