//! Expires client leases whose TTL has elapsed. Only the leader does this.
//!
//! An expiry proposal carries the leader's term and is never forwarded. The state machine ignores
//! it if another leader was elected in the meantime, because that leader has reset every lease to
//! its full TTL.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_store::state::{Applied, Expire, ExpiredLease, Operation};
use quorate_types::{Error, mutant::Mutant};
use tokio::time::sleep;
use tracing::{debug, info};

use super::{Inner, write::Attempt};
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
    loop {
        match node.leading_term() {
            Some(term) if node.deadlines.term() == Some(term) => {
                let expired = node.take_expired();
                if !expired.is_empty() {
                    node.expire_leases(expired, term).await;
                    sleep(PROPOSAL_DELAY).await;
                    continue;
                }
            }
            Some(term) => node.start_deadlines(term).await,
            None => node.deadlines.stop(),
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Inner {
    fn leading_term(&self) -> Option<u64> {
        self.leads().then(|| self.term())
    }

    /// Starts tracking deadlines once this member has applied everything that was committed before its term.
    /// All renewals by earlier leaders predate this moment, so restarting the TTLs from here never shortens a
    /// lease.
    async fn start_deadlines(&self, term: u64) {
        self.deadlines.stop();
        let Ok(confirmed) = self.confirm_by_quorum().await else { return };
        let call = self.begin_internal(TIMEOUT);
        if self.applied.wait_for(confirmed.index, &call).await.is_ok() && confirmed.term == term {
            let all = || self.state.leases(0, usize::MAX).0;
            self.deadlines.start(term, self.env.now(), all);
            info!(term, "tracking lease deadlines");
        }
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

    /// Proposes the expiry of `leases` once. Returns early, with an unknown outcome, if another
    /// member becomes the leader.
    async fn propose_expiry(&self, leases: Vec<ExpiredLease>, term: u64) -> Result<Applied, Attempt> {
        let mut changes = self.leadership_changes();
        let call = self.begin_internal(TIMEOUT);
        let command = call.command(Operation::Expire(Expire { leases, term }));
        if Mutant::ExpiredByOldLeader.is_on() {
            return self.propose(command, &call).await.map_err(Attempt::Final);
        }
        tokio::select! {
            biased;
            applied = self.propose_internal(command, &call) => applied,
            () = changes.not_led_by(self.config.id) => Err(Attempt::Final(Error::NoLeader)),
        }
    }
}
