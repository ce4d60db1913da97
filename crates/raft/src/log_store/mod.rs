//! openraft's log storage on top of a [`RaftLog`].
//!
//! This layer encodes and decodes entries, caches recent ones in decoded form, and tracks which
//! entries are durable, because the state must never be ahead of the log on disk (hazard H3 in ADR 0002).
//!
//! Old entries are read from disk on the calling task. Replication and apply read about [`READ_BYTES_MAX`] at a time.
//! There are no retries: a read error, or a gap between two entries, is returned as an error and stops the member.
//! Entries that were truncated or purged are no gap. Replication gets an empty list for them (hazard H12 in ADR 0002).

mod cache;
mod durable;
mod forks;

use std::{
    collections::{BTreeSet, VecDeque},
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::Arc,
};

use futures::{Stream, TryStreamExt, stream};
use openraft::{
    OptionalSend,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
};
use parking_lot::Mutex;
use quorate_common::env::delay_sync;
use quorate_store::log::{Completion, RaftLog};
use quorate_telemetry::{
    stages::{Histogram, Stage, Stages},
    trace::Tracer,
};
use quorate_types::{LogId, NodeId, mutant::Mutant};
use tokio::{sync::oneshot, task::coop::consume_budget, time::Instant};

pub use self::forks::Commitment;
use self::{cache::EntryCache, durable::Unsynced};
use super::{
    codec::{self, log_id, log_vote, raft_log_id, raft_vote},
    health::Stopwatch,
    read_lease::{Cause, ReadLeases},
    snapshots::SnapshotStore,
    spans::entry_span,
    types::{Entry, EntryPayload, RaftLogId, TypeConfig, Vote},
};

/// The approximate maximum size of one read. It bounds both messages to peers and the batches
/// loaded from disk to be applied.
pub const READ_BYTES_MAX: usize = 1 << 20;

/// The largest entry that is kept in memory while it waits to be applied. A larger one is replaced by a blank entry,
/// and read again when its turn comes.
const READ_AHEAD_ENTRY_BYTES: usize = 8 << 10;

/// Adapts the log to openraft's storage traits. All clones share it. Only openraft's core writes to it.
#[derive(Clone)]
pub struct LogStore {
    log: Arc<dyn RaftLog>,
    recent: Arc<Mutex<Recent>>,
    snapshots: Option<Arc<SnapshotStore>>,
    on_vote: Option<OnVote>,
    read_leases: Option<Arc<ReadLeases>>,
    stages: Arc<Stages>,
    syncs: Stopwatch,
    votes: Stopwatch,
    tracer: Tracer,
}

type OnVote = Arc<dyn Fn() -> io::Result<()> + Send + Sync>;

/// In-memory state for the newest entries.
struct Recent {
    cache: EntryCache,
    unsynced: Unsynced,
    /// The (last index, start time) of each uncommitted append, used to measure commit latency. Admission
    /// control bounds their number, even on a leader without a quorum.
    uncommitted: VecDeque<(u64, Instant)>,
}

impl LogStore {
    /// Creates a store that keeps about `cache_bytes` of recent entries in decoded form.
    pub fn new(log: Arc<dyn RaftLog>, cache_bytes: usize) -> Self {
        let recent = Recent {
            cache: EntryCache::new(cache_bytes),
            unsynced: Unsynced::new(),
            uncommitted: VecDeque::new(),
        };
        let recent = Arc::new(Mutex::new(recent));
        LogStore {
            log,
            recent,
            snapshots: None,
            on_vote: None,
            read_leases: None,
            stages: Arc::default(),
            syncs: Stopwatch::default(),
            votes: Stopwatch::default(),
            tracer: Tracer::default(),
        }
    }

    /// Makes the store stop purging while a damaged snapshot in `snapshots` awaits replacement.
    /// openraft is unaware of the damage, and would otherwise purge entries that no usable snapshot covers.
    pub fn with_snapshots(self, snapshots: Arc<SnapshotStore>) -> Self {
        LogStore { snapshots: Some(snapshots), ..self }
    }

    /// Makes the store record the latencies of syncs and commits in `stages`.
    pub fn with_stages(self, stages: Arc<Stages>) -> Self {
        LogStore { stages, ..self }
    }

