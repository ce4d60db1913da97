//! Counts the keys of a range at any revision.
//!
//! The index knows how many keys a range has now, so a count visits only those that have been created or deleted since its
//! revision. If they are many, it takes several steps, and each page of a listing would repeat them. But the keys at a
//! revision never change, so each step leaves a *checkpoint* behind: a key, with the number of keys from there to the end.
//! Later pages count only up to the next checkpoint.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_types::KeyRange;

use crate::state::{ReadError, format::block::RecordId};

/// Maximum size of all checkpoints. At this size they are discarded, and each running listing counts once more.
const CHECKPOINTS_BYTES_MAX: usize = 4 << 20;

/// The estimated memory of a checkpoint or a listing, apart from its key.
const OVERHEAD_BYTES: usize = 128;

/// The first change that a listing does not see, and the end of its range. All its pages have these in common.
type ListingId = (RecordId, Option<Bytes>);

/// The checkpoints of recent listings.
#[derive(Default)]
pub(crate) struct Checkpoints {
    /// For some keys of each listing, the number of keys from there to the end of the range.
    by_listing: BTreeMap<ListingId, BTreeMap<Bytes, u64>>,
    /// The size of all checkpoints that were added, including those that have been replaced.
    bytes: usize,
}

impl Checkpoints {
    /// Returns the listing's first checkpoint from `key` on.
    fn next(&self, listing: &ListingId, key: &Bytes) -> Option<(Bytes, u64)> {
        let (key, rest) = self.by_listing.get(listing)?.range::<Bytes, _>(key..).next()?;
        Some((key.clone(), *rest))
    }

    fn add(&mut self, (moment, end): ListingId, checkpoints: Vec<(Bytes, u64)>) {
        let keys = checkpoints.iter().map(|(key, _)| key).chain(&end);
        let bytes: usize = keys.map(|key| OVERHEAD_BYTES + key.len()).sum();
        if self.bytes + bytes > CHECKPOINTS_BYTES_MAX {
            *self = Checkpoints::default();
        }

        // The end is copied, because it is a slice of the whole request.
        let listing = (moment, end.as_deref().map(Bytes::copy_from_slice));
        self.bytes += bytes;
        self.by_listing.entry(listing).or_default().extend(checkpoints);
    }
}

/// Counts the keys that existed just before the change `moment`. `step` counts the first keys of a range, and returns the
/// key at which it has stopped, unless it has reached the end.
pub(crate) fn count(
    checkpoints: &Mutex<Checkpoints>,
    keys: &KeyRange,
    moment: RecordId,
    step: impl Fn(&KeyRange) -> Result<(u64, Option<Bytes>), ReadError>,
) -> Result<u64, ReadError> {
    let listing = (moment, keys.end.clone());
    let known = checkpoints.lock().next(&listing, &keys.start);
    let (end, beyond) = known.map_or((keys.end.clone(), 0), |(key, rest)| (Some(key), rest));

    let (mut uncounted, mut count, mut passed) = (KeyRange { start: keys.start.clone(), end }, 0, Vec::new());
    loop {
        let (more, next) = step(&uncounted)?;
        count += more;

        let Some(next) = next else { break };
        passed.push((next.clone(), count));
        uncounted.start = next;
    }

    let total = count + beyond;
    if !passed.is_empty() {
        let passed = passed.into_iter().map(|(key, before)| (key, total - before)).collect();
        checkpoints.lock().add(listing, passed);
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, sync::Arc};

    use quorate_types::{Delete, Limits, Op, OpResult, Range, RangeResult, Revision, Txn};

    use super::*;
    use crate::{
        state::{Operation, Plan, StateMachine, core::CHUNK_KEYS, testing::run},
        storage::MemoryEngine,
    };

    const KEYS: u64 = 5 * CHUNK_KEYS as u64;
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

    /// Reads a page in one of the ways that the APIs use. Calls the last argument for each key, value or step of a count.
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

    /// Returns the result of a read, and the number of keys, values and steps that it has needed.
    fn visited(read: Read, machine: &StateMachine, range: Range) -> (RangeResult, u64) {
        let visits = Cell::new(0);
        let result = read(machine, range, &|| {
            visits.set(visits.get() + 1);
            false
        });
        (result, visits.get())
    }

    fn delete(machine: &mut StateMachine, from: u64, to: u64) {
        let keys = KeyRange::interval(key(from), Some(key(to)));
        run(machine, Operation::Delete(Delete { keys, prev_kv: false }));
    }

    #[test]
    fn a_work_queue_visits_no_key_beyond_its_job() {
        for read in READS {
            let mut machine = filled();
            delete(&mut machine, 0, 2000);

            for job in 2000..2010 {
                let taken_at = machine.reader().view().revision;
                delete(&mut machine, job, job + 1);

                for (revision, first) in [(0, job + 1), (taken_at, job)] {
                    let head = Range { limit: 1, ..page(0, KEYS, revision) };
                    let tail = Range { descending: true, ..head.clone() };
                    let count = Range { count_only: true, ..head.clone() };

                    for (range, expected) in [(head, Some(first)), (tail, Some(KEYS - 1)), (count, None)] {
                        let (result, visits) = visited(read, &machine, range);
                        assert_eq!(result.kvs.first().map(|kv| kv.key.clone()), expected.map(key));
                        assert_eq!((result.count, result.more), (KEYS - first, expected.is_some()));
                        assert!(visits <= 3, "{visits}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_later_page_of_deleted_keys_counts_them_in_one_step() {
        for read in READS {
            let mut machine = filled();
            delete(&mut machine, 1000, KEYS);
            let count = |from| visited(read, &machine, Range { count_only: true, ..page(from, KEYS, 2) });
            assert_eq!(count(0).1, 5);

            for from in (PAGE_KEYS..KEYS).step_by(PAGE_KEYS as usize) {
                let (result, steps) = count(from);
                assert_eq!((result.count, steps), (KEYS - from, 1));
            }
        }
    }

    #[test]
    fn a_descending_page_merges_existing_and_deleted_keys_across_chunks() {
        for read in READS {
            let mut machine = filled();
            for from in (0..300).step_by(14) {
                delete(&mut machine, from, from + 7);
            }

            let result =
                read(&machine, Range { descending: true, limit: 250, ..page(10, 290, 2) }, &|| false);
            assert!(result.kvs.iter().map(|kv| kv.key.clone()).eq((40..290).rev().map(key)));
            assert_eq!((result.count, result.more), (280, true));
        }
    }

    #[test]
    fn a_count_is_not_reused_for_another_revision_or_end() {
        for read in READS {
            let mut machine = filled();
            delete(&mut machine, 3000, 3001);
            delete(&mut machine, 0, KEYS);

            for (from, to, revision) in
                [(2000, KEYS, 2), (0, KEYS, 2), (0, 4000, 2), (0, KEYS, 3), (9, 4000, 3)]
            {
                let count = read(&machine, page(from, to, revision), &|| false).count;
                assert_eq!(count, to - from - u64::from(revision == 3));
            }
        }
    }
}
