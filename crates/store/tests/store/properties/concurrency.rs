//! Readers, compaction and snapshots that run concurrently with writes.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use bytes::Bytes;
use quorate_store::{
    state::{Compactor, Operation, PageQuery, ReadError, StateMachine, StateReader, Step, snapshot},
    storage::{Batch, Engine, EngineError, MemoryEngine, Pair},
};
use quorate_types::{KeyRange, KeyValue, Limits, Op, Put, Range, Txn};

use super::{apply, compact_fully, everything, get_all, machine, memory, reloaded, snapshot_of};

const KEYS: u64 = 40;
const ROUNDS: u64 = 400;

/// Sets the `done` flag when dropped, so that the background threads stop even if the test panics.
struct DoneWhenDropped<'a>(&'a AtomicBool);

impl Drop for DoneWhenDropped<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// A transaction that gives every key the same value.
fn write_all(round: u64) -> Operation {
    let put = |key: u64| Put {
        key: format!("key/{key:04}").into(),
        value: format!("{round:032}").into(),
        ..Put::default()
    };
    Operation::Txn(Txn { then_ops: (0..KEYS).map(put).map(Op::Put).collect(), ..Txn::default() })
}

/// Checks that the pairs are the result of one complete transaction.
fn assert_whole(kvs: &[KeyValue]) {
    assert!(kvs.is_empty() || kvs.len() as u64 == KEYS, "{} keys", kvs.len());
    assert!(kvs.iter().all(|kv| kv.value == kvs[0].value && kv.mod_revision == kvs[0].mod_revision));
}

/// Reads until the writer has finished. Checks that each answer shows a single revision, and that
/// revisions never decrease.
fn read(reader: &StateReader, done: &AtomicBool) {
    let keys = KeyRange::all();
    let mut newest = 0;
    while !done.load(Ordering::SeqCst) {
        let (result, view) = reader.range(&Range::new(keys.clone()), &Limits::default()).expect("a read");
        assert_whole(&result.kvs);
        assert!(result.kvs.is_empty() || result.kvs[0].mod_revision == view.revision);
        assert!(view.revision >= newest, "{} after {newest}", view.revision);
        newest = view.revision;
        scan(reader, &keys);
    }
}

/// Scans in small pages. The result must be complete, unless a compaction interrupts the scan.
fn scan(reader: &StateReader, keys: &KeyRange) {
    let mut query = PageQuery { keys, revision: 0, after: None, bytes_max: 400, keys_only: false };
    let mut kvs = Vec::new();
    loop {
        let page = match reader.scan_page(&query) {
            Ok(page) => page,
            Err(ReadError::Compacted { .. }) => return,
            Err(error) => panic!("{error}"),
        };
        kvs.extend(page.kvs);
        query.revision = page.revision;
        query.after = page.next;
        if query.after.is_none() {
            return assert_whole(&kvs);
        }
    }
}

fn compact(compactor: &Compactor, done: &AtomicBool) {
    while !done.load(Ordering::SeqCst) {
        if compactor.step(5_000).expect("a step") != Step::More {
            thread::yield_now();
        }
    }
}

fn write(machine: &mut StateMachine) {
    for round in 0..ROUNDS {
        let revision = apply(machine, &write_all(round)).revision;
        if round % 7 == 0 {
            apply(machine, &Operation::Compact(revision - 1));
        }
    }
}

#[test_tag::tag(slow)]
#[test]
fn reads_stay_consistent_while_writes_and_compaction_run() {
    let mut machine = machine();
    let done = AtomicBool::new(false);
    let (reader, compactor) = (machine.reader(), machine.compactor());
    thread::scope(|scope| {
        scope.spawn(|| read(&reader, &done));
        scope.spawn(|| compact(&compactor, &done));
        let _done = DoneWhenDropped(&done);
        write(&mut machine);
    });
    let reopened = StateMachine::open(machine.engine()).expect("the state opens");
    assert_eq!(everything(&reopened), everything(&machine));
}

