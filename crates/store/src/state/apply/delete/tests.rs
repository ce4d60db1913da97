//! A sweep must have the same effect as removing each key, which is what [`Rules::V1`] does.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_types::{Compare, Delete, KeyRange, Limits, LogId, Op, Put, Range, Txn};

use crate::{
    state::{
        Corruption, EtcdOp, EtcdRange, EtcdTxn, Event, EventFilter, HistoryBounds, HistoryQuery, Operation,
        Outcome, Rules, StateMachine,
        testing::{self, compact, finish, through_snapshot, with_lease},
    },
    storage::{Batch, Engine, EngineError, Key, MemoryEngine, Pair, Pairs},
};

/// With keys of 1 KiB, this many are deleted by a sweep.
const KEYS: u64 = 1300;

fn key(number: u64) -> String {
    format!("d/{number:04}/{}", "x".repeat(1017))
}

fn put(key: impl Into<String>, lease: u64) -> Put {
    Put { key: key.into().into(), value: "v".into(), lease, prev_kv: false }
}

fn directory() -> KeyRange {
    KeyRange::prefix("d/")
}

fn txn(then_ops: Vec<Op>) -> Operation {
    Operation::Txn(Txn { then_ops, ..Txn::default() })
}

/// Fills the directory, and applies `ops` in batches of this length. The last key is put in the first batch.
fn run(rules: Rules, batch_len: usize, ops: &[Operation]) -> (StateMachine, Vec<Outcome>) {
    let mut machine = with_lease(7);
    let fill: Vec<_> = (0..KEYS).map(|number| Operation::Put(put(key(number), number % 2 * 7))).collect();
    let (fill, last) = fill.split_at(fill.len() - 1);
    let (ops, mut outcomes) = ([last, ops].concat(), Vec::new());
    for ops in [fill].into_iter().chain(ops.chunks(batch_len)) {
        let mut batch = machine.begin();
        batch.set_rules(rules);
        for op in ops {
            let at = LogId { term: 1, index: batch.applied().unwrap().index + 1 };
            outcomes.push(batch.apply(at, &op.clone().into()).unwrap().outcome);
        }
        machine.commit(batch).unwrap();
    }
    (machine, outcomes.split_off(KEYS as usize))
}

fn events(machine: &StateMachine) -> Vec<Event> {
    let bounds = HistoryBounds { scan_bytes_max: usize::MAX, event_bytes_max: usize::MAX };
    machine.reader().history(&KeyRange::all(), 2, bounds).unwrap().events
}

#[test]
fn the_commands_around_a_sweep_see_its_effect_however_they_are_batched() {
    let count = |revision| {
        let range = Range { revision, count_only: true, ..Range::new(directory()) };
        Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Range(EtcdRange { range, sorts_page: false })))
    };
    let ops = [
        Operation::Put(put("kept", 7)),
        // The missing lease rolls the sweep back.
        txn(vec![Op::delete(directory()), Op::Put(put("z", 99))]),
        count(0),
        txn(vec![Op::put("a", ""), Op::delete(directory()), Op::get(directory()), Op::put("z", "")]),
        count(KEYS),
        Operation::Txn(Txn { compares: vec![Compare::missing(key(1))], ..Txn::default() }),
        Operation::Put(Put { prev_kv: true, ..put(key(3), 7) }),
        count(0),
        Operation::Revoke(7),
        Operation::Delete(Delete { keys: directory(), prev_kv: false }),
    ];
    let (expected, outcomes) = run(Rules::V1, 1, &ops);
    for batch_len in [1, 4, 99] {
        let (machine, swept) = run(Rules::V3, batch_len, &ops);
        assert_eq!(swept, outcomes, "batches of {batch_len}");
        assert!(events(&machine) == events(&expected), "batches of {batch_len}");
        assert_eq!(machine.reader().view(), expected.reader().view());
    }
}

#[test]
fn a_sweep_survives_a_restart_and_a_snapshot_and_is_compacted() {
    let (mut machine, _) =
        run(Rules::V3, 1, &[txn(vec![Op::delete(directory())]), txn(vec![Op::put("a", "")])]);
    let before = Range { revision: KEYS + 1, count_only: true, ..Range::new(directory()) };
    for copy in [StateMachine::open(machine.engine()).unwrap(), through_snapshot(&machine)] {
        assert!(events(&copy) == events(&machine));
        assert_eq!(copy.reader().range(&before, &Limits::default()).unwrap().0.count, KEYS);
        assert_eq!((copy.reader().view().keys, copy.reader().lease_key_count(7)), (1, 0));
    }
    compact(&mut machine, KEYS + 3);
    finish(&machine.compactor());
    assert!(machine.reader().index_bytes() < 100);
    assert_eq!(StateMachine::open(machine.engine()).unwrap().reader().view().keys, 1);
}