    /// Makes the log record the duration of each of its writes, sync included, in `times`.
    pub fn with_write_times(self, times: Arc<Histogram>) -> Self {
        self.log.time_commits(Box::new(move |commit| {
            let began = Instant::now();
            delay_sync();
            commit();
            times.record_time(began.elapsed());
        }));
        self
    }

    /// Makes the store, and the applier that uses it, record spans for the entries of traced writes.
    pub fn with_tracer(self, tracer: Tracer) -> Self {
        LogStore { tracer, ..self }
    }

    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    /// Makes the store void the member's lease before it stores a vote or a membership.
    pub fn with_read_leases(self, read_leases: Arc<ReadLeases>) -> Self {
        LogStore { read_leases: Some(read_leases), ..self }
    }

    fn void_lease(&self, cause: Cause) {
        if let Some(leases) = &self.read_leases {
            leases.void(cause);
        }
    }

    /// Calls `on_vote` after each vote is on disk, and before any other member learns of it.
    pub fn on_vote(self, on_vote: impl Fn() -> io::Result<()> + Send + Sync + 'static) -> Self {
        LogStore { on_vote: Some(Arc::new(on_vote)), ..self }
    }

    /// Waits until the entry `id`, which must be in the log, is on this member's disk. The entry
    /// must not be applied until then.
    pub async fn wait_durable(&self, id: RaftLogId) -> io::Result<()> {
        let durable = {
            let mut recent = self.recent.lock();
            if self.log.state().last.is_none_or(|last| last.index < id.index()) {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{id} is not in the log")));
            }
            recent.unsynced.wait_for(id.index())
        };
        durable.await
    }

    /// Waits until everything that was written before this call is on disk.
    pub async fn barrier(&self) -> io::Result<()> {
        completed(|done| self.log.sync(done)).await
    }

    /// Times the writes of entries and votes, until they are on disk.
    pub fn syncs(&self) -> &Stopwatch {
        &self.syncs
    }

    /// Times the writes of votes alone.
    pub fn votes(&self) -> &Stopwatch {
        &self.votes
    }

    /// Starts a sync that changes nothing, to measure the disk.
    pub fn probe(&self) {
        let lap = self.syncs.begin(0);
        // The periodic sync reports a log that has failed.
        let _ = self.log.probe(Box::new(move |_| drop(lap)));
    }

    /// Purges the log up to `last`, which a snapshot from the leader covers, and waits until the
    /// purge is durable. The next entry follows `last`.
    pub async fn continue_after(&self, last: RaftLogId) -> io::Result<()> {
        self.purge_upto(last)?;
        self.barrier().await
    }

    fn purge_upto(&self, upto: RaftLogId) -> io::Result<()> {
        let mut recent = self.recent.lock();
        self.log.purge(log_id(upto))?;
        recent.cache.purge(upto.index());

        // A snapshot covers these appends, so their commit time is unknown.
        while recent.uncommitted.pop_front_if(|(last, _)| *last <= upto.index()).is_some() {}
        Ok(())
    }

    /// Whether the log may be purged up to `upto`. Purging is suspended while the snapshot is damaged, unless
    /// `upto` is beyond the last entry. In that case a newly installed snapshot covers `upto`, and the log
    /// must resume after it.
    fn may_purge(&self, upto: RaftLogId) -> bool {
        let is_damaged = self.snapshots.as_ref().is_some_and(|snapshots| snapshots.needs_replacement());
        !is_damaged || self.log.state().last.is_none_or(|last| last.index < upto.index())
    }

    /// Whether the log has lost `entry`, which this member acknowledged to the leader identified by `vote`.
    /// Returns false if this member has since voted in a later term, because a newer leader may have
    /// truncated the entry.
    pub fn has_forgotten(&self, entry: RaftLogId, vote: &Vote) -> bool {
        let state = self.log.state();
        let is_outdated = state.vote.is_some_and(|own| own.term > vote.leader_id.term);
        let is_missing = state.last.is_none_or(|last| last.index < entry.index());
        is_missing && !is_outdated
    }

    /// Returns the term of this member's latest vote, if that vote is for `candidate`. A vote counts as soon
    /// as its write is submitted, which is before any other member learns of it.
    pub fn term_of_vote_for(&self, candidate: NodeId) -> Option<u64> {
        let vote = self.log.state().vote?;
        (vote.node_id == candidate).then_some(vote.term)
    }