#[test_tag::tag(slow)]
#[test]
fn a_snapshot_has_one_revision_while_writes_and_compaction_run() {
    let mut machine = machine();
    let done = AtomicBool::new(false);
    let compactor = machine.compactor();
    thread::scope(|scope| {
        scope.spawn(|| compact(&compactor, &done));
        let _done = DoneWhenDropped(&done);
        for round in 0..20 {
            apply(&mut machine, &write_all(round));
            let hashed = machine.reader().hash(0).expect("readable");
            let pinned = machine.pin();
            let building = scope.spawn(move || {
                let mut bytes = Vec::new();
                pinned.write(&mut bytes).expect("written");
                bytes
            });
            write_some(&mut machine, round);
            let bytes = building.join().expect("no panic");
            let loaded = StateMachine::load(memory(), &bytes[..]).expect("the snapshot loads");
            let found = loaded.reader().hash(0).expect("readable");
            assert_eq!((found.hash, found.revision), (hashed.hash, hashed.revision));
        }
    });
}

fn write_some(machine: &mut StateMachine, round: u64) {
    for more in 0..10 {
        let revision = apply(machine, &write_all(1000 * round + more)).revision;
        apply(machine, &Operation::Compact(revision));
    }
}

#[test_tag::tag(slow)]
#[test]
fn readers_see_a_replaced_state_at_once() {
    let (mut machine, mut other) = (machine(), machine());
    apply(&mut machine, &write_all(1));
    (0..3).for_each(|round| drop(apply(&mut other, &write_all(round))));
    let reader = machine.reader();
    let compactor = machine.compactor();
    let pinned = machine.pin();
    machine.replace(reloaded(&other));
    assert_eq!(reader.view().revision, 4);
    assert_eq!(get_all(&reader, 0), get_all(&other.reader(), 0));
    assert_eq!(
        compactor.step(1).expect("a step"),
        Step::Idle,
        "a snapshot pinned on the old state must not block compaction"
    );
    apply(&mut machine, &write_all(9));
    assert_eq!(reader.view().revision, 5);
    let mut old = Vec::new();
    pinned.write(&mut old).expect("the old state can still be written");
    assert_eq!(snapshot::read_header(&old[..]).expect("a header").revision, 2);
    assert_eq!(snapshot::read_header(&snapshot_of(&machine)[..]).expect("a header").revision, 5);
}

type Hook = Box<dyn FnOnce() + Send>;

/// An engine that runs a hook after a read has found its keys in the index, and before it looks up
/// the first record.
#[derive(Default)]
struct HookedEngine {
    memory: MemoryEngine,
    hook: Mutex<Option<Hook>>,
}

impl Engine for HookedEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.memory.get(key)
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        let hook = self.hook.lock().unwrap().take();
        if let Some(hook) = hook {
            hook();
        }
        self.memory.floor(key)
    }

    fn scan<'a>(
        &'a self,
        from: &[u8],
        to: &[u8],
    ) -> Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a> {
        self.memory.scan(from, to)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        self.memory.write(batch)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.memory.flush()
    }

    fn size(&self) -> u64 {
        self.memory.size()
    }
}

/// A reader whose first read is interrupted by a hook, which overwrites and compacts the state.
fn reader_with_hook() -> StateReader {
    let engine = Arc::new(HookedEngine::default());
    let mut machine = StateMachine::open(engine.clone()).expect("the state opens");
    apply(&mut machine, &write_all(0));
    // Reopen the state. Otherwise recent writes would be served from memory, and the read would never reach
    // the hook.
    let mut machine = StateMachine::open(engine.clone()).expect("the state reopens");
    let reader = machine.reader();
    let hook = move || {
        let revision = apply(&mut machine, &write_all(1)).revision;
        apply(&mut machine, &Operation::Compact(revision));
        compact_fully(&machine);
    };
    *engine.hook.lock().unwrap() = Some(Box::new(hook));
    reader
}

#[test_tag::tag(slow)]
#[test]
fn a_revision_compacted_during_a_read_is_reported_as_compacted_not_damaged() {
    let reader = reader_with_hook();
    let old = Range { revision: 2, ..Range::new(KeyRange::all()) };
    let refused = reader.range(&old, &Limits::default()).unwrap_err();
    assert!(matches!(refused, ReadError::Compacted { requested: 2, compacted: 3 }), "{refused}");
}

#[test_tag::tag(slow)]
#[test]
fn a_read_of_the_newest_revision_restarts_when_it_is_compacted_meanwhile() {
    let (result, view) =
        reader_with_hook().range(&Range::new(KeyRange::all()), &Limits::default()).expect("a read");
    assert_eq!((view.revision, result.kvs[0].mod_revision), (3, 3));
    assert_whole(&result.kvs);
}
