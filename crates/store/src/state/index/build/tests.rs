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

fn engine() -> MemoryEngine {
    engine_with(1..=NEWEST)
}

/// Returns an engine in which each revision has written one of 70 long keys. Its blocks have several revisions each.
fn engine_with(revisions: impl IntoIterator<Item = Revision>) -> MemoryEngine {
    let mut packer = Packer::new(64 << 10);
    for main in revisions {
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

fn build(engine: &MemoryEngine, newest: Revision, readers: usize) -> Result<(Index, SetDigest), Corruption> {
    with_readers(engine, newest, readers, &|_| {})
}

#[test]
fn any_number_of_readers_builds_the_same_index() {
    let (engine, all) = (engine(), KeyRange::all());
    let revisions = |index: &Index, at| {
        Vec::from_iter(
            index.range(&all, None, at, Deleted::Since(0)).map(|(_, meta)| meta.map(|meta| meta.main)),
        )
    };
    let (expected, expected_digest) = build(&engine, NEWEST, 1).unwrap();
    assert_eq!((expected.live(), expected_digest.count), (70, NEWEST));

    for readers in 2..=4 {
        let (index, digest) = build(&engine, NEWEST, readers).unwrap();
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

        let error = build(&engine, NEWEST, 2).err().expect("a damaged block");
        assert!(error.to_string().contains(&format!("block {main}.0")), "{error}");
    }
}

#[test]
fn a_record_beyond_the_head_is_damage() {
    let error = build(&engine(), NEWEST - 100, 3).err().expect("a record that is too new");
    assert!(error.to_string().contains("record 901.0 is out of order"), "{error}");
}

#[test]
fn the_slices_are_even_and_the_progress_rises_whatever_gaps_the_revisions_have() {
    const JUMP: Revision = 1_800_000_000_000_000;
    let restored = Vec::from_iter((1..=1000).chain(JUMP..JUMP + 1000));
    let compacted = Vec::from_iter((1..=500).map(|n| n * 1_000_000).chain(500_000_001..=500_001_500));

    for revisions in [restored, compacted] {
        let newest = revisions[1999];
        let engine = engine_with(revisions);
        for (readers, large_steps_max) in [(1, 4), (2, 1), (4, 1)] {
            let reported = RefCell::new(Vec::new());
            let report = |records| reported.borrow_mut().push(records);
            let (_, digest) = with_readers(&engine, newest, readers, &report).unwrap();
            assert_eq!(digest.count, 2000);
            report(digest.count);

            // A slice should have 116 of these records, and a reader stops at four times that.
            let steps = Vec::from_iter(reported.borrow().windows(2).map(|pair| pair[1] - pair[0]));
            assert!(steps.iter().all(|step| *step < 480), "{steps:?}");
            assert!(steps.iter().filter(|step| **step > 200).count() <= large_steps_max, "{steps:?}");
        }
    }
}
