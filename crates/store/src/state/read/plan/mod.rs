//! Reads the answer to a transaction outside of apply, so that its size delays no write.
//!
//! There are two uses. A transaction that only reads is evaluated here entirely, and needs no log entry. A write
//! with a [deferred](crate::state::Outcome::Deferred) answer has been applied already, and its pairs are read from
//! the history. Each change of a revision has a position, so a read can see exactly the changes that the
//! transaction had made before it.

use quorate_types::{KeyRange, KeyValue, OpResult, Range, RangeResult, Revision, TxnResult};

use super::{
    listing::{Check, Counts, Listing, Moment, Query},
    range,
    reader::StateReader,
};
use crate::state::{
    EtcdOp, EtcdTxn, Operation, ReadError, View,
    apply::{ANSWER_BYTES_MAX, PAIR_OVERHEAD_BYTES, txn::holds},
    core::{Core, Walk},
    format::block::{RecordId, RecordReader},
};

/// An answer up to this size is read at once. A larger one is left in listings.
const SMALL_ANSWER_BYTES_MAX: usize = 256 << 10;

/// The maximum number of pairs in one answer that are not sorted by key. Each takes 16 bytes until it is sent.
pub(crate) const SORTED_KEYS_MAX: usize = 3_000_000;

/// The reads of a put, a delete or a transaction.
#[derive(Clone, Debug)]
pub struct Plan {
    txn: EtcdTxn,
    /// Whether ranges count all their keys regardless of filters, and are never cut short.
    is_etcd: bool,
}

/// The results of a transaction, whose pairs may have yet to be read.
#[derive(Clone, Debug)]
pub struct Results {
    result: TxnResult,
    /// The pairs of each result that is not a transaction, in order. Empty if `result` has all pairs.
    listings: Vec<Option<Listing>>,
}

impl From<TxnResult> for Results {
    fn from(result: TxnResult) -> Results {
        Results { result, listings: Vec::new() }
    }
}

impl Results {
    /// Iterates over the listings that have yet to be read, in the order of the results. None is empty.
    pub fn listings(&self) -> impl Iterator<Item = &Listing> {
        self.listings.iter().flatten()
    }

    /// Returns the results. `pairs` has an element for each of [`Results::listings`].
    pub fn with_pairs(mut self, pairs: impl IntoIterator<Item = Vec<KeyValue>>) -> TxnResult {
        if self.listings.is_empty() {
            return self.result;
        }
        let unread =
            leaves(&mut self.result).into_iter().zip(&self.listings).filter(|(_, pairs)| pairs.is_some());
        for ((leaf, _), mut pairs) in unread.zip(pairs) {
            match leaf {
                OpResult::Put(previous) => *previous = pairs.pop(),
                OpResult::Delete(delete) => delete.prev_kvs = pairs,
                OpResult::Range(range) => range.kvs = pairs,
                OpResult::Txn(_) => {}
            }
        }
        self.result
    }
}

/// Returns the results that are not transactions, in the order in which their operations ran.
fn leaves(result: &mut TxnResult) -> Vec<&mut OpResult> {
    let all = result.results.iter_mut().flat_map(|result| match result {
        OpResult::Txn(nested) => leaves(nested),
        leaf => vec![leaf],
    });
    all.collect()
}

/// Removes from the results of a write all that [`Plan::complete`] reads.
pub(crate) fn drop_pairs(result: &mut TxnResult) {
    for leaf in leaves(result) {
        match leaf {
            OpResult::Put(previous) => *previous = None,
            OpResult::Delete(delete) => delete.prev_kvs = Vec::new(),
            OpResult::Range(range) => *range = RangeResult::default(),
            OpResult::Txn(_) => {}
        }
    }
}

/// Returns the number of keys that an operation has changed.
fn changes(result: &OpResult) -> u32 {
    match result {
        OpResult::Put(_) => 1,
        OpResult::Delete(delete) => delete.deleted as u32,
        OpResult::Range(_) => 0,
        OpResult::Txn(nested) => nested.results.iter().map(changes).sum(),
    }
}

