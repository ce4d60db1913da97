//! The single writer of the state: applies log entries to a batch and commits it.

use std::sync::{Arc, atomic::Ordering};

use parking_lot::RwLock;
use quorate_types::{LeaseId, LogId, mutant::Mutant, ttl_lease};

use super::{
    ApplyBatch, Compactor, Corruption, Event, Membership, PinnedSnapshot, StateReader,
    apply::batch::Sweep,
    commit::{add_to_index, pack, write_sweeps},
    core::{Core, Published, SharedCore},
    format::{
        block::Record,
        digest::SetDigest,
        head::{self, ContentDigest, Head},
    },
    leases::{LeaseRecord, journal::Journal, op::LeaseOp},
};
use crate::storage::Engine;

/// The changes that a commit made visible.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// Key changes, in revision order. `None` if there are too many: read them from the history.
    pub events: Option<Vec<Event>>,
    /// Lease changes, in log order.
    pub leases: Vec<LeaseChange>,
    /// Whether the users or roles have changed.
    pub has_auth_changes: bool,
}

/// A change that affects the countdowns of leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// The lease was granted, or is now ending.
    Granted {
        lease: LeaseId,
        /// Time to live without a keep-alive. 0 means that the lease is ending and its next batch of keys is
        /// due for deletion.
        ttl_ms: u64,
        /// The index of the log entry that granted the lease.
        granted_at: u64,
    },
    /// The lease was revoked or expired.
    Ended { lease: LeaseId },
    /// The lease was granted for the time to live of one key, and has no key any more.
    Vacated { lease: LeaseId },
    /// A reading of the lease clock was recorded.
    Clock,
}

impl LeaseChange {
    fn from_op(op: &LeaseOp) -> Option<LeaseChange> {
        match *op {
            LeaseOp::Grant(LeaseRecord { lease, ttl_ms, granted_at, .. }) => {
                Some(LeaseChange::Granted { lease, ttl_ms, granted_at })
            }
            LeaseOp::End { lease } => Some(LeaseChange::Ended { lease }),
            LeaseOp::Clock { .. } => Some(LeaseChange::Clock),
            _ => None,
        }
    }
}

/// A state that [`StateMachine::replace`] took out of use. Dropping it can be slow: the last user
/// of the state closes and removes its engine.
pub struct RetiredState {
    _core: Arc<Core>,
}

/// The replicated state machine. Each member has one, which is the sole writer of the state.
pub struct StateMachine {
    shared: Arc<SharedCore>,
    journal: Journal,
}

impl StateMachine {
    /// Opens the state in an engine; a new engine holds an empty store. Scans all records to build
    /// the index.
    pub fn open(engine: Arc<dyn Engine>) -> Result<StateMachine, Corruption> {
        StateMachine::open_with_progress(engine, &|_| {})
    }

    /// Opens the state like [`StateMachine::open`], and tells `on_progress` what percentage of the index is built.
    pub fn open_with_progress(
        engine: Arc<dyn Engine>,
        on_progress: &dyn Fn(u64),
    ) -> Result<StateMachine, Corruption> {
        let (core, journal) = Core::open(engine, on_progress)?;
        let is_auth_enabled = core.published.read().leases.auth.is_enabled().into();
        let core = RwLock::new(Arc::new(core));
        let shared = SharedCore { core, is_auth_enabled, noted_times: Default::default() };
        Ok(StateMachine { shared: Arc::new(shared), journal })
    }

    /// Returns a handle for reads. It can be used on any thread, concurrently with apply.
    pub fn reader(&self) -> StateReader {
        StateReader { shared: self.shared.clone() }
    }

    /// Returns a handle that removes compacted records. It can be used on any thread, concurrently with
    /// apply.
    pub fn compactor(&self) -> Compactor {
        Compactor { shared: self.shared.clone() }
    }

    /// Returns the last log entry that was committed to the state.
    pub fn applied(&self) -> Option<LogId> {
        self.shared.core().published.read().head.applied
    }

    /// Returns the last membership that was committed to the state.
    pub fn membership(&self) -> Option<Membership> {
        self.shared.core().published.read().membership.clone()
    }

    /// Returns the underlying engine, to flush it or to measure its size.
    pub fn engine(&self) -> Arc<dyn Engine> {
        self.shared.core().engine.clone()
    }

    /// Starts a batch. Commit or drop it before you start the next one.
    pub fn begin(&self) -> ApplyBatch {
        ApplyBatch::new(self.shared.core())
    }

