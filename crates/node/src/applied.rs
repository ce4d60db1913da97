//! Tracks this member's applied position and publishes the applied changes.

use std::sync::{Arc, atomic::AtomicU64};

use quorate_common::env::Env;
use quorate_raft::state_machine::CommitSink;
use quorate_store::state::{Committed, View};
use quorate_telemetry::stages::{Stage, Stages};
use quorate_types::{Error, Revision, mutant::Mutant};
use quorate_watch::Hub;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use crate::{call::Call, divergence::Divergence, leases::deadlines::Deadlines};

/// Publishes the changes made by applied entries. It runs on the apply path, so it must be fast.
#[derive(Clone)]
pub struct Publisher {
    pub env: Env,
    pub deadlines: Arc<Deadlines>,
    pub divergence: Arc<Divergence>,
    pub watches: Hub,
    /// Notified when the users or roles may have changed.
    pub auth_changed: Arc<Notify>,
    pub stages: Arc<Stages>,
}

impl CommitSink for Publisher {
    fn committed(&self, committed: Committed, view: &View, began: Instant) {
        if !committed.leases.is_empty() {
            self.deadlines.update(&committed.leases, self.deadlines.clock.wake(self.env.now()));
        }
        if committed.has_auth_changes {
            self.auth_changed.notify_one();
        }
        self.divergence.record_position(view);
        self.watches.publish(committed.events, view.revision);
        self.stages.record(Stage::Apply, began.elapsed());
    }

    fn replaced(&self, view: &View) {
        self.divergence.record_position(view);
        self.deadlines.forget_last_reading();
        self.auth_changed.notify_one();
        if !Mutant::SnapshotWithoutWatchEvent.is_on() {
            self.watches.reset(view.revision);
        }
    }
}

/// This member's progress in applying the log.
pub struct ApplyProgress {
    /// The state's position after the last applied entry.
    pub progress: watch::Receiver<View>,
    /// The last index in the log when the member started. Clients may have seen every entry up to this index
    /// before the restart.
    pub recovered_to: Option<u64>,
    /// Whether the member had never caught up with its cluster when it started.
    pub is_new: bool,
    /// The newest revision that this member has reported for a write. A follower may not have applied it yet.
    pub acknowledged: AtomicU64,
}

impl ApplyProgress {
    /// Whether everything that was in the log at startup has been replayed.
    pub fn is_recovered(&self) -> bool {
        self.progress.borrow().applied.map(|at| at.index) >= self.recovered_to
    }

    /// Whether the entry at `index` is applied.
    pub fn has(&self, index: u64) -> bool {
        has_applied(&self.progress.borrow(), index)
    }

    /// Waits without a deadline until the entry at `index` is applied. Returns false if the member
    /// stops first.
    pub async fn reaches(&self, index: u64) -> bool {
        let mut progress = self.progress.clone();
        progress.wait_for(|view| has_applied(view, index)).await.is_ok()
    }

    /// Waits until the entry at `index` is applied.
    pub async fn wait_for(&self, index: u64, call: &Call) -> Result<(), Error> {
        match call.within("this member to apply the log", self.reaches(index)).await? {
            true => Ok(()),
            false => Err(Error::ShuttingDown),
        }
    }

    /// Waits until this member has reached `revision`.
    pub async fn wait_for_revision(&self, revision: Revision, call: &Call) -> Result<(), Error> {
        let mut progress = self.progress.clone();
        match timeout_at(call.deadline, progress.wait_for(|view| view.revision >= revision)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::ShuttingDown),
            Err(_) => Err(Error::WaitTimeout { have: self.progress.borrow().revision, want: revision }),
        }
    }
}

fn has_applied(view: &View, index: u64) -> bool {
    view.applied.is_some_and(|at| at.index >= index)
}
