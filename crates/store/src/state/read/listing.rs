//! Reads the pairs of one range page by page, in the requested order, however many they are.
//!
//! A listing by ascending or descending key needs no memory between pages. Any other order needs the id of each record.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::{KeyValue, Range, Revision, SortBy};

use super::{range, reader::StateReader};
use crate::state::{
    ReadError,
    core::{Core, FoundKey, Walk},
    format::block::{RecordId, RecordMeta, RecordReader},
};

/// The memory that a pair takes in a page, in addition to its key and value.
const PAIR_BYTES: usize = 128;

/// A page with up to this many pairs looks for them in the cache. For more, the misses would cost too much.
const CACHED_PAIRS_MAX: usize = 1024;

/// The total size of the pieces of values that are compared at a time, when sorting by value.
const SORT_BYTES: usize = 16 << 20;

/// Returns an error once the caller has stopped waiting.
pub(super) type Check<'a> = &'a dyn Fn() -> Result<(), ReadError>;

/// The state that a read sees: a revision, and the first changes of the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Moment {
    pub revision: Revision,
    pub changes: u32,
}

/// A range read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Query {
    /// The range. Its revision is ignored.
    pub range: Range,
    pub at: Moment,
    /// See [`EtcdRange::sorts_page`](crate::state::EtcdRange::sorts_page).
    pub sorts_page: bool,
}

/// The pairs of a range that have yet to be read. A clone reads the same pairs again.
///
/// Keep a [`Hold`](crate::state::Hold) while reading, or a compaction can make the next page fail.
#[derive(Clone, Debug)]
pub struct Listing {
    query: Arc<Query>,
    /// The records in the order of the answer, unless that is the order of their keys.
    sorted: Option<Arc<Vec<RecordId>>>,
    len: usize,
    taken: usize,
    /// The key of the last pair that was taken.
    after: Option<Bytes>,
    /// The expected size of a pair in the next page.
    pair_bytes: usize,
}

/// The number of keys in a range.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub all: u64,
    /// The keys that pass the revision filters.
    pub matching: u64,
}

impl Query {
    fn walk<'a>(&'a self, core: &'a Core, after: Option<Bytes>) -> Walk<'a> {
        let walk = Walk::new(core, &self.range.keys, self.at.revision, after);
        walk.in_order(range::order(&self.range)).after_changes(self.at.changes).while_held()
    }

    /// Returns the number by which a key is sorted. It is the same for all keys if another step orders them.
    fn rank(&self, meta: &RecordMeta) -> u64 {
        let rank = match self.range.sort_by {
            SortBy::Key | SortBy::Value => 0,
            SortBy::Version => meta.version,
            SortBy::CreateRevision => meta.create,
            SortBy::ModRevision => meta.modified,
        };
        if self.range.descending { !rank } else { rank }
    }

    /// Sorts records that are in key order. Those that compare equal stay in that order.
    fn sort(
        &self,
        core: &Core,
        mut ranked: Vec<(u64, RecordId)>,
        check: Check,
    ) -> Result<Vec<RecordId>, ReadError> {
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut ids: Vec<_> = ranked.into_iter().map(|(_, id)| id).collect();
        if self.range.sort_by == SortBy::Value {
            self.sort_by_value(core, &mut ids, check)?;
        }
        Ok(ids)
    }

    /// Sorts by the first bytes of the values, and then each run of equal ones by the next bytes. The values
    /// together may not fit into memory.
    fn sort_by_value(&self, core: &Core, ids: &mut [RecordId], check: Check) -> Result<(), ReadError> {
        let mut reader = RecordReader::new(&*core.engine);
        let mut unsorted = vec![(ids, 0)];
        while let Some((mut ids, offset)) = unsorted.pop() {
            let width = (SORT_BYTES / ids.len().max(1)).max(16);
            let mut pieces = Vec::with_capacity(ids.len());
            for id in &*ids {
                check()?;
                let value = core.stored(&mut reader, *id, self.at.revision)?.value;
                pieces.push((Box::<[u8]>::from(&value[offset..value.len().min(offset + width)]), *id));
            }
            pieces.sort_by(
                |(one, _), (other, _)| if self.range.descending { other.cmp(one) } else { one.cmp(other) },
            );
            for equal in pieces.chunk_by(|(one, _), (other, _)| one == other) {
                let run;
                (run, ids) = ids.split_at_mut(equal.len());
                run.iter_mut().zip(equal).for_each(|(id, (_, sorted))| *id = *sorted);
                if equal.len() > 1 && equal[0].0.len() == width {
                    unsorted.push((run, offset + width));
                }
            }
        }
        Ok(())
    }
}

impl Listing {
    /// Counts the keys of a range, and sorts them if necessary.
    pub(super) fn open(core: &Core, query: Query, check: Check) -> Result<(Listing, Counts), ReadError> {
        let range = &query.range;
        let limit = match range.limit {
            _ if range.count_only => 0,
            0 => u64::MAX,
            limit => limit,
        };
        let sorts = limit > 0 && range.sort_by != SortBy::Key;
        let candidates_max = if query.sorts_page { limit.saturating_add(1) } else { u64::MAX };
        let (mut counts, mut ranked) = (Counts::default(), Vec::new());
        let walk = query.walk(core, None);

        // Looking up a single key is faster than counting it.
        if range::is_page(range) && range.keys.single().is_none() {
            let all = walk.count_all(check)?;
            counts = Counts { all, matching: all };
        } else {
            for found in walk {
                let meta = check().and(found)?.meta;
                counts.all += 1;
                if range::matches(range, &meta) {
                    counts.matching += 1;
                    if sorts && counts.matching <= candidates_max {
                        ranked.push((query.rank(&meta), meta.id()));
                    }
                }
            }
        }

        let len = counts.matching.min(limit) as usize;
        let sorted = sorts.then(|| query.sort(core, ranked, check)).transpose()?.map(|mut ids| {
            ids.truncate(len);
            ids.shrink_to_fit();
            Arc::new(ids)
        });
        let query = Arc::new(query);
        Ok((Listing { query, sorted, len, taken: 0, after: None, pair_bytes: 2 * PAIR_BYTES }, counts))
    }