    /// Writes a batch to the engine atomically, then makes all of it visible to readers at once. Do not use
    /// the machine after an error.
    pub fn commit(&mut self, batch: ApplyBatch) -> Result<Committed, Corruption> {
        // A batch is valid only on top of the state on which it began.
        let core = self.shared.core();
        let Published { head: old, mut added, .. } = *core.published.read();
        if !Arc::ptr_eq(&batch.core, &core) || batch.base != old {
            return Err(Corruption::StaleBatch { begun: batch.base.applied, applied: old.applied });
        }
        debug_assert_revisions(&batch);

        // `added` is a digest of all record ids, with which a restart detects lost records. It includes the
        // tombstones of sweeps, which are large deletes.
        for record in &batch.changes {
            added.add(record.meta.id());
        }
        for id in batch.sweeps.iter().flat_map(Sweep::ids) {
            added.add(id);
        }

        // A sweep can be larger than the memory, so it is written ahead in steps, with the records that precede it.
        let mut left_leases = Vec::new();
        let records = write_sweeps(&batch, &mut left_leases)?;

        // Write to the engine first, because a reader fetches a record from there once the index has it.
        self.write_to_engine(&batch, records, added)?;

        // Index the records. Readers do not see them yet, because they read at the head's revision or below.
        let mut published = add_to_index(&core, records, &mut left_leases);

        // A key with a time to live has a lease of its own. Of the leases that such keys have left, keep those that
        // are now empty. They are reported as vacated.
        left_leases.retain(|&lease| {
            batch.leases.is_live(lease)
                && batch.leases.get(lease).is_some_and(|it| ttl_lease::agrees_with(lease, it.ttl_ms))
                && published.index.leased.count(lease) == 0
        });

        // Publish the head and the rest under one lock, so that a reader sees all of the batch or none of it.
        let has_auth_changes = batch.lease_ops.iter().any(|op| matches!(op, LeaseOp::Auth(_)));
        if has_auth_changes {
            self.shared.is_auth_enabled.store(batch.leases.auth.is_enabled(), Ordering::Release);
        }
        published.keys = published.index.live();
        published.head = batch.head;
        published.added = added;
        if batch.membership.is_some() {
            published.membership = batch.membership;
        }
        published.leases = batch.leases;
        published.times = batch.times;
        published.remember_repeated_compactions(batch.repeated_compactions);
        drop(published);

        // Build the result without the lock, so that readers do not wait for it. A sweep has too many events to list.
        let events = batch.sweeps.is_empty().then(|| batch.changes.into_iter().map(Event::new).collect());
        let vacated = left_leases.into_iter().map(|lease| LeaseChange::Vacated { lease });
        let leases = batch.lease_ops.iter().filter_map(LeaseChange::from_op).chain(vacated).collect();
        Ok(Committed { events, leases, has_auth_changes })
    }

    /// Writes the last `records` of a batch to the engine, with all its other changes. `added` is the digest of all
    /// records ever added, including those of the batch.
    fn write_to_engine(
        &mut self,
        batch: &ApplyBatch,
        records: &[Record],
        added: SetDigest,
    ) -> Result<(), Corruption> {
        let core = &batch.core;

        let mut writes = pack(records);
        if let Some((at, bytes)) = &batch.membership {
            head::put_membership(&mut writes, *at, bytes);
        }

        // This advances the journal, so read its checksum afterwards.
        self.journal.commit(&batch.lease_ops, &batch.leases, &mut writes);
        let content = ContentDigest { added, journal: self.journal.last_checksum };

        if Mutant::AppliedPositionSeparate.is_on() {
            let mut early = writes.clone();
            Head { applied: batch.base.applied, ..batch.head }.put(&mut early, content);
            core.engine.write(&early)?;
        }

        if batch.times != core.published.read().times {
            batch.times.put(&mut writes);
        }

        // The head has the applied position. It shares one atomic write with the changes, or a restart after a crash
        // could apply an entry twice.
        batch.head.put(&mut writes, content);
        core.engine.write(&writes)?;
        Ok(())
    }

    /// Pins the committed state for a snapshot. Pinning is cheap and does not block apply, but compaction
    /// pauses until the pin is dropped.
    pub fn pin(&self) -> PinnedSnapshot {
        PinnedSnapshot::new(self.shared.core())
    }

    /// Sets the size of the cache of the newest values, also for the states that replace this one.
    pub fn set_cache_bytes(&self, bytes: usize) {
        self.shared.core().published.write().cache.bytes_max = bytes;
    }

    /// Replaces the state with a copy that has all its records, so that running scans continue.
    pub fn replace_with_copy(&mut self, copy: StateMachine) -> RetiredState {
        copy.shared.core().published.write().holds = self.shared.core().published.read().holds.clone();
        self.replace(copy)
    }

    /// Replaces the state with one loaded from a snapshot. New reads see it immediately; reads in progress
    /// finish on the old state.
    pub fn replace(&mut self, new: StateMachine) -> RetiredState {
        new.set_cache_bytes(self.shared.core().published.read().cache.bytes_max);
        self.journal = new.journal;

        let mut core = self.shared.core.write();
        let is_auth_enabled = new.shared.is_auth_enabled.load(Ordering::Acquire);
        self.shared.is_auth_enabled.store(is_auth_enabled, Ordering::Release);
        let retired = std::mem::replace(&mut *core, new.shared.core());
        RetiredState { _core: retired }
    }
}

/// Asserts the order of revisions, on which reads of the past, watches and fencing tokens rely.
fn debug_assert_revisions(batch: &ApplyBatch) {
    let ApplyBatch { base, head, changes, .. } = batch;
    debug_assert!(head.revision >= base.revision, "the revision must not decrease");
    debug_assert!(head.compact_revision >= base.compact_revision, "a compaction must not be undone");
    debug_assert!(head.compact_revision <= head.revision, "the newest revision must stay readable");

    let is_new = |record: &Record| base.revision < record.meta.main && record.meta.main <= head.revision;
    debug_assert!(changes.iter().all(is_new), "each record must have a revision of its batch");
    debug_assert!(changes.is_sorted_by(|a, b| a.meta.id() < b.meta.id()), "record ids must increase");
}
