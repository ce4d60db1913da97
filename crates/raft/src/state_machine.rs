//! The state machine adapter for openraft: applies committed entries, and builds and installs snapshots.
//!
//! Entries are applied in chunks, and only once this member's own log has them on disk, so the state is never
//! ahead of the log on disk (hazard H3 in ADR 0002). A chunk is usually one atomic batch for the engine; it
//! is split if it takes too long. A batch's changes become visible to readers before the writers get their
//! results.

use std::{
    io, mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
    vec,
};

use futures::{Stream, StreamExt};
use openraft::{
    OptionalSend,
    entry::RaftEntry,
    storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use parking_lot::Mutex;
use quorate_common::env::blocking;
use quorate_store::{
    state::{
        ApplyBatch, Command, Committed, Operation, Outcome, PinnedSnapshot, RetiredState, StateMachine,
        StateReader, View,
    },
    storage::Generations,
};
use quorate_telemetry::{debug, info, trace::Tracer};
use quorate_types::mutant::Mutant;
use tokio::{sync::watch, time::Instant};

use super::{
    codec::{self, CodecError, log_id},
    health::Stopwatch,
    log_store::LogStore,
    members::Members,
    rewrite::{CheckSpace, Rewrite},
    runtime::on_disk,
    snapshots::{SnapshotFile, SnapshotStore, is_damage, meta},
    spans::entry_span,
    types::{Entry, EntryPayload, RaftLogId, Response, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
};

/// Maximum number of entries in a chunk. Readers and writers wait for the whole chunk.
const CHUNK_ENTRIES_MAX: usize = 512;
/// A chunk is cut off once its commands reach this size.
const CHUNK_BYTES: usize = 1 << 20;
/// The time budget for one batch. A whole chunk usually takes a few milliseconds, but a single
/// command can take seconds. Results do not depend on how the log is divided into
/// batches.
const BATCH_TIME: Duration = Duration::from_millis(10);

/// A lease with at most this many keys can be revoked in under a millisecond.
const SMALL_LEASE_KEYS: usize = 128;

/// The state machine that openraft drives.
pub struct Applier {
    /// The mutex lets a blocking thread apply a batch. It is never contended.
    writer: Arc<Mutex<Writer>>,
    generations: Arc<dyn Generations>,
    log: LogStore,
    snapshots: Arc<SnapshotStore>,
    batches: Stopwatch,
}

/// Applies entries to the state, and publishes the changes.
struct Writer {
    machine: StateMachine,
    progress: watch::Sender<View>,
    members: Arc<Members>,
    applied_bytes: Arc<AtomicU64>,
    sink: Box<dyn CommitSink>,
    tracer: Tracer,
}

/// Receives the changes of each commit, in order. The methods run on the apply path, so they must
/// be short and must not block.
pub trait CommitSink: Send + Sync + 'static {
    /// Called for each command, before its batch is committed.
    fn applied(&self, _command: &Command, _outcome: &Outcome) {}

    /// Called after a batch of entries is committed. `view` is the new position of the state, and `began`
    /// is when the applier started on the batch.
    fn committed(&self, committed: Committed, view: &View, began: Instant);

    /// Called after a snapshot has replaced the whole state.
    fn replaced(&self, view: &View);
}

type Chunk = Vec<EntryResponder<TypeConfig>>;
/// The entries of a chunk that have yet to be applied.
type Entries = vec::IntoIter<EntryResponder<TypeConfig>>;

/// The responses of one batch, for the proposers on this member.
type Responses = Vec<(ApplyResponder<TypeConfig>, Response)>;

impl Applier {
    /// Creates an applier that resumes from a recovered state.
    pub fn new(
        machine: StateMachine,
        generations: Arc<dyn Generations>,
        log: LogStore,
        snapshots: Arc<SnapshotStore>,
        sink: Box<dyn CommitSink>,
    ) -> Applier {
        let writer = Writer {
            progress: watch::Sender::new(machine.reader().view()),
            machine,
            members: Arc::default(),
            applied_bytes: Arc::default(),
            sink,
            tracer: log.tracer().clone(),
        };
        Applier {
            writer: Arc::new(Mutex::new(writer)),
            generations,
            log,
            snapshots,
            batches: Stopwatch::default(),
        }
    }

    /// The members of the cluster, as of the last applied entry.
    ///
    /// # Errors
    /// Fails if the membership in the recovered state cannot be decoded.
    pub fn members(&self) -> Result<Arc<Members>, CodecError> {
        let writer = self.writer.lock();
        writer.members.replace(writer.machine.membership())?;
        Ok(writer.members.clone())
    }

    /// Subscribes to the position of the state, which is updated after each batch.
    pub fn progress(&self) -> watch::Receiver<View> {
        self.writer.lock().progress.subscribe()
    }

    /// Returns the counter of bytes applied since this member last began a snapshot.
    pub fn applied_bytes(&self) -> Arc<AtomicU64> {
        self.writer.lock().applied_bytes.clone()
    }

    /// Times the batches that are applied.
    pub fn batches(&self) -> Stopwatch {
        self.batches.clone()
    }

    /// Begins to copy the state into new files. Entries are applied in the meantime.
    pub async fn begin_rewrite(&self) -> io::Result<impl FnOnce(CheckSpace) -> io::Result<Rewrite> + use<>> {
        let generations = self.generations.clone();
        let fresh = on_disk(move || generations.create_fresh().map_err(io::Error::other)).await?;

        let pinned = self.writer.lock().machine.pin();
        let log = self.log.clone();
        Ok(move |check_space: CheckSpace| Rewrite::copy(&pinned, fresh, log, check_space))
    }

    /// Applies the last entries to the copy, and replaces the state with it. After an error, the old files remain
    /// in use. Returns the old state, which can be slow to drop.
    pub async fn finish_rewrite(&mut self, rewrite: Rewrite) -> io::Result<RetiredState> {
        let applied = self.writer.lock().machine.applied();
        let generations = self.generations.clone();
        let rewritten = on_disk(move || rewrite.adopt(applied, &*generations)).await?;

        Ok(self.writer.lock().machine.replace_with_copy(rewritten))
    }

    async fn apply_chunk(&mut self, chunk: Chunk) -> io::Result<()> {
        let Some((last, _)) = chunk.last() else { return Ok(()) };
        self.log.record_commit(last.log_id().index());

        // A quorum has these entries on disk, but this member may not. Its state must not get ahead of its own log.
        if !Mutant::ApplyBeforeDurable.is_on() {
            self.log.wait_durable(last.log_id()).await?;
        }

        let state = self.writer.lock().machine.reader();
        let mut entries = chunk.into_iter();
        let mut is_any_slow = false;
        while !entries.as_slice().is_empty() {
            // Check before each batch, because the last one may have added many keys to a later entry's range.
            is_any_slow =
                is_any_slow || entries.as_slice().iter().any(|(entry, _)| is_slow(&state, &entry.payload));

            let _lap = self.batches.begin(0);
            self.wait_for_capacity().await?;

            // A slow batch runs on a blocking thread, so that it does not delay heartbeats.
            let (responses, rest) = if is_any_slow {
                let writer = self.writer.clone();
                on_disk(move || writer.lock().apply_batch(entries)).await?
            } else {
                self.writer.lock().apply_batch(entries)?
            };
            entries = rest;

            // Answer only now that the batch is visible, so that a writer can read its own write.
            for (responder, response) in responses {
                responder.send(response);
            }
        }
        Ok(())
    }

    /// Waits until the engine can take a batch without blocking this thread.
    async fn wait_for_capacity(&self) -> io::Result<()> {
        let engine = self.writer.lock().machine.engine();
        if engine.has_capacity() {
            return Ok(());
        }
        on_disk(move || engine.drain().map_err(io::Error::other)).await
    }

    /// Purges the log up to a snapshot from the leader, and then publishes the snapshot. This order
    /// ensures that no snapshot or state is ever ahead of the log on disk. Recovery relies on this:
    /// it treats a snapshot or state that is ahead of the log as proof that the log has lost entries.
    async fn publish_received(&self, snapshot: SnapshotFile, last: RaftLogId) -> io::Result<SnapshotFile> {
        let at = log_id(last);
        let snapshots = self.snapshots.clone();
        let stored = on_disk(move || snapshots.store_received(snapshot.path(), at)).await?;

        self.log.continue_after(last).await?;

        let snapshots = self.snapshots.clone();
        on_disk(move || snapshots.publish(&stored, at)).await
    }
}

impl Writer {
    /// Replaces the whole state. Returns the old state, which can be slow to drop, so that the caller can
    /// drop it on a blocking thread.
    fn replace(&mut self, loaded: StateMachine) -> io::Result<RetiredState> {
        self.members.replace(loaded.membership()).map_err(io::Error::other)?;
        let former = self.machine.replace(loaded);

        let view = self.machine.reader().view();
        self.sink.replaced(&view);
        self.progress.send_replace(view);
        Ok(former)
    }

    /// Applies entries as one batch, until they run out or [`BATCH_TIME`] elapses. Returns the
    /// responses and the remaining entries.
    fn apply_batch(&mut self, mut entries: Entries) -> io::Result<(Responses, Entries)> {
        let began = Instant::now();
        let mut batch = self.machine.begin();
        let mut responses = Vec::with_capacity(entries.len());
        let mut command_bytes = 0;
        // The spans end when the batch is visible.
        let mut spans = Vec::new();

        for (entry, responder) in entries.by_ref() {
            spans.extend(entry_span(&self.tracer, "apply", &entry));
            if let EntryPayload::Normal(proposal) = &entry.payload {
                let index = entry.log_id().index();
                debug!(request_id = %proposal.command().request_id, index, "applying");
                command_bytes += proposal.size();
            }

            let response = apply_entry(&self.members, &mut batch, &entry)?;
            if let (EntryPayload::Normal(proposal), Response::Applied(applied)) = (&entry.payload, &response)
            {
                self.sink.applied(proposal.command(), &applied.outcome);
            }
            if let Some(responder) = responder {
                responses.push((responder, response));
            }

            if began.elapsed() >= BATCH_TIME {
                break;
            }
        }

        let committed = self.machine.commit(batch).map_err(io::Error::other)?;

        // A command that copies values writes more than its own size.
        let value_bytes: usize = committed.events.iter().flatten().map(|event| event.kv.value.len()).sum();
        self.applied_bytes.fetch_add(value_bytes.max(command_bytes) as u64, Ordering::Relaxed);

        // Tell the sink first, so that it has the changes when a task wakes up for the new position.
        let view = self.machine.reader().view();
        self.sink.committed(committed, &view, began);
        self.progress.send_replace(view);
        Ok((responses, entries))
    }
}

/// Applies one entry.
pub fn apply_entry(members: &Members, batch: &mut ApplyBatch, entry: &Entry) -> io::Result<Response> {
    let at = log_id(entry.log_id);
    let rules = members.rules().ok_or_else(|| io::Error::other(CodecError::Newer("log format")))?;
    batch.set_rules(rules);

    let applied = match &entry.payload {
        EntryPayload::Blank => batch.apply_blank(at).map(|()| Response::Internal),
        EntryPayload::Membership(membership) => {
            if members.ids().iter().any(|id| membership.get_node(id).is_none()) {
                batch.member_removed();
            }
            let bytes = codec::encode_membership(membership, members.update(membership));
            batch.apply_membership(at, bytes).map(|()| Response::Internal)
        }
        EntryPayload::Normal(proposal) => batch.apply(at, proposal.command()).map(Response::Applied),
    };
    applied.map_err(io::Error::other)
}

/// Whether applying an entry can take tens of milliseconds or more. Such entries are applied on a blocking thread so
/// that they do not delay heartbeats.
fn is_slow(state: &StateReader, payload: &EntryPayload) -> bool {
    let EntryPayload::Normal(proposal) = payload else { return false };
    let is_large = |lease| state.lease_key_count(lease) > SMALL_LEASE_KEYS;
    match &proposal.command().op {
        Operation::Revoke(lease) => is_large(*lease),
        Operation::Expire(expire) => expire.leases.iter().any(|expired| is_large(expired.lease)),
        Operation::Put(put) if !put.prev_kv => false,
        // It may touch every user, or every lease.
        Operation::Auth(_) => true,
        op => state.is_expensive(op) || state.has_slow_reads(),
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        let writer = self.writer.lock();
        let meta = meta(writer.machine.applied(), writer.machine.membership())?;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(CHUNK_ENTRIES_MAX);
        while let Some(ready) = chunks.next().await {
            let mut chunk = Chunk::new();
            let mut bytes = 0;
            for item in ready {
                let (entry, responder) = item?;
                let entry = self.log.load(entry)?;
                if let EntryPayload::Normal(proposal) = &entry.payload {
                    bytes += proposal.size();
                }
                chunk.push((entry, responder));

                if bytes >= CHUNK_BYTES {
                    self.apply_chunk(mem::take(&mut chunk)).await?;
                    bytes = 0;
                }
            }

            self.apply_chunk(chunk).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let writer = self.writer.lock();
        writer.applied_bytes.store(0, Ordering::Relaxed);
        SnapshotBuilder { pinned: Some(writer.machine.pin()), snapshots: self.snapshots.clone() }
    }

    /// Replaces the state with a snapshot. At startup, openraft calls this if this member's own
    /// snapshot is newer than its state.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        let Some(last) = meta.last_log_id else { return Ok(()) };

        // This member's own snapshot is published already. One from the leader is not.
        let file = match snapshot.position() {
            Some(_) => snapshot,
            None => self.publish_received(snapshot, last).await?,
        };

        let generations = self.generations.clone();
        let loaded = on_disk(move || file.load(&*generations)).await?;
        let former = self.writer.lock().replace(loaded)?;

        // Dropping the old state can close and remove its files, which is slow.
        blocking(move || drop(former)).await.map_err(io::Error::other)?;
        info!(last = %log_id(last), "installed a snapshot");
        Ok(())
    }

    /// Returns the newest snapshot. If its file is damaged, builds a replacement from the current state,
    /// because openraft stops with a fatal error if it needs a snapshot and finds none.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot<SnapshotFile>>> {
        if let Some(file) = self.snapshots.newest()? {
            match file.read_meta() {
                Err(error) if is_damage(&error) => self.snapshots.set_aside(&file, &error)?,
                read => return Ok(Some(Snapshot { meta: read?, snapshot: file })),
            }
        }

        if !self.snapshots.needs_replacement() || self.writer.lock().machine.applied().is_none() {
            return Ok(None);
        }
        self.get_snapshot_builder().await.build_snapshot().await.map(Some)
    }
}

/// Writes a snapshot of a pinned state while further entries are applied.
pub struct SnapshotBuilder {
    pinned: Option<PinnedSnapshot>,
    snapshots: Arc<SnapshotStore>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot<SnapshotFile>> {
        let pinned = self.pinned.take().ok_or_else(|| io::Error::other("the builder was already used"))?;
        let header = pinned.header();
        let last = header.applied.ok_or_else(|| io::Error::other("there is nothing to snapshot yet"))?;
        let meta = meta(header.applied, header.membership.clone())?;

        let snapshots = self.snapshots.clone();
        let file = on_disk(move || snapshots.write(&pinned, last)).await?;
        info!(%last, bytes = file.size(), "took a snapshot");
        Ok(Snapshot { meta, snapshot: file })
    }
}
