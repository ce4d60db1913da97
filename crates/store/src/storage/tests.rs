//! Tests that all engines behave the same, and tests generations on a real disk.

use std::{fs, path::Path, sync::Arc};

use proptest::prelude::*;

use super::*;

fn engines() -> (tempfile::TempDir, Vec<Box<dyn Engine>>) {
    let dir = tempfile::tempdir().expect("a directory");
    let sled = |name| SledEngine::open(&dir.path().join(name), 8 << 20).expect("sled opens");
    let (direct, buffered) = (sled("direct"), sled("buffered"));
    let buffered = WriteBuffer::new(Arc::new(buffered)).expect("a thread");
    (dir, vec![Box::new(MemoryEngine::default()), Box::new(direct), Box::new(buffered)])
}

fn all(engine: &dyn Engine) -> Vec<Pair> {
    engine.scan(&[], &[0xff; 9]).collect::<Result<_, _>>().expect("a scan")
}

fn put(engine: &dyn Engine, key: &'static [u8], value: &'static [u8]) {
    let mut batch = Batch::default();
    batch.put(key, value);
    engine.write(&batch).expect("a write");
}

/// A key and its new value. `None` deletes the key.
type RawOp = (Vec<u8>, Option<Vec<u8>>);

fn batches() -> impl Strategy<Value = Vec<Vec<RawOp>>> {
    let key = prop::collection::vec(0u8..4, 1..3);
    let value = prop::option::of(prop::collection::vec(any::<u8>(), 0..40));
    prop::collection::vec(prop::collection::vec((key, value), 0..8), 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn engines_agree(batches in batches(), probe in prop::collection::vec(0u8..5, 0..3)) {
        let (_dir, engines) = engines();
        for ops in &batches {
            let mut batch = Batch::default();
            for (key, value) in ops {
                match value {
                    Some(value) => batch.put(key.clone(), value.clone()),
                    None => batch.delete(key.clone()),
                }
            }
            engines.iter().for_each(|engine| engine.write(&batch).unwrap());
        }
        let part = |engine: &dyn Engine| engine.scan(&probe, &[3]).map(Result::unwrap).collect::<Vec<_>>();
        let memory = &*engines[0];
        for engine in &engines[1..] {
            prop_assert_eq!(all(memory), all(&**engine));
            prop_assert_eq!(memory.floor(&probe).unwrap(), engine.floor(&probe).unwrap());
            prop_assert_eq!(memory.get(&probe).unwrap(), engine.get(&probe).unwrap());
            prop_assert_eq!(part(memory), part(&**engine));
        }
    }
}

#[test]
fn later_operations_in_a_batch_override_earlier_ones() {
    let (_dir, engines) = engines();
    for engine in engines {
        let mut batch = Batch::default();
        batch.delete(&b"a"[..]);
        batch.put(&b"a"[..], &b"1"[..]);
        batch.put(&b"b"[..], &b"2"[..]);
        batch.delete(&b"b"[..]);
        engine.write(&batch).expect("a write");
        assert_eq!(all(&*engine), [("a".into(), "1".into())]);
    }
}

#[test]
fn memory_engine_size_reflects_its_contents() {
    let engine = MemoryEngine::default();
    put(&engine, b"key", b"value");
    put(&engine, b"key", b"v");
    assert_eq!(engine.size(), 4);
}

#[test]
fn long_scan_of_a_memory_engine_is_complete() {
    let engine = MemoryEngine::default();
    let mut batch = Batch::default();
    (0..1000u32).for_each(|n| batch.put(n.to_be_bytes().to_vec(), vec![1]));
    engine.write(&batch).expect("a write");
    assert_eq!(all(&engine).len(), 1000);
}

fn generations(dir: &Path) -> DiskGenerations {
    DiskGenerations::new(dir.join("state"), 8 << 20)
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir.join("state")).expect("a directory");
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn flushed_data_survives_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let engine = generations(dir.path()).open_current().unwrap();
    put(&*engine, b"a", b"1");
    engine.flush().unwrap();
    drop(engine);
    let engine = generations(dir.path()).open_current().unwrap();
    assert_eq!(engine.get(b"a").unwrap().as_deref(), Some(&b"1"[..]));
    assert_eq!(names(dir.path()), ["00000001", "CURRENT"]);
}