    /// Returns the number of pairs that have yet to be read.
    pub fn left(&self) -> usize {
        self.len - self.taken
    }

    /// Returns the memory that the listing and its clones take together.
    pub fn bytes(&self) -> usize {
        self.sorted.as_ref().map_or(0, |ids| size_of_val(&ids[..]))
    }

    /// Whether both listings are known to have the same pairs left.
    pub fn is_same(&self, other: &Listing) -> bool {
        Arc::ptr_eq(&self.query, &other.query) && (self.len, self.taken) == (other.len, other.taken)
    }

    pub(super) fn query(&self) -> &Query {
        &self.query
    }

    /// Drops all but the next `count` pairs.
    pub(super) fn truncate(&mut self, count: usize) {
        self.len = self.len.min(self.taken + count);
    }

    /// Reads the next pairs: at least one if any are left, and otherwise at most twice `bytes`.
    pub fn next_page(&mut self, state: &StateReader, bytes: usize) -> Result<Vec<KeyValue>, ReadError> {
        let core = state.shared.core();
        let pairs = loop {
            let count = (bytes / self.pair_bytes).max(1).min(self.left());
            // The size of a value is unknown until it is read, so a page can turn out too large.
            match self.read(&core, count, 2 * bytes)? {
                Some(pairs) => break pairs,
                None => self.pair_bytes *= 4,
            }
        };
        if let Some(last) = pairs.last() {
            self.pair_bytes = PAIR_BYTES + pairs.iter().map(range::size).sum::<usize>() / pairs.len();
            self.after = Some(Bytes::copy_from_slice(&last.key));
            self.taken += pairs.len();
        }
        Ok(pairs)
    }

    /// Reads the next `count` pairs. Returns `None` if they are several, and exceed `bytes_max`.
    fn read(&self, core: &Core, count: usize, bytes_max: usize) -> Result<Option<Vec<KeyValue>>, ReadError> {
        let bytes_max = if count > 1 { bytes_max } else { usize::MAX };
        if let Some(sorted) = &self.sorted {
            core.published.read().check_held_or_readable(self.query.at.revision)?;
            let records = sorted[self.taken..][..count].iter().map(|id| (*id, None)).collect();
            return self.read_records(core, records, bytes_max);
        }
        let Some(keys) = self.next_keys(core, count, bytes_max)? else { return Ok(None) };
        if self.query.range.keys_only {
            return Ok(Some(
                keys.into_iter().map(|found| found.meta.to_pair(found.key, Bytes::new())).collect(),
            ));
        }
        let record = |found: FoundKey| (found.meta.id(), (count <= CACHED_PAIRS_MAX).then_some(found.key));
        self.read_records(core, keys.into_iter().map(record).collect(), bytes_max)
    }

    fn next_keys(
        &self,
        core: &Core,
        count: usize,
        bytes_max: usize,
    ) -> Result<Option<Vec<FoundKey>>, ReadError> {
        let matches = |found: &FoundKey| range::matches(&self.query.range, &found.meta);
        let found =
            self.query.walk(core, self.after.clone()).filter(|found| found.as_ref().map_or(true, matches));
        let (mut keys, mut bytes) = (Vec::with_capacity(count), 0);
        for found in found.take(count) {
            let found = found?;
            bytes += found.key.len();
            if bytes > bytes_max {
                return Ok(None);
            }
            keys.push(found);
        }
        Ok(Some(keys))
    }

    /// Reads records, each with the key under which to try the cache.
    ///
    /// They are read in the order in which they are stored, so that each block is loaded once. They are copied
    /// into one buffer, because a slice would keep its whole block in memory.
    fn read_records(
        &self,
        core: &Core,
        records: Vec<(RecordId, Option<Bytes>)>,
        bytes_max: usize,
    ) -> Result<Option<Vec<KeyValue>>, ReadError> {
        let mut stored_order: Vec<_> = (0..records.len()).collect();
        stored_order.sort_unstable_by_key(|position| records[*position].0);

        // A buffer that had to grow would be copied again and again. The first page has no estimate worth trusting.
        let expected_bytes = if self.taken == 0 { 0 } else { records.len() * self.pair_bytes };
        let mut buffer = Vec::with_capacity(expected_bytes.min(bytes_max));

        let mut reader = RecordReader::new(&*core.engine);
        let mut spans = vec![(RecordMeta::tombstone(RecordId::default()), [0; 3]); records.len()];
        for position in stored_order {
            let (id, key) = &records[position];
            let cached = key.as_ref().and_then(|key| core.cached(key, *id));
            let record = cached.map_or_else(|| core.stored(&mut reader, *id, self.query.at.revision), Ok)?;
            let start = buffer.len();
            buffer.extend_from_slice(&record.key);
            if !self.query.range.keys_only {
                buffer.extend_from_slice(&record.value);
            }
            if buffer.len() > bytes_max {
                return Ok(None);
            }
            spans[position] = (record.meta, [start, start + record.key.len(), buffer.len()]);
        }
        let buffer = Bytes::from(buffer);
        let pair = |(meta, [key, value, end]): (RecordMeta, [usize; 3])| {
            meta.to_pair(buffer.slice(key..value), buffer.slice(value..end))
        };
        Ok(Some(spans.into_iter().map(pair).collect()))
    }
}