    /// The last vote, which may not be on disk yet.
    pub fn vote(&self) -> Option<Vote> {
        self.log.state().vote.map(raft_vote)
    }

    /// The term of the last vote, or 0.
    pub fn term(&self) -> u64 {
        self.log.state().vote.map_or(0, |vote| vote.term)
    }

    /// Returns the voters with which the cluster was founded, unless that entry has been purged.
    pub fn founders(&self) -> Option<BTreeSet<NodeId>> {
        match &self.read(0..1, 0).ok()?.first()?.payload {
            EntryPayload::Membership(membership) => Some(membership.voter_ids().collect()),
            _ => None,
        }
    }

    pub fn last(&self) -> Option<LogId> {
        self.log.state().last
    }

    /// The size of the log on disk, in bytes.
    pub fn size(&self) -> u64 {
        self.log.size()
    }

    /// The size of the entries that wait for the disk, in bytes.
    pub fn queued_bytes(&self) -> usize {
        self.log.queued_bytes()
    }

    /// Records the commit latency of all pending appends up to `index`.
    pub fn record_commit(&self, index: u64) {
        let mut recent = self.recent.lock();
        while let Some((_, began)) = recent.uncommitted.pop_front_if(|(last, _)| *last <= index) {
            self.stages.record(Stage::Commit, began.elapsed());
        }
    }

    /// Syncs and closes the log. This call blocks.
    pub fn close(&self) -> io::Result<()> {
        self.log.close()
    }

    /// Restores an entry that `entries_stream` has returned. That stream replaces large entries with blank ones to
    /// save memory, so a blank entry is read from the log again. Any other entry is returned unchanged.
    pub fn load(&self, entry: Entry) -> io::Result<Entry> {
        let Entry { log_id: id, payload: EntryPayload::Blank } = entry else { return Ok(entry) };
        let stored = self.read(id.index()..id.index() + 1, 0)?.pop().filter(|stored| stored.log_id == id);
        stored.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("{id} is not in the log")))
    }

    /// Reads the entries of `range`, up to the last one in the log. Stops after `bytes_max`, but
    /// returns at least one entry.
    pub(super) fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.recent.lock().cache.read(&range, bytes_max) {
            return Ok(entries);
        }

        let undecodable = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let records = self.log.read(range, bytes_max)?;
        records.into_iter().map(codec::from_record).collect::<Result<_, _>>().map_err(undecodable)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // At startup, openraft replays the log with these calls and never yields to the runtime. Yield here, so that
        // the member can still answer probes.
        consume_budget().await;

        let purged = self.log.state().purged;
        let mut range = half_open(&range);
        // openraft also asks for purged entries here. They are skipped.
        range.start = range.start.max(purged.map_or(0, |purged| purged.index + 1));

        if range.is_empty() { Ok(Vec::new()) } else { self.read(range, usize::MAX) }
    }

    /// Reads entries for replication. Returns none if the first one has been truncated or purged.
    ///
    /// openraft does not wait for the replication tasks of a deposed leader before it changes the log, and
    /// they read before they check who leads. An error would stop the member, whereas an empty answer lets the
    /// task reach that check (hazard H12 in ADR 0002).
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }

        let is_purged = || self.log.state().purged.is_some_and(|purged| start <= purged.index);
        match self.read(start..end, READ_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && is_purged() => Ok(Vec::new()),
            Ok(entries) if entries.first().is_some_and(|entry| entry.log_id.index() != start) => {
                Err(io::Error::new(io::ErrorKind::NotFound, format!("entry {start} is not in the log")))
            }
            read => read,
        }
    }

    /// Reads entries to be applied. openraft keeps up to 2,048 of them in memory, whatever their size (hazard H17 in
    /// ADR 0002). A blank entry therefore stands in for each large one, until [`LogStore::load`] replaces it.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let reader = self.clone();
        let chunks = stream::try_unfold(half_open(&range), move |range| {
            let next = next_chunk(&reader, range);
            async move { next }
        });

        let entries = chunks.map_ok(|chunk| stream::iter(chunk.into_iter().map(blank_if_large).map(Ok)));
        Box::pin(entries.try_flatten())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }
}

