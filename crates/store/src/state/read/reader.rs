//! Reads of the committed state. They run on any thread, concurrently with apply, and each sees
//! exactly one revision.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use quorate_types::{
    Alarm, KeyRange, KeyValue, LeaseId, Limits, NodeId, Range, RangeResult, Revision, SessionSeq, SortBy,
};
use xxhash_rust::xxh3::Xxh3;

use super::{
    hash::{self, SliceHash},
    history,
    range::{self, AnswerLimits},
};
use crate::state::index::IndexUse;
use crate::state::{
    Auth, Caller, Corruption, CostEstimate, Denial, EventFilter, HistoryBounds, HistoryPage, HistoryPart,
    HistoryQuery, Hold, LockCall, Need, Operation, PairBytes, ReadError, Rules, View,
    apply::{
        budget::{estimate, pairs},
        value_reads::ValueReads,
    },
    auth::rules,
    core::{Core, FoundKey, SharedCore, Walk},
    format::block::RecordReader,
    index::Deleted,
    leases::{
        LeaseRecord, LeaseTimes,
        memory::{ResponseUse, TableUse},
        owners::{Holdings, OwnersPage},
    },
    snapshot::{PinnedSnapshot, SnapshotError},
    times::{RevisionTime, RevisionTimes},
};

/// How many times a read of the newest revision is retried when that revision is compacted during the read.
const RETRIES_MAX: usize = 3;

/// Maximum number of keys in a [`LeaseKeys`]. The keys are copied under a lock that blocks apply.
const LEASE_KEYS_MAX: usize = 10_000;

/// Maximum size of a [`LeaseKeys`]. gRPC libraries accept answers of up to 4 MiB by default.
const LEASE_KEYS_BYTES_MAX: usize = 3 << 20;

/// The overhead of a key in an answer.
const KEY_OVERHEAD_BYTES: usize = 8;

/// One page of the keys attached to a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseKeys {
    /// The keys, in order.
    pub keys: Vec<Bytes>,
    /// Whether more keys follow the last one.
    pub more: bool,
}

/// Reads the committed state. Cheap to clone, and still valid after a snapshot has replaced the
/// state.
#[derive(Clone)]
pub struct StateReader {
    pub(crate) shared: Arc<SharedCore>,
}

/// Selects one page of a scan.
#[derive(Clone, Debug)]
pub struct PageQuery<'a> {
    /// The range of the whole scan.
    pub keys: &'a KeyRange,
    /// The revision to read; 0 is the newest. For later pages, use the [`Page::revision`] of the first.
    pub revision: Revision,
    /// Start after this key: [`Page::next`] of the previous page.
    pub after: Option<Bytes>,
    /// Maximum bytes of keys and values. The first pair is returned even if it is larger.
    pub bytes_max: usize,
    pub keys_only: bool,
}

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The pairs, in key order.
    pub kvs: Vec<KeyValue>,
    /// The revision that was read.
    pub revision: Revision,
    /// The key after which the next page starts; `None` on the last page.
    pub next: Option<Bytes>,
}

/// A hash of all pairs that exist at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionHash {
    /// The xxh3-128 hash.
    pub hash: u128,
    pub revision: Revision,
    /// The number of keys that exist at that revision.
    pub keys: u64,
}

impl StateReader {
    /// Returns the current position of the state.
    pub fn view(&self) -> View {
        self.shared.core().published.read().view()
    }

    /// Returns the users and roles.
    pub fn auth(&self) -> Arc<Auth> {
        self.shared.core().published.read().leases.auth.clone()
    }

    pub fn is_auth_enabled(&self) -> bool {
        self.shared.is_auth_enabled.load(Ordering::Acquire)
    }

    /// Checks that the present state allows `caller` what it needs. To judge a read by permissions that are no
    /// older than its data, call this after the read.
    pub fn check(&self, caller: &Caller, need: Need) -> Result<(), Denial> {
        if !self.is_auth_enabled() || matches!(caller, Caller::Trusted) {
            return Ok(());
        }
        rules::check(&*self.shared.core().published.read(), caller, need)
    }

    /// Returns an estimate of the memory that the index of keys uses. It can differ between members, because
    /// each compacts at its own pace.
    pub fn index_bytes(&self) -> u64 {
        self.shared.core().published.read().index.bytes()
    }