#[test]
fn the_events_of_a_sweep_can_be_read_in_parts() {
    let (machine, _) = run(Rules::V3, 1, &[txn(vec![Op::delete(directory())])]);
    let bounds = HistoryBounds { scan_bytes_max: 1, event_bytes_max: 1 };
    let filter = &EventFilter::new(KeyRange::interval("", Some("d/0250".into())));
    let mut query =
        HistoryQuery { from: KEYS + 2, from_sub: 0, bounds, revision_bytes_max: 100 * (64 + 1024), filter };
    for (events, next, next_sub) in [(100, KEYS + 2, 100), (100, KEYS + 2, 200), (50, KEYS + 3, 0)] {
        let part = machine.reader().history_part(&query).unwrap();
        assert_eq!((part.page.events.len(), part.page.next, part.next_sub), (events, next, next_sub));
        assert_eq!(part.page.events[0].kv.key, key(query.from_sub.into()));
        query.from_sub = next_sub;
    }
}

/// An engine that remembers its writes.
#[derive(Default)]
struct Recorder {
    engine: MemoryEngine,
    writes: Mutex<Vec<Batch>>,
}

impl Engine for Recorder {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        self.engine.floor(key)
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Pairs<'_> {
        self.engine.scan(from, to)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        self.writes.lock().push(batch.clone());
        self.engine.write(batch)
    }

    fn flush(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn size(&self) -> u64 {
        self.engine.size()
    }
}

fn large_txn() -> Operation {
    txn(vec![Op::put("a", ""), Op::delete(directory()), Op::put("z", "")])
}

/// Fills the directory with one write, and applies [`large_txn`]. Returns the state, and all writes to its engine.
fn recorded_sweep() -> (StateMachine, Vec<Batch>) {
    let recorder = Arc::new(Recorder::default());
    let mut machine = StateMachine::open(recorder.clone()).unwrap();
    testing::run(&mut machine, txn((0..KEYS).map(|number| Op::Put(put(key(number), 0))).collect()));
    testing::run(&mut machine, large_txn());
    (machine, recorder.writes.lock().clone())
}

fn open_after<'a>(writes: impl IntoIterator<Item = &'a Batch>) -> Result<StateMachine, Corruption> {
    let engine = Arc::new(MemoryEngine::default());
    writes.into_iter().for_each(|batch| engine.write(batch).unwrap());
    StateMachine::open(engine)
}

#[test]
fn a_sweep_reaches_the_engine_in_small_writes() {
    let (_, writes) = recorded_sweep();
    for batch in &writes[1..] {
        let bytes: usize = batch.ops().iter().filter_map(|(_, value)| value.as_ref()).map(Bytes::len).sum();
        assert!(bytes < 300 << 10, "{bytes} bytes");
    }
}

#[test]
fn a_crash_at_any_step_of_a_sweep_leaves_the_state_before_it() {
    let (finished, writes) = recorded_sweep();
    let before = open_after(&writes[..1]).unwrap();
    assert!(writes.len() > 5);

    for count in 2..writes.len() {
        let mut machine = open_after(&writes[..count]).unwrap();
        assert_eq!(machine.reader().view(), before.reader().view(), "after {count} writes");
        assert_eq!(
            machine.engine().scan(&[], &Key::blocks_end()).count(),
            before.engine().scan(&[], &Key::blocks_end()).count()
        );

        testing::run(&mut machine, large_txn());
        let reopened = StateMachine::open(machine.engine()).unwrap();
        assert!(events(&reopened) == events(&finished), "after {count} writes");
    }
}

#[test]
fn records_above_the_head_are_damage_unless_a_sweep_was_interrupted_there() {
    let (mut machine, mut writes) = recorded_sweep();
    testing::put(&mut machine, "later");

    // The block of the put has survived a power failure, and its head has not.
    let (id, block) = machine.engine().floor(&Key::blocks_end()).unwrap().unwrap();
    writes.last_mut().unwrap().put(id, block);
    assert!(matches!(open_after(&writes), Err(Corruption::Damaged(_))));
}
