//! Filtering, sorting and limiting keys, for reads and for ranges inside a transaction.
//!
//! Unless the answer is a page, all keys are processed one at a time. A heap holds at most `limit` candidates for the
//! answer, so memory is bounded by the size of the answer and not by that of the range.

use std::{cmp::Ordering, collections::BinaryHeap};

use bytes::Bytes;
use quorate_types::{KeyValue, Range, RangeResult, SortBy};

use crate::state::{
    core::FoundKey,
    format::block::{Record, RecordMeta},
    index::tree::Order,
};

/// Limits on one answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AnswerLimits {
    pub pairs: usize,
    /// The maximum bytes of keys and values. The first pair is returned even if it is larger.
    pub bytes: usize,
}

impl AnswerLimits {
    /// Returns the maximum number of pairs in the answer to `range`.
    fn pairs_for(&self, range: &Range) -> usize {
        match usize::try_from(range.limit).unwrap_or(usize::MAX) {
            _ if range.count_only => 0,
            0 => self.pairs,
            requested => requested.min(self.pairs),
        }
    }
}

/// Returns whether a range asks only for its count and for its first keys, in the [order] of the index. Such a *page* is
/// read without visiting the other keys.
pub(crate) fn is_page(range: &Range) -> bool {
    (range.sort_by == SortBy::Key || range.count_only) && !range.has_revision_bounds()
}

/// Returns the order in which to walk over a range. Unless the range is sorted by key, that order breaks its ties.
pub(crate) fn order(range: &Range) -> Order {
    if range.sort_by == SortBy::Key && range.descending { Order::Descending } else { Order::Ascending }
}

/// Returns whether a key passes the range's revision filters.
pub(crate) fn matches(range: &Range, meta: &RecordMeta) -> bool {
    let within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    within(meta.modified, range.min_mod_revision, range.max_mod_revision)
        && within(meta.create, range.min_create_revision, range.max_create_revision)
}

/// Selects the pairs that answer a range request. `keys` are the existing keys of the range, in
/// order. `read` fetches the records that the answer needs.
pub(crate) fn select<E>(
    range: &Range,
    limits: AnswerLimits,
    keys: impl Iterator<Item = Result<FoundKey, E>>,
    mut read: impl FnMut(&FoundKey) -> Result<Record, E>,
) -> Result<RangeResult, E> {
    let limit = limits.pairs_for(range);
    let (mut heap, mut held_bytes, mut key_bytes, mut count) = (BinaryHeap::new(), 0, 0, 0);
    for found in keys {
        let found = found?;
        if !matches(range, &found.meta) {
            continue;
        }
        count += 1;
        if limit == 0 {
            continue;
        }
        let candidate = Candidate::new(range, found, &mut read)?;
        if heap.len() == limit && heap.peek().is_some_and(|last| candidate >= *last) {
            continue;
        }
        held_bytes += candidate.held_bytes();
        key_bytes += candidate.found.key.len();
        heap.push(candidate);
        // Keep dropping the last candidate in sort order while the others alone reach the pair limit or the
        // byte limit. `pairs` would not read it.
        while let Some((last, last_key)) = heap.peek().map(|last| (last.held_bytes(), last.found.key.len()))
            && (heap.len() > limit
                || (heap.len() > 1 && held_bytes - last >= limits.bytes)
                || (heap.len() > 2 && key_bytes - last_key > limits.bytes))
        {
            held_bytes -= last;
            key_bytes -= last_key;
            heap.pop();
        }
    }
    let kvs = pairs(heap.into_sorted_vec(), range.keys_only, limits.bytes, read)?;
    let more = !range.count_only && count > kvs.len() as u64;
    Ok(RangeResult { kvs, count, more })
}

/// A faster [`select`] for a [page](is_page) of a range that has `count` keys. `keys` must be in the page's [order].
pub(crate) fn select_page<E>(
    range: &Range,
    limits: AnswerLimits,
    count: u64,
    keys: impl Iterator<Item = Result<FoundKey, E>>,
    mut read: impl FnMut(&FoundKey) -> Result<Record, E>,
) -> Result<RangeResult, E> {
    let (mut kvs, mut bytes) = (Vec::new(), 0);
    for found in keys.take(limits.pairs_for(range)) {
        let found = found?;
        let pair = if range.keys_only {
            found.meta.to_pair(found.key, Bytes::new())
        } else {
            read(&found)?.into_pair()
        };
        bytes += size(&pair);
        if bytes > limits.bytes && !kvs.is_empty() {
            break;
        }
        kvs.push(pair);
    }

    let more = !range.count_only && count > kvs.len() as u64;
    Ok(RangeResult { kvs, count, more })
}

/// Reads the pairs of the answer, up to `bytes_max`, but always at least one pair.
fn pairs<E>(
    candidates: Vec<Candidate>,
    keys_only: bool,
    bytes_max: usize,
    mut read: impl FnMut(&FoundKey) -> Result<Record, E>,
) -> Result<Vec<KeyValue>, E> {
    let (mut kvs, mut bytes) = (Vec::with_capacity(candidates.len()), 0);
    for Candidate { found, order_by, .. } in candidates {
        let pair = match order_by {
            _ if keys_only => found.meta.to_pair(found.key, Bytes::new()),
            OrderBy::Value(value) => found.meta.to_pair(found.key, value),
            _ => read(&found)?.into_pair(),
        };
        bytes += size(&pair);
        if bytes > bytes_max && !kvs.is_empty() {
            break;
        }
        kvs.push(pair);
    }
    Ok(kvs)
}

/// Returns the size of a pair as limits count it: the bytes of its key and value.
pub(crate) fn size(pair: &KeyValue) -> usize {
    pair.key.len() + pair.value.len()
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum OrderBy {
    Key(Bytes),
    Number(u64),
    Value(Bytes),
}

/// A key that may be part of the answer. Candidates are ordered as in the answer.
#[derive(PartialEq, Eq)]
struct Candidate {
    order_by: OrderBy,
    descending: bool,
    found: FoundKey,
}

impl Candidate {
    fn new<E>(
        range: &Range,
        found: FoundKey,
        read: impl FnOnce(&FoundKey) -> Result<Record, E>,
    ) -> Result<Self, E> {
        let order_by = match range.sort_by {
            SortBy::Key => OrderBy::Key(found.key.clone()),
            SortBy::Version => OrderBy::Number(found.meta.version),
            SortBy::CreateRevision => OrderBy::Number(found.meta.create),
            SortBy::ModRevision => OrderBy::Number(found.meta.modified),
            // Copied, because a slice would keep its whole block in memory.
            SortBy::Value => OrderBy::Value(Bytes::copy_from_slice(&read(&found)?.value)),
        };
        Ok(Candidate { order_by, descending: range.descending, found })
    }

    /// Bytes that the candidate keeps in memory. Counted only when sorting by value.
    fn held_bytes(&self) -> usize {
        match &self.order_by {
            OrderBy::Value(value) => value.len() + self.found.key.len(),
            _ => 0,
        }
    }
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = self.order_by.cmp(&other.order_by);
        let order = if self.descending { order.reverse() } else { order };
        order.then_with(|| self.found.key.cmp(&other.found.key))
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