fn blank_if_large(entry: Entry) -> Entry {
    let is_large =
        matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.size() > READ_AHEAD_ENTRY_BYTES);
    if is_large { Entry { payload: EntryPayload::Blank, ..entry } } else { entry }
}

/// Reads the next entries of a range, and returns them with the rest of the range. `None` at the
/// end. The range may extend beyond the last entry, but must not begin with purged entries.
fn next_chunk(reader: &LogStore, range: Range<u64>) -> io::Result<Option<(Vec<Entry>, Range<u64>)>> {
    if range.is_empty() {
        return Ok(None);
    }

    let entries = reader.read(range.clone(), READ_BYTES_MAX)?;
    let Some(last) = entries.last() else { return Ok(None) };
    let rest = last.log_id.index() + 1..range.end;
    Ok(Some((entries, rest)))
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.log.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(raft_log_id),
            last_log_id: state.last.map(raft_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        // Void the lease first, because the vote may let another member lead.
        self.void_lease(Cause::Vote);

        let _laps = (self.syncs.begin(0), self.votes.begin(0));
        if Mutant::VoteNotPersisted.is_on() {
            self.log.save_vote(log_vote(*vote), Box::new(drop))?;
        } else {
            completed(|done| self.log.save_vote(log_vote(*vote), done)).await?;
        }

        self.on_vote.as_ref().map_or(Ok(()), |on_vote| on_vote())
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        committed.map_or(Ok(()), |at| self.log.save_committed(log_id(at)))
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        if Mutant::CommittedPositionForgotten.is_on() {
            return Ok(None);
        }
        Ok(self.log.state().committed.map(raft_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // A membership takes effect when it is appended, and its voters may have promised nothing.
        let entries: Vec<Entry> = entries.into_iter().collect();
        if entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_))) {
            self.void_lease(Cause::Membership);
        }

        let mut callback = Some(callback);
        if Mutant::AcknowledgedBeforeDurable.is_on()
            && let Some(callback) = callback.take()
        {
            callback.io_completed(Ok(()));
        }

        // The log calls `done` after the sync. Only then does openraft count this member towards the quorum.
        let began = Instant::now();
        let stages = self.stages.clone();
        let spans: Vec<_> =
            entries.iter().filter_map(|entry| entry_span(&self.tracer, "sync log", entry)).collect();
        let records: Vec<_> = entries.iter().map(codec::to_record).collect();
        let lap = self.syncs.begin(records.iter().map(|record| record.payload.len()).sum());
        let done = move |result: io::Result<()>| {
            drop((spans, lap));
            if result.is_ok() {
                stages.record(Stage::LogSync, began.elapsed());
            }
            if let Some(callback) = callback {
                callback.io_completed(result);
            }
        };

        // An empty append still completes after the earlier ones.
        let Some(first) = entries.first().map(|entry| entry.log_id.index()) else {
            return self.log.sync(Box::new(done));
        };
        let last = first + entries.len() as u64 - 1;

        // Queue the entries under the lock, so that the log, the cache and the unsynced appends change together.
        let mut recent = self.recent.lock();
        let done = recent.unsynced.append(first, done);
        self.log.append(records, done)?;
        recent.cache.append(entries);
        recent.uncommitted.push_back((last, began));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let mut recent = self.recent.lock();
        self.log.truncate_after(last.map(log_id))?;

        let last = last.map(|last| last.index());
        recent.cache.truncate_after(last);
        recent.unsynced.truncate_after(last);
        while recent.uncommitted.pop_back_if(|(append, _)| Some(*append) > last).is_some() {}
        Ok(())
    }

    /// Purges the log unless its entries are still needed, in which case a later purge removes them.
    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        if self.may_purge(upto) { self.purge_upto(upto) } else { Ok(()) }
    }
}

/// Submits an operation to the log, and waits until it is durable.
async fn completed(submit: impl FnOnce(Completion) -> io::Result<()>) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    // Sending fails if the caller has stopped waiting.
    submit(Box::new(move |result| drop(sender.send(result))))?;
    receiver.await.map_err(|_| io::Error::other("the log was closed before the sync completed"))?
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
