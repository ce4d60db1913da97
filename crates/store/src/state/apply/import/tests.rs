use quorate_types::{Compare, CompareTarget, Operator, Txn};

use super::*;
use crate::state::{
    GENERATED_IDS, GENERATED_IDS_V1, GrantLease, Operation, StateMachine,
    testing::{self, get, run, through_snapshot, with_lease},
};

fn pair(create_revision: u64, mod_revision: u64, version: u64) -> KeyValue {
    KeyValue { key: "a".into(), value: "v".into(), create_revision, mod_revision, version, lease: 7 }
}

fn import(source_revision: Revision, pair: KeyValue) -> Import {
    Import { source_revision, pairs: vec![pair], deletions: Vec::new() }
}

#[test]
fn a_pair_keeps_its_revisions_through_compaction_and_snapshots_until_it_is_written() {
    let mut machine = with_lease(7);
    run(&mut machine, Operation::Import(import(50, pair(3, 20, 4))));
    run(&mut machine, Operation::Import(import(60, pair(3, 60, 5))));
    testing::compact(&mut machine, 50 + JUMP + 2);
    testing::finish(&machine.compactor());
    let mut machine = through_snapshot(&machine);
    assert_eq!(get(&machine, "a"), Some(pair(3, 60, 5)));

    let is_unchanged = Compare {
        keys: KeyRange::key("a"),
        operator: Operator::Equal,
        target: CompareTarget::ModRevision(60),
    };
    let outcome = run(&mut machine, Operation::Txn(Txn { compares: vec![is_unchanged], ..Txn::default() }));
    assert!(matches!(outcome, Outcome::Txn(result) if result.succeeded));
    testing::put(&mut machine, "a");
    let written = get(&machine, "a").unwrap();
    assert_eq!((written.create_revision, written.mod_revision, written.version), (3, 50 + JUMP + 3, 6));
}

#[test]
fn the_revision_jumps_whenever_the_source_could_reach_the_history() {
    let mut machine = with_lease(7);
    for (source, compacted) in [(50, 50 + JUMP), (51, 50 + JUMP), (49 + JUMP, 49 + 2 * JUMP)] {
        run(&mut machine, Operation::Import(import(source, pair(2, 2, 1))));
        assert_eq!(machine.reader().view().compact_revision, compacted);
    }
}

/// Grants a lease with a generated id, revokes it, and returns the id.
fn generate(machine: &mut StateMachine, generated_id_min: u64) -> u64 {
    let grant = GrantLease {
        lease: 0,
        ttl_ms: 9000,
        session: true,
        leases_max: 9,
        sessions_max: 9,
        generated_id_min,
    };
    let Outcome::Grant(granted) = run(machine, Operation::Grant(grant)) else { panic!("no grant") };
    run(machine, Operation::Revoke(granted.id));
    granted.id
}

#[test]
fn the_id_of_an_imported_lease_is_never_generated() {
    for ids in [GENERATED_IDS, GENERATED_IDS_V1] {
        let mut machine = with_lease(ids.end - 1);
        let mut used = BTreeSet::from([generate(&mut machine, ids.start)]);
        for imported in ids.start + 20..ids.start + 24 {
            testing::grant(&mut machine, imported);
            run(&mut machine, Operation::Revoke(imported));
            used.insert(imported);
        }
        let mut machine = through_snapshot(&machine);
        for _ in 0..20 {
            let id = generate(&mut machine, ids.start);
            assert!(ids.contains(&id) && used.insert(id), "{id:x} after {used:x?}");
        }
    }
}

#[test]
fn impossible_revisions_are_refused() {
    let limits = Limits::default();
    assert_eq!(import(9, pair(0, 0, 0)).validate(&limits), Ok(()), "an ordinary put");
    for wrong in [pair(0, 5, 1), pair(6, 5, 1), pair(5, 10, 1), pair(5, 5, 0), pair(5, 5, VERSION_MAX + 1)] {
        assert!(import(9, wrong.clone()).validate(&limits).is_err(), "{wrong:?}");
    }
    assert!(import(u64::MAX, pair(5, 5, 1)).validate(&limits).is_err());
    assert!(Import { deletions: vec!["a".into()], ..import(9, pair(5, 5, 1)) }.validate(&limits).is_err());
}
