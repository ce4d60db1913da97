//! State machine properties that must hold for any log, regardless of batching and concurrent activity.

mod concurrency;
mod damage;
mod model;

use std::sync::Arc;

use proptest::prelude::*;
use quorate_store::{
    state::{
        Applied, Command, Operation, Outcome, ReadError, RevisionHash, Rules, StateMachine, StateReader,
    },
    storage::{Engine, MemoryEngine},
};
use quorate_types::{KeyRange, KeyValue, Limits, LogId, Range, Revision};

use self::model::{Model, operation, range};

fn memory() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::default())
}

fn machine() -> StateMachine {
    StateMachine::open(memory()).expect("an empty store")
}

fn command(op: Operation) -> Command {
    op.into()
}

/// The position of the next log entry.
fn next(machine: &StateMachine) -> LogId {
    LogId { term: 1, index: machine.applied().map_or(0, |at| at.index + 1) }
}

/// Applies one command in its own batch.
fn apply(machine: &mut StateMachine, op: &Operation) -> Applied {
    apply_by(Rules::default(), machine, op)
}

fn apply_by(rules: Rules, machine: &mut StateMachine, op: &Operation) -> Applied {
    let mut batch = machine.begin();
    batch.set_rules(rules);
    let at = next(machine);
    let applied = batch.apply(at, &command(op.clone())).expect("applied");
    machine.commit(batch).expect("committed");
    applied
}

fn get_all(reader: &StateReader, revision: Revision) -> Vec<KeyValue> {
    let range = Range { revision, ..Range::new(KeyRange::all()) };
    reader.range(&range, &Limits::default()).expect("readable").0.kvs
}

/// The pairs and the hash at every readable revision.
fn everything(machine: &StateMachine) -> Vec<(Vec<KeyValue>, RevisionHash)> {
    let reader = machine.reader();
    let view = reader.view();
    let at = |revision| (get_all(&reader, revision), reader.hash(revision).expect("readable"));
    (view.compact_revision..=view.revision).map(at).collect()
}

/// An action that the test performs between applying two log entries.
#[derive(Clone, Debug)]
enum Between {
    Nothing,
    Commit,
    Step(usize),
    Reopen,
    Snapshot,
}

fn between() -> impl Strategy<Value = Between> {
    prop_oneof![
        4 => Just(Between::Nothing),
        4 => Just(Between::Commit),
        4 => (1usize..300).prop_map(Between::Step),
        1 => Just(Between::Reopen),
        1 => Just(Between::Snapshot),
    ]
}

/// Applies a log, with an action after each entry. The actions repeat if there are fewer of them
/// than entries.
fn run_with(log: &[Operation], between: &[Between]) -> (StateMachine, Vec<Applied>) {
    let mut machine = machine();
    let mut batch = machine.begin();
    let mut answers = Vec::new();
    for (index, (op, between)) in log.iter().zip(between.iter().cycle()).enumerate() {
        let at = LogId { term: 1, index: index as u64 };
        answers.push(batch.apply(at, &command(op.clone())).expect("applied"));
        match between {
            Between::Nothing => continue,
            Between::Step(bytes) => {
                machine.compactor().step(*bytes).expect("a step");
                continue;
            }
            Between::Commit => drop(machine.commit(batch).expect("committed")),
            Between::Reopen => {
                machine.commit(batch).expect("committed");
                machine = StateMachine::open(machine.engine()).expect("the state opens");
            }
            Between::Snapshot => {
                machine.commit(batch).expect("committed");
                machine = reloaded(&machine);
            }
        }
        batch = machine.begin();
    }
    machine.commit(batch).expect("committed");
    (machine, answers)
}

fn snapshot_of(machine: &StateMachine) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = machine.pin().write(&mut bytes).expect("written");
    assert_eq!(written, bytes.len() as u64);
    bytes
}

fn reloaded(machine: &StateMachine) -> StateMachine {
    StateMachine::load(memory(), &snapshot_of(machine)[..]).expect("the snapshot loads")
}

fn compact_fully(machine: &StateMachine) {
    let compactor = machine.compactor();
    while compactor.step(500).expect("a step") != quorate_store::state::Step::Idle {}
}