    /// Returns how the index's memory divides between the keys and their history.
    pub fn index_use(&self) -> IndexUse {
        self.shared.core().published.read().index.memory()
    }

    /// Returns the estimated memory of the leases, sessions, claims, users and roles.
    pub fn table_use(&self) -> TableUse {
        self.shared.core().published.read().leases.memory()
    }

    /// Returns the memory of the stored responses, or `None` if `request` cannot add to it.
    pub fn response_use(&self, request: &SessionSeq) -> Option<ResponseUse> {
        self.shared.core().published.read().leases.response_use(request)
    }

    /// Returns whether the log entry `index`, which this member has just applied, repeated an earlier compaction.
    pub fn is_repeated_compaction(&self, index: u64) -> bool {
        self.shared.core().published.read().repeated_compactions.contains(&index)
    }

    /// Returns the recorded times of revisions.
    pub fn times(&self) -> RevisionTimes {
        self.shared.core().published.read().times.clone()
    }

    /// Notes in memory that the leader of `term` has found the present revision to be the newest at this time.
    pub fn note_time(&self, term: u64, unix_ms: u64) {
        let revision = self.view().revision;
        self.shared.noted_times.lock().note(term, RevisionTime { revision, unix_ms });
    }

    /// Returns the recorded times of the readable revisions, and those that were noted in `term`, in ascending order.
    pub fn known_times(&self, term: u64) -> Vec<RevisionTime> {
        let (recorded, oldest) = (self.times(), self.view().compact_revision);
        let mut times = self.shared.noted_times.lock().merged_with(&recorded, term);
        times.retain(|time| time.revision >= oldest);
        times
    }

    /// Hands written data to the operating system. Slow: see
    /// [`Engine::flush`](crate::storage::Engine::flush).
    pub fn flush(&self) -> Result<(), Corruption> {
        Ok(self.shared.core().engine.flush()?)
    }

    /// Returns the approximate size of the engine on disk, in bytes.
    pub fn size(&self) -> u64 {
        self.shared.core().engine.size()
    }

    /// Returns the size of a snapshot of the state, in bytes. The engine's files can be much larger: they
    /// retain deleted and overwritten data. Slow, because it reads the whole state.
    pub fn snapshot_size(&self) -> Result<u64, SnapshotError> {
        PinnedSnapshot::new(self.shared.core()).write(&mut io::sink())
    }

    /// Estimates the work of applying a command to this state. This visits as many keys as applying it.
    pub fn estimate_cost(&self, rules: Rules, op: &Operation) -> CostEstimate {
        estimate::estimate_cost(&self.shared.core(), rules, op)
    }

    /// Estimates the size of the pairs in the response to a command. This reads as many values as applying it.
    pub fn estimate_pair_bytes(&self, op: &Operation) -> u64 {
        pairs::estimate_pair_bytes(&self.shared.core(), op)
    }

    /// Returns what is known about the size of the pairs in the response to a command, without reading the engine. This
    /// can run on an async runtime's thread.
    pub fn known_pair_bytes(&self, op: &Operation) -> PairBytes {
        pairs::known_pair_bytes(&self.shared.core(), op)
    }

    /// Returns whether reading even one uncached value can take milliseconds.
    pub fn has_slow_reads(&self) -> bool {
        self.shared.core().engine.has_slow_reads()
    }

    /// Returns whether [`StateReader::range`] is expected to take only microseconds, so that it can run on an
    /// async runtime's thread.
    pub fn is_cheap(&self, range: &Range) -> bool {
        let core = self.shared.core();
        match range.keys.single() {
            Some(key) => !core.engine.has_slow_reads() || !may_need_engine(&core, key, range.revision),
            None => {
                let reads_values = !range.count_only && (!range.keys_only || range.sort_by == SortBy::Value);
                !reads_values && FewKeys::default().include(&core, &range.keys, range.revision)
            }
        }
    }

    /// Returns whether an operation can take much longer on the present state than one on single keys. It cannot if
    /// its ranges have only a few keys, as those of a lock do.
    pub fn is_expensive(&self, op: &Operation) -> bool {
        if !op.is_expensive() {
            return false;
        }
        let (core, mut few) = (self.shared.core(), FewKeys::default());
        op.copied_values() > 0
            || core.engine.has_slow_reads()
            || op.any_keys(&mut |keys, revision| !few.include(&core, keys, revision))
    }

