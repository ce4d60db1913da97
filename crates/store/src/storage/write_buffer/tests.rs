//! Tests the buffer against slow, failing and healthy engines.

use std::{
    io,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};

use proptest::prelude::*;

use super::*;
use crate::storage::MemoryEngine;

/// An in-memory engine that can block writes or make them fail. Only the writer thread may write or flush it.
#[derive(Default)]
struct TestEngine {
    map: MemoryEngine,
    held: AtomicBool,
    full: AtomicBool,
    /// The number of batches after which writes fail. 0 means never.
    full_after: AtomicUsize,
    batches: AtomicUsize,
}

impl Engine for TestEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.map.get(key)
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        self.map.floor(key)
    }

    fn scan<'a>(
        &'a self,
        from: &[u8],
        to: &[u8],
    ) -> Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a> {
        self.map.scan(from, to)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        assert_eq!(thread::current().name(), Some("state-writer"));
        while self.held.load(Ordering::SeqCst) {
            thread::park_timeout(Duration::from_millis(1));
        }
        let full_after = self.full_after.load(Ordering::SeqCst);
        let spent = full_after > 0 && self.batches.load(Ordering::SeqCst) >= full_after;
        if spent || self.full.load(Ordering::SeqCst) {
            let error = io::Error::from_raw_os_error(28);
            return Err(EngineError::Io { what: "write the state".into(), error });
        }
        self.batches.fetch_add(1, Ordering::SeqCst);
        self.map.write(batch)
    }

    fn flush(&self) -> Result<(), EngineError> {
        assert_eq!(thread::current().name(), Some("state-writer"));
        self.map.flush()
    }

    fn size(&self) -> u64 {
        self.map.size()
    }
}

fn buffered() -> (Arc<TestEngine>, WriteBuffer) {
    let engine = Arc::new(TestEngine::default());
    (engine.clone(), WriteBuffer::new(engine).expect("a thread"))
}

fn put(engine: &dyn Engine, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    batch.put(key, value);
    engine.write(&batch)
}

fn all(engine: &dyn Engine) -> Vec<Pair> {
    engine.scan(&[], &[0xff; 9]).collect::<Result<_, _>>().expect("a scan")
}

#[test]
fn buffered_pairs_are_readable_and_written_as_one_batch() {
    let (engine, buffer) = buffered();
    for value in 0..100u8 {
        put(&buffer, &b"head"[..], vec![value]).expect("a write");
    }
    assert_eq!(buffer.get(b"head").expect("a read").as_deref(), Some(&[99][..]));
    buffer.flush().expect("a flush");
    assert_eq!(all(&engine.map), [("head".into(), vec![99].into())]);
    assert!(engine.batches.load(Ordering::SeqCst) < 10, "one batch, or a few if the test runs slowly");
}

#[test]
fn buffered_pairs_are_written_without_a_flush() {
    let (engine, buffer) = buffered();
    put(&buffer, &b"a"[..], &b"1"[..]).expect("a write");
    while engine.map.get(b"a").expect("a read").is_none() {
        thread::park_timeout(Duration::from_millis(1));
    }
    assert_eq!(all(&buffer).len(), 1);
}

#[test]
fn full_buffer_blocks_writes_but_not_reads() {
    let (engine, buffer) = buffered();
    engine.held.store(true, Ordering::SeqCst);
    let value = vec![7; 1 << 20];
    let written = AtomicUsize::new(0);
    thread::scope(|scope| {
        scope.spawn(|| {
            for key in 0..20u8 {
                put(&buffer, vec![key], value.clone()).expect("a write");
                written.fetch_add(1, Ordering::SeqCst);
            }
        });
        while written.load(Ordering::SeqCst) < 7 {
            thread::park_timeout(Duration::from_millis(1));
        }
        thread::park_timeout(Duration::from_millis(50));
        assert!(written.load(Ordering::SeqCst) < 9, "the buffer holds at most 8 MiB");
        assert_eq!(buffer.floor(&[6, 0]).expect("a read").expect("a pair").0, vec![6]);
        assert!(engine.map.get(&[6]).expect("a read").is_none());
        engine.held.store(false, Ordering::SeqCst);
    });
    assert_eq!(all(&buffer).len(), 20);
}

#[test]
fn failed_write_makes_later_writes_and_flushes_return_the_same_error() {
    let (engine, buffer) = buffered();
    put(&buffer, &b"a"[..], &b"1"[..]).expect("a write");
    buffer.flush().expect("a flush");
    engine.full.store(true, Ordering::SeqCst);
    put(&buffer, &b"b"[..], &b"2"[..]).expect("buffered");
    let errors = [buffer.flush().expect_err("full"), put(&buffer, &b"c"[..], &b"3"[..]).expect_err("full")];
    engine.full.store(false, Ordering::SeqCst);
    let later = buffer.flush().expect_err("a failure is final");
    for error in errors.into_iter().chain([later]) {
        let EngineError::Io { error, .. } = error else { panic!("{error}") };
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
    drop(buffer);
    assert_eq!(all(&engine.map).len(), 1);
}

#[test]
fn drop_writes_buffered_pairs() {
    let (engine, buffer) = buffered();
    put(&buffer, &b"a"[..], &b"1"[..]).expect("a write");
    drop(buffer);
    assert_eq!(all(&engine.map).len(), 1);
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<(u8, Option<u8>)>),
    Flush,
}

fn batch(ops: &[(u8, Option<u8>)]) -> Batch {
    let mut batch = Batch::default();
    for (key, value) in ops {
        match value {
            Some(value) => batch.put(vec![*key], vec![*value]),
            None => batch.delete(vec![*key]),
        }
    }
    batch
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let write = prop::collection::vec((0u8..16, prop::option::weighted(0.9, any::<u8>())), 0..6);
    let step = prop_oneof![5 => write.prop_map(Step::Write), 1 => Just(Step::Flush)];
    prop::collection::vec(step, 0..40)
}

proptest! {
    /// No matter when the process dies, the engine holds the effects of a prefix of the batches.
    #[test]
    fn engine_holds_a_prefix_of_the_batches(steps in steps(), full_after in 1usize..6) {
        let (engine, buffer) = buffered();
        engine.full_after.store(full_after, Ordering::SeqCst);
        let model = MemoryEngine::default();
        let mut states = vec![all(&model)];
        for step in &steps {
            let written = match step {
                Step::Flush => buffer.flush(),
                Step::Write(ops) => {
                    let batch = batch(ops);
                    model.write(&batch).unwrap();
                    states.push(all(&model));
                    buffer.write(&batch)
                }
            };
            prop_assert!(states.contains(&all(&engine.map)));
            if written.is_err() {
                break;
            }
        }
        drop(buffer);
        prop_assert!(states.contains(&all(&engine.map)));
    }

    #[test]
    fn buffer_behaves_like_a_map(steps in steps()) {
        let (model, (engine, buffer)) = (MemoryEngine::default(), buffered());
        for step in steps {
            match step {
                Step::Flush => {
                    buffer.flush().unwrap();
                    prop_assert_eq!(all(&model), all(&engine.map));
                }
                Step::Write(ops) => {
                    let batch = batch(&ops);
                    model.write(&batch).unwrap();
                    buffer.write(&batch).unwrap();
                }
            }
            prop_assert_eq!(all(&model), all(&buffer));
            for key in 0..16u8 {
                prop_assert_eq!(model.get(&[key]).unwrap(), buffer.get(&[key]).unwrap());
                prop_assert_eq!(model.floor(&[key]).unwrap(), buffer.floor(&[key]).unwrap());
            }
        }
    }
}
