//! The apply batch: uncommitted changes from consecutive log entries, on top of the committed state.
//!
//! Commands read the state only through the batch, so an entry sees the effects of all earlier ones,
//! committed or not. Batch boundaries therefore never affect an answer.

mod sweep;

use std::{collections::BTreeMap, iter, ops::Bound, sync::Arc};

use bytes::Bytes;
use quorate_types::{KeyRange, LeaseId, LogId, Revision};

pub(crate) use self::sweep::Sweep;
use super::budget::deletable_and_next;
use crate::state::{
    Applied, Command, Corruption, Membership, ReadError, Rules, apply,
    auth::rules::Facts,
    core::{Core, FoundKey, Walk},
    format::{
        block::{Record, RecordMeta, RecordReader},
        head::Head,
    },
    index::{Deleted, Index, leased::LeasedKeys},
    leases::{Leases, op::LeaseOp},
    times::RevisionTimes,
};

/// Changes that are applied but not committed. Dropping the batch discards them.
pub struct ApplyBatch {
    pub(crate) core: Arc<Core>,
    /// The head before the batch.
    pub(crate) base: Head,
    pub(crate) head: Head,
    pub(crate) membership: Option<Membership>,
    /// The new records, in order, except for those in `sweeps`.
    pub(crate) changes: Vec<Record>,
    /// The large deletes, in order. `by_key` and `leased` do not reflect them.
    pub(crate) sweeps: Vec<Sweep>,
    /// The changes to each key, as indexes into `changes`, in order.
    by_key: BTreeMap<Bytes, Vec<usize>>,
    /// The keys in `by_key` that are attached to a lease. With this index, expiring a lease visits only its
    /// own keys, not the whole batch. A member that is catching up can expire many leases in one batch.
    leased: LeasedKeys,
    /// The lease table after the batch.
    pub(crate) leases: Leases,
    pub(crate) lease_ops: Vec<LeaseOp>,
    /// The recorded times after the batch.
    pub(crate) times: RevisionTimes,
    /// The log indexes of the compactions that changed nothing.
    pub(crate) repeated_compactions: Vec<u64>,
    pub(crate) rules: Rules,
}

/// A point to which a batch can be rolled back.
pub(crate) struct Savepoint {
    head: Head,
    changes: usize,
    sweeps: usize,
    lease_ops: usize,
    leases: Leases,
}

impl ApplyBatch {
    pub(crate) fn new(core: Arc<Core>) -> ApplyBatch {
        let (base, leases, times) = {
            let published = core.published.read();
            (published.head, published.leases.clone(), published.times.clone())
        };
        ApplyBatch {
            core,
            base,
            head: base,
            membership: None,
            changes: Vec::new(),
            sweeps: Vec::new(),
            by_key: BTreeMap::new(),
            leased: LeasedKeys::default(),
            leases,
            lease_ops: Vec::new(),
            times,
            repeated_compactions: Vec::new(),
            rules: Rules::default(),
        }
    }

    /// Selects the rules for the commands that follow. A new batch has the newest rules.
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// Returns the last log entry applied, in this batch or before it.
    pub fn applied(&self) -> Option<LogId> {
        self.head.applied
    }

    /// Applies a command. `at` is its log entry, which must directly follow the last one applied.
    /// Deterministic: the answer depends only on the log up to `at`.
    pub fn apply(&mut self, at: LogId, command: &Command) -> Result<Applied, Corruption> {
        self.advance(at)?;
        apply::apply(self, at, command)
    }

    /// Applies an entry without a command, such as the blank one that begins a leader's term.
    pub fn apply_blank(&mut self, at: LogId) -> Result<(), Corruption> {
        self.advance(at)
    }

    /// Applies an entry that changes the membership. The state stores the bytes without decoding
    /// them.
    pub fn apply_membership(&mut self, at: LogId, membership: Bytes) -> Result<(), Corruption> {
        self.advance(at)?;
        self.membership = Some((at, membership));
        Ok(())
    }