fn log() -> impl Strategy<Value = Vec<Operation>> {
    prop::collection::vec(operation(), 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test_tag::tag(slow)]
    #[test]
    fn answers_and_history_agree_with_the_model(
        log in log(),
        queries in prop::collection::vec(range(), 8),
    ) {
        let (mut machine, mut model) = (machine(), Model::new());
        for op in &log {
            let (expected, applied) = (model.apply(op), apply(&mut machine, op));
            prop_assert_eq!(applied.outcome, expected, "{:?}", op);
            prop_assert_eq!(applied.revision, model.revision());
        }
        compact_fully(&machine);
        let reader = machine.reader();
        for revision in model.readable() {
            for query in &queries {
                let query = Range { revision, ..query.clone() };
                let (result, view) = reader.range(&query, &Limits::default()).expect("readable");
                prop_assert_eq!(result, model.range(&query), "{:?}", query);
                prop_assert_eq!(view.revision, model.revision());
            }
        }
        prop_assert_eq!(reader.view().keys, get_all(&reader, 0).len() as u64);
        if model.compact_revision > 1 {
            let below = Range { revision: model.compact_revision - 1, ..queries[0].clone() };
            let refused = reader.range(&below, &Limits::default());
            let compacted = matches!(refused, Err(ReadError::Compacted { .. }));
            prop_assert!(compacted);
        }
    }

    #[test_tag::tag(slow)]
    #[test]
    fn batches_and_interruptions_do_not_change_the_state(log in log(), actions in prop::collection::vec(between(), 1..12)) {
        let (one_by_one, expected) = run_with(&log, &[Between::Commit]);
        let (machine, answers) = run_with(&log, &actions);
        prop_assert_eq!(answers, expected);
        prop_assert_eq!(machine.reader().view(), one_by_one.reader().view());
        prop_assert_eq!(everything(&machine), everything(&one_by_one));
        compact_fully(&machine);
        prop_assert_eq!(everything(&machine), everything(&one_by_one));
    }

    #[test_tag::tag(slow)]
    #[test]
    fn a_loaded_snapshot_behaves_like_the_original_state(log in log(), later in log()) {
        let (mut original, _) = run_with(&log, &[Between::Commit, Between::Step(100)]);
        let mut loaded = reloaded(&original);
        prop_assert_eq!(loaded.applied(), original.applied());
        prop_assert_eq!(everything(&loaded), everything(&original));
        for op in &later {
            prop_assert_eq!(apply(&mut loaded, op), apply(&mut original, op));
        }
        compact_fully(&loaded);
        prop_assert_eq!(everything(&loaded), everything(&original));
    }

    #[test_tag::tag(slow)]
    #[test]
    fn compaction_keeps_only_visible_versions(log in log()) {
        let (mut machine, _) = run_with(&log, &[Between::Commit, Between::Step(100)]);
        // Compaction keeps changes at the compact revision itself, even deletions. This put makes
        // sure that the last change is not a deletion.
        let last = quorate_types::Put { key: "last".into(), ..Default::default() };
        apply(&mut machine, &Operation::Put(last));
        let revision = machine.reader().view().revision;
        apply(&mut machine, &Operation::Compact(revision));
        compact_fully(&machine);
        let summary = quorate_store::state::snapshot::verify(&snapshot_of(&machine)[..]).expect("intact");
        prop_assert_eq!(summary.records, machine.reader().view().keys);
    }
}

#[test_tag::tag(slow)]
#[test]
fn a_gap_in_the_log_is_refused() {
    let mut machine = machine();
    apply(&mut machine, &Operation::Marker);
    for (term, index) in [(1, 0), (1, 2), (0, 1)] {
        let mut batch = machine.begin();
        let error = batch.apply_blank(LogId { term, index }).unwrap_err();
        assert!(error.to_string().starts_with("log gap"), "{error}");
    }
    let first = StateMachine::open(memory()).expect("the state opens");
    let mut batch = first.begin();
    assert!(batch.apply_blank(LogId { term: 1, index: 5 }).is_err(), "the log must begin at index 0");
}

#[test_tag::tag(slow)]
#[test]
fn a_stale_batch_is_refused() {
    let mut machine = machine();
    let mut stale = machine.begin();
    let at = next(&machine);
    stale.apply_blank(at).expect("applied");
    apply(&mut machine, &Operation::Marker);
    let error = machine.commit(stale).unwrap_err();
    assert!(error.to_string().contains("a batch that began at None"), "{error}");
}

#[test_tag::tag(slow)]
#[test]
fn in_format_2_a_delete_whose_answer_would_be_too_large_is_refused_and_changes_nothing() {
    let apply = |machine: &mut StateMachine, op: &Operation| apply_by(Rules::V2, machine, op);
    let mut machine = machine();
    let value = vec![7; 1 << 20];
    for key in ["a", "b", "c", "d"] {
        let put = quorate_types::Put { key: key.into(), value: value.clone().into(), ..Default::default() };
        apply(&mut machine, &Operation::Put(put));
    }
    let delete = |prev_kv| Operation::Delete(quorate_types::Delete { keys: KeyRange::all(), prev_kv });
    let refused = apply(&mut machine, &delete(true));
    assert!(matches!(refused.outcome, Outcome::Refused(_)), "{:?}", refused.outcome);
    assert_eq!((refused.revision, machine.reader().view().keys), (5, 4));
    let read = quorate_types::Op::Range(Range::new(KeyRange::all()));
    let read = quorate_types::Txn { then_ops: vec![read.clone(), read], ..Default::default() };
    let Outcome::Txn(answer) = apply(&mut machine, &Operation::Txn(read)).outcome else { panic!() };
    let shapes: Vec<_> = answer.results.iter().map(shape).collect();
    assert_eq!(
        shapes,
        [(2, 4, true), (0, 4, true)],
        "all reads in a transaction must share one limit, and truncated ones must be marked"
    );
    assert_eq!(apply(&mut machine, &delete(false)).revision, 6);
}

fn shape(result: &quorate_types::OpResult) -> (usize, u64, bool) {
    match result {
        quorate_types::OpResult::Range(range) => (range.kvs.len(), range.count, range.more),
        _ => panic!("not a range"),
    }
}