#[test]
fn replaced_generation_is_removed_when_its_last_reader_finishes() {
    let dir = tempfile::tempdir().unwrap();
    let generations = generations(dir.path());
    let old = generations.open_current().unwrap();
    put(&*old, b"a", b"old");
    let fresh = generations.create_fresh().unwrap();
    put(&*fresh.engine, b"a", b"new");
    let new = generations.adopt(fresh).unwrap();
    assert_eq!(old.get(b"a").unwrap().as_deref(), Some(&b"old"[..]), "the old generation stays readable");
    assert_eq!(names(dir.path()), ["00000001", "00000002", "CURRENT"]);
    drop(old);
    assert_eq!(names(dir.path()), ["00000002", "CURRENT"]);
    drop(new);
    let engine = generations.open_current().unwrap();
    assert_eq!(engine.get(b"a").unwrap().as_deref(), Some(&b"new"[..]));
}

#[test]
fn generation_that_was_not_adopted_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let first = generations(dir.path());
    drop(first.open_current().unwrap());
    drop(first.create_fresh().unwrap());
    assert_eq!(names(dir.path()), ["00000001", "CURRENT"]);
    // A crash while installing a snapshot leaves a directory behind.
    fs::create_dir(dir.path().join("state/00000007")).unwrap();
    drop(generations(dir.path()).open_current().unwrap());
    assert_eq!(names(dir.path()), ["00000001", "CURRENT"]);
}

#[test]
fn superseded_generation_cannot_be_adopted() {
    let dir = tempfile::tempdir().unwrap();
    let generations = generations(dir.path());
    let _current = generations.open_current().unwrap();
    let first = generations.create_fresh().unwrap();
    let second = generations.create_fresh().unwrap();
    assert!(generations.adopt(first).is_err());
    assert!(generations.adopt(second).is_err(), "the failed attempt discarded both");
}

/// Overwrites the database file with garbage.
fn destroy(dir: &Path) {
    let current = fs::read_to_string(dir.join("state/CURRENT")).unwrap();
    let file = dir.join("state").join(current.trim_end()).join("db");
    let length = fs::metadata(&file).unwrap().len() as usize;
    fs::write(file, vec![0xa5; length]).unwrap();
}

#[test]
fn damaged_generation_is_an_error_and_can_be_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..3 {
        let engine = generations(dir.path()).open_current().unwrap();
        put(&*engine, b"a", b"1");
        engine.flush().unwrap();
        drop(engine);
        destroy(dir.path());
        let generations = generations(dir.path());
        let opened = generations.open_current().and_then(|engine| engine.get(b"a"));
        assert!(!matches!(&opened, Ok(Some(_))), "round {round}: {opened:?}");
        assert!(generations.set_aside().unwrap().is_some());
    }
    assert_eq!(names(dir.path()), ["damaged-00000002", "damaged-00000003"]);
    let engine = generations(dir.path()).open_current().unwrap();
    assert_eq!(engine.get(b"a").unwrap(), None);
}

#[test]
fn damaged_current_file_is_an_error_and_can_be_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    drop(generations(dir.path()).open_current().unwrap());
    fs::write(dir.path().join("state/CURRENT"), "what?").unwrap();
    let generations = generations(dir.path());
    let error = generations.open_current().err().expect("an error");
    assert!(error.to_string().contains("CURRENT"), "{error}");
    generations.set_aside().unwrap();
    assert!(generations.open_current().is_ok());
}

#[test]
fn in_memory_generations_keep_their_data() {
    let generations = MemoryGenerations::default();
    put(&*generations.open_current().unwrap(), b"a", b"1");
    assert!(generations.open_current().unwrap().get(b"a").unwrap().is_some());
    let fresh = generations.create_fresh().unwrap();
    generations.adopt(fresh).unwrap();
    assert_eq!(generations.open_current().unwrap().get(b"a").unwrap(), None);
}