impl Plan {
    /// Returns `None` for an operation that has no pairs in its answer.
    pub fn of(op: &Operation) -> Option<Plan> {
        Some(Plan { txn: EtcdTxn::of(op)?, is_etcd: matches!(op, Operation::EtcdTxn(_)) })
    }

    pub(crate) fn txn(&self) -> &EtcdTxn {
        &self.txn
    }

    /// Whether a range asks for a particular revision.
    pub fn names_revision(&self) -> bool {
        self.txn.any(&|op| matches!(op, EtcdOp::Range(read) if read.range.revision != 0))
    }

    /// Evaluates a transaction that only reads, on the state at `view`. Get the view from
    /// [`StateReader::hold_history`].
    pub fn evaluate(
        &self,
        state: &StateReader,
        view: &View,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Results, ReadError> {
        let check = || if is_cancelled() { Err(ReadError::Cancelled) } else { Ok(()) };
        let result = decide(&state.shared.core(), &self.txn, view, &check)?;
        self.read(state, result, view.revision, &check)
    }

    /// Reads the deferred answer of a write that has brought the state to `revision`. Call
    /// [`StateReader::hold_history`] before the write is applied.
    pub fn complete(
        &self,
        state: &StateReader,
        result: TxnResult,
        revision: Revision,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Results, ReadError> {
        let check = || if is_cancelled() { Err(ReadError::Cancelled) } else { Ok(()) };
        let has_written = result.results.iter().any(|result| changes(result) > 0);
        self.read(state, result, revision - u64::from(has_written), &check)
    }

    /// Fills in the counts of a transaction that began at revision `base`, and its pairs if they are few.
    fn read(
        &self,
        state: &StateReader,
        mut result: TxnResult,
        base: Revision,
        check: Check,
    ) -> Result<Results, ReadError> {
        let mut reading = Reading {
            state,
            check,
            is_etcd: self.is_etcd,
            now: Moment { revision: base, changes: 0 },
            range_bytes_left: ANSWER_BYTES_MAX,
            opened: Vec::new(),
            listings: Vec::new(),
        };
        reading.txn(&self.txn, &mut result)?;
        let results = Results { result, listings: reading.listings };
        Ok(match read_if_small(state, &results)? {
            Some(pairs) => results.with_pairs(pairs).into(),
            None => results,
        })
    }
}

/// Evaluates the compares of a transaction that only reads. Returns its results, with every range empty.
fn decide(core: &Core, txn: &EtcdTxn, view: &View, check: Check) -> Result<TxnResult, ReadError> {
    let mut succeeded = true;
    let mut reader = RecordReader::new(&*core.engine);
    for compare in &txn.compares {
        let keys = Walk::new(core, &compare.keys, view.revision, None).while_held();
        let keys = keys.map(|found| check().and(found));
        succeeded =
            succeeded && holds(compare, keys, |found| core.record(&mut reader, found, view.revision))?;
    }
    let result = |op: &EtcdOp| match op {
        EtcdOp::Txn(nested) => decide(core, nested, view, check).map(OpResult::Txn),
        EtcdOp::Range(read) => {
            view.check(read.range.revision)?;
            Ok(OpResult::Range(RangeResult::default()))
        }
        EtcdOp::Put(_) | EtcdOp::Delete(_) => unreachable!("the transaction only reads"),
    };
    Ok(TxnResult { succeeded, results: txn.branch(succeeded).iter().map(result).collect::<Result<_, _>>()? })
}

/// Reads all listings, unless they exceed [`SMALL_ANSWER_BYTES_MAX`].
fn read_if_small(state: &StateReader, results: &Results) -> Result<Option<Vec<Vec<KeyValue>>>, ReadError> {
    let (mut all, mut bytes_left) = (Vec::new(), SMALL_ANSWER_BYTES_MAX);
    for listing in results.listings() {
        let is_few = listing.left() * PAIR_OVERHEAD_BYTES <= bytes_left;
        let pairs = if is_few { read_within(state, listing, &mut bytes_left)? } else { Vec::new() };
        if pairs.len() < listing.left() {
            return Ok(None);
        }
        all.push(pairs);
    }
    Ok(Some(all))
}

/// Reads the first pairs of a listing that fit into `bytes_left`, and deducts them.
fn read_within(
    state: &StateReader,
    listing: &Listing,
    bytes_left: &mut usize,
) -> Result<Vec<KeyValue>, ReadError> {
    let (mut listing, mut pairs) = (listing.clone(), Vec::new());
    while listing.left() > 0 {
        for pair in listing.next_page(state, SMALL_ANSWER_BYTES_MAX)? {
            let Some(left) = bytes_left.checked_sub(PAIR_OVERHEAD_BYTES + range::size(&pair)) else {
                return Ok(pairs);
            };
            *bytes_left = left;
            pairs.push(pair);
        }
    }
    Ok(pairs)
}

/// Follows a transaction through the operations that it ran, and opens a listing for each that returns pairs.
struct Reading<'a> {
    state: &'a StateReader,
    check: Check<'a>,
    is_etcd: bool,
    /// The state before the next operation.
    now: Moment,
    /// The room for the ranges of a native transaction.
    range_bytes_left: usize,
    /// The large ranges so far. A transaction that repeats one counts and sorts it only once.
    opened: Vec<(Listing, Counts)>,
    listings: Vec<Option<Listing>>,
}

impl Reading<'_> {
    /// A range with this many keys is worth remembering.
    const LARGE_KEYS_MIN: u64 = 64;

