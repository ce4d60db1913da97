//! Expires client leases whose TTL has elapsed, and records how far the others have run out. Only the leader
//! does this.
//!
//! Both kinds of proposal carry the leader's term and are never forwarded. The state machine ignores them if
//! another leader was elected in the meantime, because that leader may have renewed the leases.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_store::state::{Applied, Expire, ExpiredLease, LeaseProgress, Operation};
use quorate_types::{Error, mutant::Mutant};
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use crate::{
    node::{Inner, write::Attempt},
    raft::format::CLAIMS_FORMAT,
};

/// How often to check for expired leases and for a leader change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The delay between proposals while many leases are due. It lets other writes through.
const PROPOSAL_DELAY: Duration = Duration::from_millis(5);

/// Maximum number of leases per expiry proposal. A larger log entry would delay the writes after it.
const LEASES_MAX: usize = 64;

/// Maximum total number of keys attached to the leases in one proposal. A lease that exceeds this limit on
/// its own is proposed alone. If it has too many keys to delete in one log entry, it remains due until its
/// last keys are deleted.
const KEYS_MAX: usize = 128;

/// The timeout for committing a proposal, and for applying the log after an election.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Tracks lease deadlines and expires overdue leases while this member is the leader. Runs until
/// the member stops.
pub async fn run(node: Arc<Inner>) -> Infallible {
    let mut changes = node.leadership_changes();
    loop {
        let has_worked = match node.leading_term() {
            Some(term) if node.deadlines.term() == Some(term) => node.propose_due(term).await,
            Some(term) => node.start_deadlines(term).await,
            None => {
                node.deadlines.stop();
                false
            }
        };
        if has_worked {
            sleep(PROPOSAL_DELAY).await;
            continue;
        }
        tokio::select! {
            biased;
            () = node.deadlines.resumption_requested() => {}
            () = changes.next(Instant::now() + POLL_INTERVAL) => {}
        }
    }
}

impl Inner {
    pub(crate) fn leading_term(&self) -> Option<u64> {
        self.leads().then(|| self.term())
    }

    /// Starts tracking deadlines once this member has applied everything that was committed before its term.
    /// All renewals by earlier leaders precede this moment. Returns whether it has started.
    async fn start_deadlines(&self, term: u64) -> bool {
        self.deadlines.stop();
        let Ok(confirmed) = self.confirm_by_quorum().await else { return false };
        let call = self.begin_internal(TIMEOUT);
        let is_current =
            self.applied.wait_for(confirmed.index, &call).await.is_ok() && confirmed.term == term;
        if is_current {
            self.deadlines.start(term, self.env.now(), || self.state.lease_times());
            info!(term, "tracking lease deadlines");
        }
        is_current
    }

    /// Proposes the progress and the expiries that are due. Returns whether there were any.
    async fn propose_due(&self, term: u64) -> bool {
        let progress = self.take_progress();
        if let Some(progress) = &progress {
            self.record_progress(progress).await;
        }
        let expired = self.take_expired();
        if expired.is_empty() {
            return progress.is_some();
        }
        self.expire_leases(expired, term).await;
        true
    }

    fn take_progress(&self) -> Option<LeaseProgress> {
        if self.members.log_format() < CLAIMS_FORMAT || Mutant::LeaseRestartsWithLeader.is_on() {
            return None;
        }
        // Read the index first: the deadlines then include every lease that was granted up to it.
        let applied_index = self.applied.progress.borrow().applied?.index;
        Some(LeaseProgress { applied_index, ..self.deadlines.take_progress(self.env.now())? })
    }

    /// Proposes the progress until it is committed or this member is no longer the leader in its term. Nothing
    /// else is proposed in the meantime, so a lease is never resumed before it is marked as idle.
    async fn record_progress(&self, progress: &LeaseProgress) {
        while self.leading_term() == Some(progress.term) {
            match self.propose_while_leading(Operation::LeaseProgress(progress.clone())).await {
                Ok(applied) if applied.log_term == progress.term => {
                    return self.deadlines.resume(&progress.resumed);
                }
                Ok(_) => {}
                Err(attempt) => debug!(error = %Error::from(attempt), "cannot record the progress of leases"),
            }
            sleep(POLL_INTERVAL).await;
        }
        self.deadlines.stop();
    }

    fn take_expired(&self) -> Vec<ExpiredLease> {
        let (mut leases, mut keys) = (0, 0);
        self.deadlines.take_expired(self.env.now(), |lease| {
            keys += self.state.lease_key_count(lease);
            leases += 1;
            leases == 1 || (leases <= LEASES_MAX && keys <= KEYS_MAX)
        })
    }

    /// Proposes the expiry of `leases`, retrying until it commits or this member is no longer the
    /// leader in `term`.
    ///
    /// A proposal with an unknown outcome may still be committed at any time. Until the outcome is
    /// known, the leases cannot be renewed and the proposal is retried.
    async fn expire_leases(&self, leases: Vec<ExpiredLease>, term: u64) {
        while self.leading_term() == Some(term) {
            match self.propose_expiry(leases.clone(), term).await {
                Ok(applied) => return debug!(outcome = ?applied.outcome, term, "leases expired"),
                Err(Attempt::NotAppended(error)) => {
                    debug!(%error, term, "cannot propose lease expiry");
                    self.deadlines.put_back(&leases);
                    return sleep(POLL_INTERVAL).await;
                }
                Err(Attempt::Final(_)) if Mutant::ExpiryOutcomeIgnored.is_on() => {
                    return self.deadlines.put_back(&leases);
                }
                Err(Attempt::Final(error)) => debug!(%error, term, "the outcome of lease expiry is unknown"),
            }
            sleep(POLL_INTERVAL).await;
        }
        self.deadlines.stop();
    }

    /// Proposes the expiry of `leases` once.
    async fn propose_expiry(&self, leases: Vec<ExpiredLease>, term: u64) -> Result<Applied, Attempt> {
        let expire = Operation::Expire(Expire { leases, term });
        if Mutant::ExpiredByOldLeader.is_on() {
            let call = self.begin_internal(TIMEOUT);
            return self.propose(call.command(expire), &call).await.map_err(Attempt::Final);
        }
        self.propose_while_leading(expire).await
    }

    /// Proposes an operation once. Returns early, with an unknown outcome, if another member becomes the
    /// leader.
    async fn propose_while_leading(&self, op: Operation) -> Result<Applied, Attempt> {
        let mut changes = self.leadership_changes();
        let call = self.begin_internal(TIMEOUT);
        tokio::select! {
            biased;
            applied = self.propose_internal(call.command(op), &call) => applied,
            () = changes.not_led_by(self.config.id) => Err(Attempt::Final(Error::NoLeader)),
        }
    }
}
