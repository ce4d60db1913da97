//! Hashes the pairs at a revision. Members of different releases compare these hashes, so neither the way a record
//! is hashed nor the size of a slice may change.

use bytes::Bytes;
use quorate_types::{KeyRange, Revision};
use xxhash_rust::xxh3::Xxh3;

use crate::state::{
    ReadError,
    core::{Core, Walk},
    format::block::{Record, RecordId, RecordReader},
};

/// The number of keys whose records are hashed in one pass over the blocks. A pass takes about 10 MB of
/// memory.
const HASH_KEYS: usize = 1 << 18;

/// A slice ends once it has this many keys or bytes, so that hashing it takes milliseconds.
const SLICE_KEYS: usize = 2048;
const SLICE_BYTES: usize = 4 << 20;

/// The hash of a run of consecutive pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SliceHash {
    /// The xxh3-64 hash.
    pub hash: u64,
    /// The key after which the next slice starts; `None` for the last slice.
    pub next: Option<Bytes>,
}

pub(super) fn slice(core: &Core, revision: Revision, after: Option<Bytes>) -> Result<SliceHash, ReadError> {
    let (mut reader, mut hasher, mut bytes) = (RecordReader::new(&*core.engine), Xxh3::new(), 0);
    for (found, keys) in Walk::new(core, &KeyRange::all(), revision, after).zip(1..) {
        let found = found?;
        let record = core.stored(&mut reader, found.meta.id(), revision)?;
        hasher.update(&digest(&record).to_le_bytes());
        bytes += record.key.len() + record.value.len();
        if SLICE_KEYS == keys || bytes >= SLICE_BYTES {
            return Ok(SliceHash { hash: hasher.digest(), next: Some(found.key) });
        }
    }
    Ok(SliceHash { hash: hasher.digest(), next: None })
}

/// Hashes all pairs at a revision, and counts them. Each record is hashed separately and the digests are
/// combined in key order, so the records themselves can be read in storage order, which is faster.
pub(super) fn whole(core: &Core, revision: Revision) -> Result<(u128, u64), ReadError> {
    let all = KeyRange::all();
    let mut walk = Walk::new(core, &all, revision, None);
    let (mut hasher, mut keys) = (Xxh3::new(), 0);
    loop {
        let ids = walk.by_ref().take(HASH_KEYS).map(|found| Ok(found?.meta.id()));
        let ids: Vec<RecordId> = ids.collect::<Result<_, ReadError>>()?;
        if ids.is_empty() {
            return Ok((hasher.digest128(), keys));
        }
        keys += ids.len() as u64;
        let digests = digests(core, &ids, revision)?;
        digests.iter().for_each(|digest| hasher.update(&digest.to_le_bytes()));
    }
}

/// Returns the digests of records, in the order of `ids`. Reads the records in storage order.
fn digests(core: &Core, ids: &[RecordId], revision: Revision) -> Result<Vec<u128>, ReadError> {
    let mut reader = RecordReader::new(&*core.engine);
    let mut digests = vec![0; ids.len()];
    let mut by_id: Vec<usize> = (0..ids.len()).collect();
    by_id.sort_unstable_by_key(|index| ids[*index]);
    for index in by_id {
        digests[index] = digest(&core.stored(&mut reader, ids[index], revision)?);
    }
    Ok(digests)
}

/// Hashes a record. The lengths come first, so that different records never yield the same input.
fn digest(Record { meta, key, value }: &Record) -> u128 {
    let mut hasher = Xxh3::new();
    for number in [key.len() as u64, value.len() as u64] {
        hasher.update(&number.to_le_bytes());
    }
    hasher.update(key);
    hasher.update(value);
    for number in [meta.create, meta.modified, meta.version, meta.lease] {
        hasher.update(&number.to_le_bytes());
    }
    hasher.digest128()
}

#[cfg(test)]
mod tests {
    use std::iter::successors;

    use quorate_types::Put;

    use crate::state::{Operation, StateMachine, testing};

    fn state_ending_in(last_value: &'static str) -> StateMachine {
        let mut machine = testing::with_lease(1);
        for number in 0..=2048 {
            let value = if number == 2048 { last_value } else { "v" }.into();
            testing::run(
                &mut machine,
                Operation::Put(Put { key: format!("{number:04}").into(), value, ..Put::default() }),
            );
        }
        machine
    }

    fn slices(machine: &StateMachine, revision: u64) -> Vec<u64> {
        let slice = |after: Option<&_>| machine.reader().hash_slice(revision, after).unwrap();
        let all = successors(Some(slice(None)), |last| last.next.as_ref().map(|key| slice(Some(key))));
        all.map(|slice| slice.hash).collect()
    }

    #[test]
    fn a_slice_depends_only_on_its_own_pairs_at_the_revision() {
        let mut machine = state_ending_in("v");
        let revision = machine.reader().view().revision;
        let (own, other) = (slices(&machine, revision), slices(&state_ending_in("w"), revision));
        assert!(own[0] == other[0] && own[1] != other[1]);
        testing::put(&mut machine, "0007");
        assert_eq!(slices(&testing::through_snapshot(&machine), revision), own);
        assert_eq!(
            own,
            [12459908135246067782, 8183109184973008276],
            "a changed hash would stop members during an upgrade"
        );
    }
}
