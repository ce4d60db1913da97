use std::cell::RefCell;

use quorate_types::KeyRange;

use super::*;
use crate::{
    state::{
        format::block::{Packer, Record},
        index::Deleted,
    },
    storage::{Batch, MemoryEngine},
};

const NEWEST: Revision = 1000;

/// Returns an engine in which each revision has written one of 70 long keys. Its blocks have several revisions each.
fn engine() -> MemoryEngine {
    let mut packer = Packer::new(64 << 10);
    for main in 1..=NEWEST {
        let meta =
            RecordMeta { main, sub: 0, create: 1, modified: main, version: main, lease: 0, tombstone: false };
        packer.push(&Record { meta, key: vec![(main % 70) as u8; 9000].into(), value: Bytes::new() });
    }

    let mut batch = Batch::default();
    packer.finish().into_iter().for_each(|block| block.put(&mut batch));
    let engine = MemoryEngine::default();
    engine.write(&batch).unwrap();
    engine
}

fn build(
    engine: &MemoryEngine,
    newest: Revision,
    count: u64,
    readers: usize,
) -> Result<(Index, SetDigest), Corruption> {
    from_slices(engine, newest, &slices(newest, count), readers, &|_| {})
}

#[test]
fn any_number_of_slices_and_readers_builds_the_same_index() {
    let (engine, all) = (engine(), KeyRange::all());
    let revisions = |index: &Index, at| {
        Vec::from_iter(
            index.range(&all, None, at, Deleted::Since(0)).map(|(_, meta)| meta.map(|meta| meta.main)),
        )
    };
    let (expected, expected_digest) = build(&engine, NEWEST, 1, 1).unwrap();
    assert_eq!((expected.live(), expected_digest.count), (70, NEWEST));

    for (count, readers) in [(7, 1), (2, 2), (2, 4), (7, 3), (5000, 4)] {
        let (index, digest) = build(&engine, NEWEST, count, readers).unwrap();
        assert_eq!(digest, expected_digest);
        for at in [1, 333, NEWEST] {
            assert_eq!(revisions(&index, at), revisions(&expected, at));
        }
    }
}

#[test]
fn damage_in_any_slice_ends_the_build_while_other_readers_wait() {
    for main in [1, 600, NEWEST] {
        let engine = engine();
        let mut batch = Batch::default();
        batch.put(RecordId { main, sub: 0 }.block_key(), vec![1; 40]);
        engine.write(&batch).unwrap();

        let error = build(&engine, NEWEST, 2, 2).err().expect("a damaged block");
        assert!(error.to_string().contains(&format!("block {main}.0")), "{error}");
    }
}

#[test]
fn a_record_beyond_the_head_is_damage() {
    let error = build(&engine(), NEWEST - 100, 7, 3).err().expect("a record that is too new");
    assert!(error.to_string().contains("record 901.0 is out of order"), "{error}");
}

#[test]
fn the_progress_rises_with_each_slice() {
    for readers in [1, 2] {
        let reported = RefCell::new(Vec::new());
        let report = |records| reported.borrow_mut().push(records);
        from_slices(&engine(), NEWEST, &slices(NEWEST, 4), readers, &report).unwrap();

        // A slice ends with a whole block, so it has about a quarter of the records.
        let quarters = reported.into_inner().into_iter().map(|records: u64| (records + 10) / 250);
        assert_eq!(Vec::from_iter(quarters), [0, 1, 2, 3]);
    }
}
