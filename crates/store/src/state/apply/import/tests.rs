use quorate_types::{Compare, CompareTarget, Operator, Txn};

use super::*;
use crate::state::{
    Operation,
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