    /// Returns whether applying an operation to the current state may need a slow engine read for a single
    /// key's value. Ranges and copied values are covered by [`StateReader::is_expensive`].
    pub fn may_read_slowly(&self, op: &Operation) -> bool {
        let core = self.shared.core();
        core.engine.has_slow_reads()
            && ValueReads(&|key, revision| may_need_engine(&core, key, revision)).any_in(op)
    }

    /// Reads a range. Pairs beyond `limits` are counted but not returned. The view reflects the instant at
    /// which the revision was picked. Check the request with [`crate::state::validate_range`] first.
    pub fn range(&self, range: &Range, limits: &Limits) -> Result<(RangeResult, View), ReadError> {
        self.cancellable_range(range, limits, || false)
    }

    /// Reads a range like [`StateReader::range`], but stops with [`ReadError::Cancelled`] once `is_cancelled`
    /// returns true. The callback is called for each key, value and step of a count, unless the range is a single key.
    pub fn cancellable_range(
        &self,
        range: &Range,
        limits: &Limits,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<(RangeResult, View), ReadError> {
        let check = || if is_cancelled() { Err(ReadError::Cancelled) } else { Ok(()) };
        let limits = AnswerLimits { pairs: limits.range_pairs_max, bytes: limits.range_bytes_max };
        self.at(range.revision, |core, revision, view| {
            let result = match range.keys.single() {
                Some(key) => select_one(core, range, key, revision)?,
                None => {
                    let mut reader = RecordReader::new(&*core.engine);
                    let walk = Walk::new(core, &range.keys, revision, None).in_order(range::order(range));
                    let count = range::is_page(range).then(|| walk.count_all(&check)).transpose()?;
                    let keys = walk.map(|found| found.and_then(|found| check().map(|()| found)));
                    let read = |found: &FoundKey| {
                        check()?;
                        core.record(&mut reader, found, revision)
                    };

                    match count {
                        Some(count) => range::select_page(range, limits, count, keys, read)?,
                        None => range::select(range, limits, keys, read)?,
                    }
                }
            };
            Ok((result, view))
        })
    }

    /// Protects a revision (0 means the newest) from compaction for the duration of a scan. Also returns the
    /// view at the moment the hold was taken.
    pub fn hold(&self, requested: Revision) -> Result<(Hold, View), ReadError> {
        let core = self.shared.core();
        let published = core.published.read();
        let (revision, view) = published.resolve(requested)?;
        Ok((published.holds.add(revision), view))
    }

    /// Protects all readable revisions, and all future ones, from compaction.
    pub fn hold_history(&self) -> (Hold, View) {
        let core = self.shared.core();
        let published = core.published.read();
        (published.holds.add(published.head.compact_revision), published.view())
    }

    /// Reads one page of a scan. Fails with [`ReadError::Compacted`] if the revision is compacted and has no
    /// [`Hold`].
    pub fn scan_page(&self, query: &PageQuery) -> Result<Page, ReadError> {
        let core = self.shared.core();
        if core.published.read().holds.contains(query.revision) {
            return page(&core, query, query.revision);
        }
        self.at(query.revision, |core, revision, _| page(core, query, revision))
    }

    /// Hashes all pairs that exist at a revision (0 means the newest). The hash is the same on all members
    /// that have applied the revision, regardless of their compaction progress.
    pub fn hash(&self, revision: Revision) -> Result<RevisionHash, ReadError> {
        self.at(revision, |core, revision, _| {
            let (hash, keys) = hash::whole(core, revision)?;
            Ok(RevisionHash { hash, revision, keys })
        })
    }

    /// Returns the greatest key that exists now.
    pub fn last_key(&self) -> Option<Bytes> {
        self.shared.core().published.read().index.last_key().map(Bytes::copy_from_slice)
    }

    /// Hashes a bounded number of the pairs that exist at a revision (0 means the newest), starting after a key.
    pub fn hash_slice(&self, revision: Revision, after: Option<&Bytes>) -> Result<SliceHash, ReadError> {
        self.at(revision, |core, revision, _| hash::slice(core, revision, after.cloned()))
    }

    /// Reads the events for `keys`, starting at revision `from`, until a bound is reached. Reads at least one
    /// revision, if there is one. Slow.
    ///
    /// # Errors
    /// Returns [`ReadError::Compacted`] if `from` is below the compact revision.
    pub fn history(
        &self,
        keys: &KeyRange,
        from: Revision,
        bounds: HistoryBounds,
    ) -> Result<HistoryPage, ReadError> {
        let filter = &EventFilter::new(keys.clone());
        let query = HistoryQuery { from, from_sub: 0, bounds, revision_bytes_max: usize::MAX, filter };
        Ok(self.history_part(&query)?.page)
    }

    /// Reads events like [`StateReader::history`], but can begin and end within a large revision.
    pub fn history_part(&self, query: &HistoryQuery) -> Result<HistoryPart, ReadError> {
        history::read(&self.shared.core(), query)
    }

    /// Returns a lease, or `None` if it does not exist or is ending.
    pub fn lease(&self, lease: LeaseId) -> Option<LeaseRecord> {
        self.shared.core().published.read().leases.get(lease)
    }

    /// Returns up to `limit` leases with ids above `after`, in id order, including leases that are ending.
    pub fn leases(&self, after: LeaseId, limit: usize) -> (Vec<LeaseRecord>, View) {
        let core = self.shared.core();
        let published = core.published.read();
        (published.leases.after(after).take(limit).collect(), published.view())
    }

    /// Examines `limit` leases with ids above `after`, and returns their owners.
    pub fn lease_owners(&self, after: LeaseId, limit: usize) -> OwnersPage {
        let leases = self.shared.core().published.read().leases.clone();
        leases.owners(after, limit)
    }

    /// Returns the leases and sessions that the user with this id does not own.
    pub fn held_by_others(&self, user: u64) -> Holdings {
        self.shared.core().published.read().leases.held_by_others(user)
    }

    /// Returns whether a lease has expired or been revoked, and still has keys to delete.
    pub fn is_ending(&self, lease: LeaseId) -> bool {
        self.shared.core().published.read().leases.record(lease).is_some_and(|record| record.is_ending())
    }

    /// Returns all leases, with the progress that the log has recorded for them.
    pub fn lease_times(&self) -> LeaseTimes {
        let leases = self.shared.core().published.read().leases.clone();
        leases.times()
    }

    /// Returns the calls that have claimed an entry in a lock's queue, and are still waiting.
    pub fn waiting_calls(&self) -> Vec<LockCall> {
        let claims = self.shared.core().published.read().leases.claims.clone();
        claims.waiting().collect()
    }

    /// Returns the memory used by all sessions' stored responses, in bytes.
    pub fn session_bytes(&self) -> u64 {
        self.shared.core().published.read().leases.response_bytes
    }

    /// Returns the number of leases, sessions included.
    pub fn lease_count(&self) -> usize {
        self.shared.core().published.read().leases.count()
    }

    pub fn session_count(&self) -> u64 {
        self.shared.core().published.read().leases.sessions
    }

    /// Returns how full the engine's write buffer is. At 1, apply waits.
    pub fn buffer_fill(&self) -> f64 {
        self.shared.core().engine.buffer_fill()
    }

    /// Returns the raised alarms and their members.
    pub fn alarms(&self) -> Vec<(Alarm, NodeId)> {
        self.shared.core().published.read().leases.alarms().collect()
    }

    pub fn lease_key_count(&self, lease: LeaseId) -> usize {
        self.shared.core().published.read().index.leased.count(lease)
    }

    /// Returns a lease's keys that sort after `after`, in order, as many as fit in one answer.
    pub fn keys_of_lease(&self, lease: LeaseId, after: &[u8]) -> LeaseKeys {
        let core = self.shared.core();
        let published = core.published.read();
        let mut page = LeaseKeys::default();
        let mut bytes = 0;
        for key in published.index.leased.keys_after(lease, after) {
            bytes += key.len() + KEY_OVERHEAD_BYTES;
            if page.keys.len() == LEASE_KEYS_MAX || bytes > LEASE_KEYS_BYTES_MAX {
                page.more = true;
                break;
            }
            page.keys.push(key);
        }
        page
    }

    /// Hashes all leases, sessions, stored responses, users and roles. The hash is the same on all
    /// members that have applied the same log entries.
    pub fn leases_hash(&self) -> (u128, View) {
        let (leases, view) = {
            let core = self.shared.core();
            let published = core.published.read();
            (published.leases.clone(), published.view())
        };
        let mut hasher = Xxh3::new();
        let mut encoded = Vec::new();
        for op in leases.ops() {
            op.encode(&mut encoded);
            hasher.update(&encoded);
            encoded.clear();
        }
        (hasher.digest128(), view)
    }

    /// Runs a read at a revision (0 means the newest). Retries if the newest revision is compacted in the
    /// meantime.
    fn at<T>(
        &self,
        requested: Revision,
        read: impl Fn(&Core, Revision, View) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let mut retries = 0;
        loop {
            let core = self.shared.core();
            let (revision, view) = core.published.read().resolve(requested)?;
            match read(&core, revision, view) {
                Err(ReadError::Compacted { .. }) if requested == 0 && retries < RETRIES_MAX => retries += 1,
                result => return result,
            }
        }
    }
}

/// Counts the keys of a request's ranges, for as long as they are few.
#[derive(Default)]
struct FewKeys {
    keys: usize,
    bytes: usize,
}

impl FewKeys {
    const KEYS_MAX: usize = 128;
    const BYTES_MAX: usize = 32 << 10;

