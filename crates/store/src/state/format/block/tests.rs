//! Blocks round-trip, records are found by id, and decoding damaged bytes never panics.

use proptest::prelude::*;

use super::*;

/// Age, version, lease and value.
type RawPut = (u64, u64, u64, Vec<u8>);

fn any_record() -> impl Strategy<Value = (u64, Vec<u8>, Option<RawPut>)> {
    let bytes = |max| prop::collection::vec(any::<u8>(), 0..max);
    (0u64..3, bytes(20), prop::option::of((0u64..1000, any::<u64>(), any::<u64>(), bytes(300))))
}

/// Generates records in order of id.
fn records() -> impl Strategy<Value = Vec<Record>> {
    prop::collection::vec(any_record(), 1..60).prop_map(|raw| {
        let mut id = RecordId { main: 1000, sub: 0 };
        let mut records = Vec::new();
        for (step, key, put) in raw {
            id = match step {
                0 => RecordId { sub: id.sub + 1, ..id },
                step => RecordId { main: id.main + step * 77, sub: 0 },
            };
            let (meta, value) = match put {
                None => (RecordMeta::tombstone(id), Vec::new()),
                Some((age, version, lease, value)) => {
                    let create = id.main - age;
                    // Every other record is imported.
                    let (RecordId { main, sub }, modified) = (id, id.main - age * (version % 2));
                    let meta = RecordMeta { main, sub, create, modified, version, lease, tombstone: false };
                    (meta, value)
                }
            };
            records.push(Record { meta, key: key.into(), value: value.into() });
        }
        records
    })
}

fn pack(records: &[Record], block_bytes: usize) -> Vec<Block> {
    let mut packer = Packer::new(block_bytes);
    records.iter().for_each(|record| packer.push(record));
    packer.finish()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn blocks_round_trip(records in records(), block_bytes in 0usize..2000) {
        let mut read = Vec::new();
        for block in pack(&records, block_bytes) {
            read.extend(Block::open(block.id, block.bytes).unwrap().records().unwrap());
        }
        prop_assert_eq!(read, records);
    }

    #[test]
    fn every_record_is_found(records in records()) {
        let engine = crate::storage::MemoryEngine::default();
        let mut batch = crate::storage::Batch::default();
        pack(&records, 500).into_iter().for_each(|block| block.put(&mut batch));
        engine.write(&batch).unwrap();
        let mut lookup = RecordReader::new(&engine);
        for record in records.iter().rev() {
            let found = lookup.find(record.meta.id()).unwrap();
            prop_assert_eq!(found.as_ref(), Some(record));
        }
        prop_assert_eq!(lookup.find(RecordId::default()).unwrap(), None);
        prop_assert_eq!(lookup.find(RecordId { main: u64::MAX, sub: 0 }).unwrap(), None);
    }

    /// The checksum is recomputed after the damage, so the decoder itself must handle the damaged bytes.
    #[test]
    fn decoding_a_damaged_body_never_panics(
        records in records(), at in any::<prop::sample::Index>(), byte in any::<u8>(), cut in any::<bool>(),
    ) {
        for Block { id, bytes } in pack(&records, 4000) {
            let mut body = bytes.to_vec();
            let at = codec::ENVELOPE_BYTES + at.index(body.len() - codec::ENVELOPE_BYTES);
            body[at] = byte;
            body.truncate(if cut { at } else { body.len() });
            if let Ok(block) = Block::open(id, codec::seal(body, BLOCK_VERSION)) {
                let _ = block.records();
                let _ = block.find(id);
            }
        }
    }
}

#[test]
fn a_large_record_has_a_block_of_its_own() {
    let record = |main, bytes: usize| Record {
        meta: RecordMeta {
            main,
            create: main,
            modified: main,
            version: 1,
            lease: 0,
            sub: 0,
            tombstone: false,
        },
        key: "k".into(),
        value: vec![7; bytes].into(),
    };
    let records = [record(2, 10), record(3, 1 << 20), record(4, 10), record(5, 10)];
    let ids: Vec<_> = pack(&records, BLOCK_BYTES).iter().map(|block| block.id.main).collect();
    assert_eq!(ids, [2, 3, 4]);
}

#[test]
fn an_unknown_version_is_refused() {
    let mut body = codec::unsealed(0);
    body.push(0);
    let error = Block::open(RecordId::default(), codec::seal(body, 2)).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the state (block 0.0) was written by a newer version of Quorate: run that version (docs/upgrade.md)"
    );
}
