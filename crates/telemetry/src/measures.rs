//! The counters and histograms of a member.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use quorate_types::{Error, Level};

use super::stages::Histogram;

/// Counts and times since the member started.
#[derive(Debug, Default)]
pub struct Measures {
    /// The duration of answered reads, in the order of [`Level::ALL`].
    pub reads: [Histogram; Level::ALL.len()],
    /// The duration of each write and sync of the log, without the wait for earlier ones.
    pub log_writes: Arc<Histogram>,
    /// The duration of each flush of the state.
    pub state_flushes: Histogram,
    /// How often this member has learned of a leader.
    pub leader_changes: AtomicU64,
    /// How often this member has compacted history for lack of room.
    pub early_compactions: AtomicU64,
    /// The admitted writes that the cluster did not commit in time, as far as this member knows.
    pub proposals_failed: AtomicU64,
    /// Keeps the reported commit index from going backwards, since a new leader may start with a lower one.
    pub highest_commit_index: AtomicU64,
}

/// A write whose outcome is awaited. If the caller gives up first, it counts as failed, as it does in etcd.
pub struct PendingProposal<'a> {
    measures: &'a Measures,
    has_failed: bool,
}

impl Measures {
    pub fn begin_proposal(&self) -> PendingProposal<'_> {
        PendingProposal { measures: self, has_failed: true }
    }
}

impl PendingProposal<'_> {
    /// Records whether the write has failed. A refusal because of the write's content or of a limit is not a failure.
    pub fn end<T>(mut self, outcome: &Result<T, Error>) {
        use Error::{Deadline, NoLeader, NoQuorum, NotLeader, UnknownOutcome};
        self.has_failed = matches!(
            outcome,
            Err(NoLeader | NotLeader { .. } | NoQuorum | Deadline { .. } | UnknownOutcome(_))
        );
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.measures.proposals_failed.fetch_add(1, Relaxed);
        }
    }
}