    /// Adds the keys of a range, and returns whether they are still few. The keys of an earlier revision never are,
    /// because they are found among all deleted ones.
    fn include(&mut self, core: &Core, keys: &KeyRange, revision: Revision) -> bool {
        let published = core.published.read();
        let mut found = published.index.range(keys, None, published.index.revision, Deleted::Skip);
        revision == 0
            && found.all(|(key, _)| {
                (self.keys, self.bytes) = (self.keys + 1, self.bytes + key.len());
                self.keys <= Self::KEYS_MAX && self.bytes <= Self::BYTES_MAX
            })
    }
}

/// Returns whether a key's value at a revision (0 means the newest) may have to be read from the engine.
fn may_need_engine(core: &Core, key: &[u8], revision: Revision) -> bool {
    let published = core.published.read();
    revision != 0 || (published.cache.get(key).is_none() && published.index.newest(key).is_some())
}

fn page(core: &Core, query: &PageQuery, revision: Revision) -> Result<Page, ReadError> {
    let mut reader = RecordReader::new(&*core.engine);
    let (mut kvs, mut bytes) = (Vec::<KeyValue>::new(), 0);
    for found in Walk::new(core, query.keys, revision, query.after.clone()).while_held() {
        let found = found?;
        let pair = match query.keys_only {
            true => found.meta.to_pair(found.key, Bytes::new()),
            false => core.record(&mut reader, &found, revision)?.into_pair(),
        };
        bytes += range::size(&pair);
        if bytes > query.bytes_max
            && let Some(last) = kvs.last()
        {
            let next = Some(last.key.clone());
            return Ok(Page { kvs, revision, next });
        }
        kvs.push(pair);
    }
    Ok(Page { kvs, revision, next: None })
}

/// A faster [`range::select`] for the most common request: a single key.
fn select_one(core: &Core, range: &Range, key: &Bytes, revision: Revision) -> Result<RangeResult, ReadError> {
    let version = core.find(key, revision)?.filter(|version| range::matches(range, &version.meta));
    let Some(version) = version else { return Ok(RangeResult::default()) };
    let kvs = if range.count_only {
        Vec::new()
    } else if range.keys_only {
        vec![version.meta.to_pair(key.clone(), Bytes::new())]
    } else {
        vec![core.load(version, revision)?.into_pair()]
    };
    Ok(RangeResult { kvs, count: 1, more: false })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::{
        state::{StateMachine, testing},
        storage::MemoryEngine,
    };

    #[test]
    fn a_cancelled_range_stops_at_the_next_key_or_value() {
        let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).unwrap();
        for key in ["a", "b", "c"] {
            testing::put(&mut machine, key);
        }
        let all = Range::new(KeyRange::all());
        // The range counts its keys in one step, and then visits three keys and their values.
        for cancel_at in 1..=7 {
            let checks = Cell::new(0);
            let read = machine.reader().cancellable_range(&all, &Limits::default(), || {
                checks.set(checks.get() + 1);
                checks.get() >= cancel_at
            });
            assert!(matches!(read, Err(ReadError::Cancelled)));
            assert_eq!(checks.get(), cancel_at);
        }
    }
}