    fn txn(&mut self, txn: &EtcdTxn, result: &mut TxnResult) -> Result<(), ReadError> {
        // A session may hold the answer to another request under the same number. Nothing is read for that.
        let mut ops = txn.branch(result.succeeded).iter();
        let other = EtcdTxn::default();
        for result in &mut result.results {
            let listing = match (ops.next(), &mut *result) {
                (op, OpResult::Txn(result)) => {
                    self.txn(if let Some(EtcdOp::Txn(nested)) = op { nested } else { &other }, result)?;
                    continue;
                }
                (Some(EtcdOp::Put(put)), _) if put.put.prev_kv => {
                    Some(self.previous(KeyRange::key(put.put.key.clone()))?)
                }
                (Some(EtcdOp::Delete(delete)), _) if delete.prev_kv => {
                    Some(self.previous(delete.keys.clone())?)
                }
                (Some(EtcdOp::Range(read)), OpResult::Range(result)) => {
                    Some(self.range(&read.range, read.sorts_page, result)?)
                }
                _ => None,
            };
            self.listings.push(listing.filter(|listing| listing.left() > 0));
            self.now.changes += changes(result);
        }
        Ok(())
    }

    fn previous(&mut self, keys: KeyRange) -> Result<Listing, ReadError> {
        Ok(self.open(Query { range: Range::new(keys), at: self.now, sorts_page: false })?.0)
    }

    fn range(
        &mut self,
        range: &Range,
        sorts_page: bool,
        result: &mut RangeResult,
    ) -> Result<Listing, ReadError> {
        if range.revision > self.now.revision {
            return Err(ReadError::FutureRevision { requested: range.revision, current: self.now.revision });
        }
        let at = if range.revision == 0 { self.now } else { Moment { revision: range.revision, changes: 0 } };
        let (mut listing, counts) = self.open(Query { range: range.clone(), at, sorts_page })?;
        if !self.is_etcd {
            let fit = read_within(self.state, &listing, &mut self.range_bytes_left)?;
            listing.truncate(fit.len());
        }
        result.count = if self.is_etcd { counts.all } else { counts.matching };
        result.more = !range.count_only && counts.matching > listing.left() as u64;
        Ok(listing)
    }

    fn open(&mut self, query: Query) -> Result<(Listing, Counts), ReadError> {
        if let Some(same) = self.opened.iter().find(|(listing, _)| *listing.query() == query) {
            return Ok(same.clone());
        }
        let (listing, counts) = Listing::open(&self.state.shared.core(), query, self.check)?;
        if counts.all >= Reading::LARGE_KEYS_MIN {
            self.opened.push((listing.clone(), counts));
            let bytes: usize = self.opened.iter().map(|(listing, _)| listing.bytes()).sum();
            if bytes > SORTED_KEYS_MAX * size_of::<RecordId>() {
                return Err(ReadError::TooManySorted { actual: bytes / size_of::<RecordId>() });
            }
        }
        Ok((listing, counts))
    }
}

#[cfg(test)]
mod tests;
