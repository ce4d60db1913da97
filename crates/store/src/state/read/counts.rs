//! Counts the keys that follow a page, without visiting them again for every page.
//!
//! Each page of a listing reports how many keys are left. The keys at a revision never change, so the first count leaves
//! *checkpoints* behind: some of the keys, each with the number of keys from there to the end. Later pages count only up
//! to the next checkpoint.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::{KeyRange, Revision};

use crate::state::{
    ReadError,
    core::{Core, FoundKey},
};

/// The number of keys from one checkpoint to the next.
const STRIDE_KEYS: u64 = 512;

/// Maximum size of all checkpoints. At this size they are discarded, and each running listing counts once more.
const CHECKPOINTS_BYTES_MAX: usize = 4 << 20;

/// The revision of a listing, and the end of its range. All its pages have these in common.
type ListingId = (Revision, Option<Bytes>);

/// A key, with the number of keys from it to the end of the range, itself included.
#[derive(Clone)]
struct Checkpoint {
    key: Box<[u8]>,
    rest: u64,
}

/// The checkpoints of recent listings. Those of one listing are in key order, and begin with the first key that was counted.
#[derive(Default)]
pub(crate) struct Checkpoints {
    by_listing: BTreeMap<ListingId, Vec<Checkpoint>>,
    /// The size of all checkpoints that were added, including those that have been replaced.
    bytes: usize,
}

impl Checkpoints {
    /// Returns the listing's checkpoints from `key` on, or `None` if its keys have not been counted from there.
    fn ahead_of(&self, listing: &ListingId, key: &[u8]) -> Option<&[Checkpoint]> {
        let all = self.by_listing.get(listing)?;
        let is_counted = *all.first()?.key <= *key;
        is_counted.then(|| &all[all.partition_point(|checkpoint| *checkpoint.key < *key)..])
    }

    fn add(&mut self, listing: ListingId, checkpoints: Vec<Checkpoint>) {
        let key_bytes: usize = checkpoints.iter().map(|checkpoint| checkpoint.key.len()).sum();
        let end_bytes = listing.1.as_ref().map_or(0, Bytes::len);
        let bytes = size_of::<ListingId>() + end_bytes + size_of_val(&checkpoints[..]) + key_bytes;
        if self.bytes + bytes > CHECKPOINTS_BYTES_MAX {
            *self = Checkpoints::default();
        }

        self.bytes += bytes;
        self.by_listing.insert(listing, checkpoints);
    }
}

/// Counts the keys that `walk` has left. It must be an unfiltered walk over `keys` at `revision`.
pub(super) fn count_rest(
    core: &Core,
    keys: &KeyRange,
    revision: Revision,
    walk: impl Iterator<Item = Result<FoundKey, ReadError>>,
) -> Result<u64, ReadError> {
    let mut walk = walk.peekable();
    let Some(Ok(first)) = walk.peek() else { return count_until(walk, None) };

    // The end is copied, because it is a slice of the whole request.
    let listing = (revision, keys.end.as_deref().map(Bytes::copy_from_slice));
    let known = core.checkpoints.lock().ahead_of(&listing, &first.key).map(|ahead| ahead.first().cloned());
    if let Some(next) = known {
        return count_until(walk, next);
    }

    let (mut passed, mut count) = (Vec::new(), 0_u64);
    for found in walk {
        let found = found?;
        if count.is_multiple_of(STRIDE_KEYS) {
            passed.push((Box::from(&*found.key), count));
        }
        count += 1;
    }

    if count > STRIDE_KEYS {
        let checkpoints = passed.into_iter().map(|(key, before)| Checkpoint { key, rest: count - before });
        core.checkpoints.lock().add(listing, checkpoints.collect());
    }
    Ok(count)
}

/// Counts the keys of `walk`, but visits none beyond the checkpoint.
fn count_until(
    walk: impl Iterator<Item = Result<FoundKey, ReadError>>,
    checkpoint: Option<Checkpoint>,
) -> Result<u64, ReadError> {
    let mut count = 0;
    for found in walk {
        let found = found?;
        if let Some(Checkpoint { key, rest }) = &checkpoint
            && **key == *found.key
        {
            return Ok(count + rest);
        }
        count += 1;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, sync::Arc};

    use quorate_types::{Delete, Limits, Op, OpResult, Range, RangeResult, Txn};

    use super::*;
    use crate::{
        state::{Operation, Plan, StateMachine, testing::run},
        storage::MemoryEngine,
    };

    const KEYS: u64 = 10 * STRIDE_KEYS;
    const PAGE_KEYS: u64 = 100;

    fn key(number: u64) -> Bytes {
        format!("k/{number:05}").into()
    }

    fn filled() -> StateMachine {
        let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).unwrap();
        let then_ops = (0..KEYS).map(|number| Op::put(key(number), "v")).collect();
        run(&mut machine, Operation::Txn(Txn { then_ops, ..Txn::default() }));
        machine
    }

    fn page(from: u64, to: u64, revision: Revision) -> Range {
        Range { revision, limit: PAGE_KEYS, ..Range::new(KeyRange::interval(key(from), Some(key(to)))) }
    }

    /// Reads a page in one of the ways that the APIs use, and calls the last argument for each key or value that it visits.
    type Read = fn(&StateMachine, Range, &dyn Fn() -> bool) -> RangeResult;

    const READS: [Read; 2] = [
        |machine, range, visit| {
            machine.reader().cancellable_range(&range, &Limits::default(), visit).unwrap().0
        },
        |machine, range, visit| {
            let state = machine.reader();
            let txn = Operation::Txn(Txn { then_ops: vec![Op::Range(range)], ..Txn::default() });
            let results = Plan::of(&txn).unwrap().evaluate(&state, &state.view(), visit).unwrap();
            match results.with_pairs([]).results.pop() {
                Some(OpResult::Range(result)) => result,
                other => panic!("expected a range: {other:?}"),
            }
        },
    ];

    #[test]
    fn a_later_page_visits_few_keys_and_counts_all() {
        for read in READS {
            let mut machine = filled();
            assert_eq!(read(&machine, page(0, KEYS, 0), &|| false).count, KEYS);
            let keys = KeyRange::interval(key(1000), Some(key(2000)));
            run(&mut machine, Operation::Delete(Delete { keys, prev_kv: false }));

            for from in (PAGE_KEYS..KEYS).step_by(PAGE_KEYS as usize) {
                let visits = Cell::new(0);
                let result = read(&machine, page(from, KEYS, 2), &|| {
                    visits.set(visits.get() + 1);
                    false
                });

                assert_eq!((result.count, result.more), (KEYS - from, from + PAGE_KEYS < KEYS));
                assert_eq!(result.kvs[0].key, key(from));
                assert!(visits.get() <= 2 * PAGE_KEYS + STRIDE_KEYS + 1, "{visits:?} from {from}");
            }
        }
    }

    #[test]
    fn a_count_is_not_reused_for_another_revision_end_or_earlier_start() {
        for read in READS {
            let mut machine = filled();
            run(&mut machine, Operation::Delete(Delete { keys: KeyRange::key(key(3000)), prev_kv: false }));

            for (from, to, revision) in
                [(2000, KEYS, 2), (0, KEYS, 2), (0, 4000, 2), (0, KEYS, 3), (9, 4000, 3)]
            {
                let count = read(&machine, page(from, to, revision), &|| false).count;
                assert_eq!(count, to - from - u64::from(revision == 3));
            }
        }
    }
}