    /// Sets the applied position to the next log entry. Fails if the entry does not follow the last
    /// one.
    fn advance(&mut self, at: LogId) -> Result<(), Corruption> {
        let applied = self.head.applied;
        let follows = match applied {
            None => at.index == 0,
            Some(applied) => at.index == applied.index + 1 && at.term >= applied.term,
        };
        if !follows {
            return Err(Corruption::LogGap { term: at.term, index: at.index, applied });
        }
        self.head.applied = Some(at);
        Ok(())
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        Savepoint {
            head: self.head,
            changes: self.changes.len(),
            sweeps: self.sweeps.len(),
            lease_ops: self.lease_ops.len(),
            leases: self.leases.clone(),
        }
    }

    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.head = savepoint.head;
        self.lease_ops.truncate(savepoint.lease_ops);
        self.leases = savepoint.leases;
        self.sweeps.truncate(savepoint.sweeps);
        while self.changes.len() > savepoint.changes {
            let Some(Record { meta, key, .. }) = self.changes.pop() else { return };
            let changes = self.by_key.entry(key.clone()).or_default();
            changes.pop();
            let lease = changes.last().map_or(0, |change| self.changes[*change].meta.lease);
            if changes.is_empty() {
                self.by_key.remove(&key);
            }
            self.leased.move_key(&key, meta.lease, lease);
        }
    }

    /// Adds a record to the batch.
    pub(crate) fn push(&mut self, record: Record) {
        let changes = self.by_key.entry(record.key.clone()).or_default();
        let old_lease = changes.last().map_or(0, |change| self.changes[*change].meta.lease);
        changes.push(self.changes.len());
        self.leased.move_key(&record.key, old_lease, record.meta.lease);
        self.changes.push(record);
    }

    pub(crate) fn push_lease_op(&mut self, op: LeaseOp) {
        self.leases.apply(&op);
        self.lease_ops.push(op);
    }

    /// Returns a lease's keys in order: as many as `deletes_left` allows a command to delete, plus one more
    /// so that the caller can tell whether any remain.
    pub(crate) fn keys_of_lease(&self, lease: LeaseId, deletes_left: u64) -> Vec<Bytes> {
        let published = self.core.published.read();
        let committed = self.unchanged_keys_of_lease(&published.index, lease, b"");
        let changed = deletable_and_next(self.changed_keys_of_lease(lease, b""), deletes_left);
        let mut keys: Vec<Bytes> = deletable_and_next(committed, deletes_left).chain(changed).collect();
        keys.sort();
        deletable_and_next(keys.into_iter(), deletes_left).collect()
    }

    /// Iterates over the keys of a lease that the batch has not touched, beginning at `from`.
    fn unchanged_keys_of_lease(
        &self,
        index: &Index,
        lease: LeaseId,
        from: &[u8],
    ) -> impl Iterator<Item = Bytes> {
        let is_swept = |key: &Bytes| self.sweeps.iter().any(|sweep| sweep.keys.contains(key));
        index
            .leased
            .keys_from(lease, from)
            .filter(move |key| !self.by_key.contains_key(key) && !is_swept(key))
    }

    /// Iterates over the keys of a lease that the batch has put, beginning at `from`.
    fn changed_keys_of_lease(&self, lease: LeaseId, from: &[u8]) -> impl Iterator<Item = Bytes> {
        let put = |key: &Bytes| self.found(key, self.by_key.get(key)?);
        self.leased
            .keys_from(lease, from)
            .filter(move |key| put(key).is_some_and(|put| self.sweep_of(key, &put.meta).is_none()))
    }

    /// Counts the keys of a lease. Unless the batch has a sweep, the time depends only on the size of the batch.
    pub(crate) fn count_keys_of_lease(&self, lease: LeaseId) -> usize {
        let published = self.core.published.read();
        if !self.sweeps.is_empty() {
            let unchanged = self.unchanged_keys_of_lease(&published.index, lease, b"");
            return unchanged.chain(self.changed_keys_of_lease(lease, b"")).count();
        }
        let was_attached = |key: &&Bytes| published.newest(key).is_some_and(|meta| meta.lease == lease);
        let changed = self.by_key.keys().filter(was_attached).count();
        published.index.leased.count(lease) - changed + self.leased.count(lease)
    }

    /// Looks up the newest version of a key. Returns `None` if it does not exist.
    pub(crate) fn find(&self, key: &Bytes) -> Option<FoundKey> {
        let found = match self.by_key.get(key) {
            Some(changes) => self.found(key, changes)?,
            None => FoundKey::committed(key.clone(), self.core.published.read().newest(key)?),
        };
        self.sweep_of(key, &found.meta).is_none().then_some(found)
    }

    /// Returns the sweep that has deleted a version of a key.
    fn sweep_of(&self, key: &[u8], version: &RecordMeta) -> Option<&Sweep> {
        self.sweeps.iter().find(|sweep| sweep.deletes(key, version))
    }

    /// Returns a key's version after the last of `changes`, or `None` if that change deleted the key.
    fn found(&self, key: &Bytes, changes: &[usize]) -> Option<FoundKey> {
        let change = *changes.last()?;
        let meta = self.changes[change].meta;
        (!meta.tombstone).then(|| FoundKey { key: key.clone(), meta, change: Some(change) })
    }

    /// Iterates over the keys in a range that exist at a revision, in order. [`Revision::MAX`] includes the
    /// command that is being applied.
    pub(crate) fn range<'a>(
        &'a self,
        keys: &'a KeyRange,
        revision: Revision,
    ) -> impl Iterator<Item = Result<FoundKey, Corruption>> + 'a {
        let matters = |sweep: &&Sweep| sweep.first.main <= revision && sweep.overlaps(keys);
        let sweeps: Vec<_> = self.sweeps.iter().filter(matters).collect();
        let is_swept =
            move |found: &FoundKey| sweeps.iter().any(|sweep| sweep.deletes(&found.key, &found.meta));
        self.range_without_sweeps(keys, revision).filter(move |found| !found.as_ref().is_ok_and(&is_swept))
    }

    fn range_without_sweeps<'a>(
        &'a self,
        keys: &'a KeyRange,
        revision: Revision,
    ) -> impl Iterator<Item = Result<FoundKey, Corruption>> + 'a {
        let until = move |(key, changes): (&'a Bytes, &'a Vec<usize>)| {
            let count = changes.partition_point(|change| self.changes[*change].meta.main <= revision);
            (count > 0).then(|| (key, &changes[..count]))
        };
        let mut changed = self.changed_keys(keys).filter_map(until).peekable();
        let mut committed = Walk::new(&self.core, keys, revision.min(self.base.revision), None).peekable();
        iter::from_fn(move || {
            loop {
                let next = changed.next_if(|(key, _)| match committed.peek() {
                    Some(Ok(committed)) => **key <= committed.key,
                    Some(Err(_)) => false,
                    None => true,
                });
                let Some((key, changes)) = next else {
                    return committed.next().map(|found| found.map_err(unexpected));
                };
                // The batch has changed this key, so its committed version is shadowed.
                committed
                    .next_if(|committed| committed.as_ref().is_ok_and(|committed| committed.key == *key));
                if let Some(found) = self.found(key, changes) {
                    return Some(Ok(found));
                }
            }
        })
    }

    /// Counts the existing keys in a range, and visits only those that the batch has changed. Returns `None` if a sweep
    /// overlaps the range.
    pub(crate) fn count(&self, keys: &KeyRange) -> Option<u64> {
        if self.sweeps.iter().any(|sweep| sweep.overlaps(keys)) {
            return None;
        }

        let published = self.core.published.read();
        let mut count = published.index.count(keys);
        for (key, newest) in self.newest_changes(keys) {
            count += u64::from(!newest.tombstone);
            count -= u64::from(published.newest(key).is_some());
        }
        Some(count)
    }

    /// Returns the existing keys in a range, unordered, or `None` if the range has more than `limit` keys.
    /// Deleted keys count until they are compacted: see [`ApplyBatch::uncompacted`].
    pub(crate) fn find_up_to(&self, keys: &KeyRange, limit: usize) -> Option<Vec<(Bytes, RecordMeta)>> {
        let published = self.core.published.read();
        let counted = self.uncompacted(&published.index, keys).take(limit + 1);
        let mut found: Vec<_> = counted.map(|(key, newest)| (Bytes::copy_from_slice(key), newest)).collect();
        if found.len() > limit {
            return None;
        }
        found.retain(|(_, newest)| !newest.tombstone);
        Some(found)
    }

    /// Counts the keys in a range, up to `limit`. Deleted keys count until they are compacted: see
    /// [`ApplyBatch::uncompacted`].
    pub(crate) fn count_up_to(&self, keys: &KeyRange, limit: usize) -> usize {
        let published = self.core.published.read();
        self.uncompacted(&published.index, keys).take(limit).count()
    }

    /// Counts the keys in a range that the command being applied has deleted. A sweep that overlaps the range
    /// counts in full.
    pub(crate) fn count_just_deleted(&self, keys: &KeyRange) -> usize {
        let newest = self.newest_changes(keys);
        let listed = newest.filter(|(_, meta)| meta.tombstone && meta.main > self.head.revision).count();
        let is_own = |sweep: &&Sweep| sweep.first.main > self.head.revision && sweep.overlaps(keys);
        listed + self.sweeps.iter().filter(is_own).map(|sweep| sweep.count as usize).sum::<usize>()
    }

    /// Iterates over the keys in a range, unordered, each with its newest change.
    ///
    /// A deleted key is included until the compact revision passes its deletion, regardless of when this
    /// member removes the record. All members therefore see the same keys.
    fn uncompacted<'a>(
        &'a self,
        index: &'a Index,
        keys: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a [u8], RecordMeta)> {
        index
            .range(keys, None, Revision::MAX, Deleted::Since(self.head.compact_revision))
            .filter(move |(key, _)| !self.by_key.contains_key(*key))
            .filter_map(|(key, newest)| Some((key, newest?)))
            .chain(self.newest_changes(keys))
            .map(|(key, newest)| {
                (key, self.sweep_of(key, &newest).map_or(newest, |sweep| RecordMeta::tombstone(sweep.first)))
            })
            .filter(move |(_, newest)| !newest.tombstone || newest.main >= self.head.compact_revision)
    }

    /// Iterates over the keys in a range that this batch has changed, each with its newest change.
    fn newest_changes<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = (&'a [u8], RecordMeta)> {
        self.changed_keys(keys)
            .filter_map(move |(key, changes)| Some((&key[..], self.changes[*changes.last()?].meta)))
    }

    fn changed_keys<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = (&'a Bytes, &'a Vec<usize>)> {
        let end = keys.end.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        // `BTreeMap::range` panics if the start is above the end.
        let bounds = (!keys.is_empty()).then_some((Bound::Included(&keys.start), end));
        bounds.into_iter().flat_map(|bounds| self.by_key.range::<Bytes, _>(bounds))
    }

    /// Creates a reader of committed records, for [`ApplyBatch::record`].
    pub(crate) fn record_reader(&self) -> RecordReader<'_> {
        RecordReader::new(&*self.core.engine)
    }

    /// Reads the record of a key that was found through this batch.
    pub(crate) fn record(&self, reader: &mut RecordReader, found: &FoundKey) -> Result<Record, Corruption> {
        match found.change {
            Some(change) => Ok(self.changes[change].clone()),
            None => self.core.record(reader, found, self.base.revision).map_err(unexpected),
        }
    }
}

impl Facts for ApplyBatch {
    fn leases(&self) -> &Leases {
        &self.leases
    }

    fn next_key_of(&self, lease: LeaseId, from: &[u8]) -> Option<Bytes> {
        let published = self.core.published.read();
        let unchanged = self.unchanged_keys_of_lease(&published.index, lease, from).next();
        unchanged.into_iter().chain(self.changed_keys_of_lease(lease, from).next()).min()
    }
}

/// Converts an error from a read at the newest revision. Compaction cannot affect that revision, so
/// any error means that the state is corrupt.
pub(crate) fn unexpected(error: ReadError) -> Corruption {
    match error {
        ReadError::Broken(corruption) => corruption,
        other => Corruption::Damaged(format!("the newest revision cannot be read: {other}")),
    }
}

#[cfg(test)]
mod tests;
