//! Expires client leases whose TTL has elapsed, and records how far the others have run out. Only the leader
//! does this.
//!
//! Both kinds of proposal carry the leader's term and are never forwarded. The state machine ignores them if
//! another leader was elected in the meantime, because that leader may have renewed the leases.

use std::{sync::Arc, time::Duration};

use quorate_common::env::{Moment, blocking};
use quorate_raft::{format::CLAIMS_FORMAT, space::Purpose};
use quorate_store::state::{Applied, Expire, ExpiredLease, LeaseProgress, Operation};
use quorate_telemetry::{debug, info};
use quorate_types::{Error, mutant::Mutant};
use tokio::time::sleep;

use super::Leases;
use crate::{base::IDLE_TICK, ticker::Ticker, write::Attempt};

/// How often to check for expired leases, and to repeat what has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The delay between proposals while many leases are due. It lets other writes through.
const PROPOSAL_DELAY: Duration = Duration::from_millis(5);

/// Maximum number of leases per expiry proposal. A larger log entry would delay the writes after it.
const LEASES_MAX: usize = 256;

/// Maximum total number of keys attached to the leases in one proposal. A lease that exceeds this limit on
/// its own is proposed alone. If it has too many keys to delete in one log entry, it remains due until its
/// last keys are deleted.
const KEYS_MAX: usize = 256;

/// The timeout for committing a proposal, and for applying the log after an election.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Tracks lease deadlines and expires overdue leases while this member is the leader. Runs until
/// the member stops.
pub async fn run(leases: Arc<Leases>, ticker: Ticker) -> ! {
    let mut changes = leases.leadership.changes();
    loop {
        if let Some(term) = leases.leadership.leading_term()
            && leases.start_deadlines(term).await
        {
            // An expiry waits until it is applied, which must not hold up the renewals of idle leases.
            tokio::join!(biased; leases.record_progress(term, ticker.clone()), leases.expire_due(term, ticker.clone()));

            // Freeing the deadlines of many leases takes too long for the runtime's thread.
            let table = leases.deadlines.stop();
            drop(blocking(move || drop(table)));
            continue;
        }

        let retry = if leases.leadership.leads() { POLL_INTERVAL } else { IDLE_TICK };
        changes.until(leases.base.next_tick(retry)).await;
    }
}

/// Keeps the clock of leases running, except while this member leads and cannot renew them.
pub async fn count_time(leases: Arc<Leases>, mut ticker: Ticker) -> ! {
    loop {
        let unserved_for = leases.unserved_for().filter(|_| !Mutant::OutageCounted.is_on());
        leases.deadlines.clock.tick(leases.base.env.now(), unserved_for, leases.is_lone_store());
        leases.next_check(&mut ticker).await;
    }
}

impl Leases {
    /// The reading of the clock on which leases run out.
    pub(super) fn lease_now(&self) -> Moment {
        self.deadlines.clock.read(self.base.env.now())
    }

    /// Waits until the leases should be checked again. If heartbeats are frequent enough, the check runs with the
    /// next one, which saves a timer wake-up. While there are no leases, nothing can change until an entry is
    /// applied.
    async fn next_check(&self, ticker: &mut Ticker) {
        if self.state.lease_count() == 0 {
            ticker.next(POLL_INTERVAL).await;
        } else if self.base.config.heartbeat <= POLL_INTERVAL {
            self.peers.pulse.next().await;
        } else {
            self.base.tick(POLL_INTERVAL).await;
        }
    }

    /// Returns `None` unless this member leads but cannot renew leases. The value is how long the outage may have
    /// lasted before it was noticed: the quorum timeout if the leader is cut off, or zero if it has yet to take the
    /// leases over.
    fn unserved_for(&self) -> Option<Duration> {
        let term = self.leadership.leading_term()?;
        let silence_max = self.leadership.timeouts().give_up();

        if self.deadlines.term() == Some(term) {
            self.leadership.is_cut_off_for(silence_max).then_some(silence_max)
        } else {
            Some(Duration::ZERO)
        }
    }

    /// Starts tracking deadlines once this member has applied everything that was committed before its term.
    /// All renewals by earlier leaders precede this moment. Returns whether it has started.
    async fn start_deadlines(&self, term: u64) -> bool {
        let Ok(confirmed) = self.reads.confirm_by_quorum().await else { return false };
        let call = self.base.begin_internal(TIMEOUT);
        if self.applied.wait_for(confirmed.index, &call).await.is_err() || confirmed.term != term {
            return false;
        }

        let deadlines = self.deadlines.clone();
        let state = self.state.clone();
        let clock_file = self.lone_clock_file();
        let machine_now = self.base.env.now();
        let now = self.lease_now();

        if clock_file.is_some() {
            // The file covers all the time since the last reading, and none of it may count twice.
            deadlines.forget_last_reading();
        }

        let times = move || {
            let mut times = state.lease_times();
            if let Some(taken_at) = clock_file.and_then(|file| file.taken_at(term, times.clock_ms)) {
                times.clock_ms += machine_now.since(taken_at).as_millis() as u64;
            }
            times
        };
        let starting = blocking(move || deadlines.start(term, now, times));
        starting.await.inspect(|_| info!(term, "tracking lease deadlines")).is_ok()
    }

    /// Records the progress of leases in the log, for as long as this member is the leader in `term`.
    async fn record_progress(&self, term: u64, mut ticker: Ticker) {
        let mut changes = self.leadership.changes();
        while self.leadership.leading_term() == Some(term) {
            if let Some(progress) = self.take_progress() {
                self.commit_progress(&progress).await;
                sleep(PROPOSAL_DELAY).await;
                continue;
            }

            tokio::select! {
                biased;
                () = self.deadlines.progress_requested() => {}
                () = changes.changed() => {}
                () = self.next_check(&mut ticker) => {}
            }
        }
    }

    fn take_progress(&self) -> Option<LeaseProgress> {
        if self.members.log_format() < CLAIMS_FORMAT || Mutant::LeaseRestartsWithLeader.is_on() {
            return None;
        }

        let may_mark = self.may_mark() || Mutant::RenewalNeedsSpace.is_on();
        // Read the index first: the deadlines then include every lease that was granted up to it.
        let applied_index = self.applied.index()?;
        let progress = self.deadlines.take_progress(self.lease_now(), may_mark)?;
        Some(LeaseProgress { applied_index, ..progress })
    }

    /// Whether leases may be marked as idle. Renewing a marked lease takes a log entry, and that entry is never refused
    /// for lack of space. So marking stops while the disks still have room for those entries.
    pub(super) fn may_mark(&self) -> bool {
        self.members.log_format() >= CLAIMS_FORMAT
            && self.space.check(Purpose::Keep).is_ok()
            && self.peers.check_space(Purpose::Keep, || self.leadership.voters()).is_ok()
    }

    /// Proposes the progress until it is committed or this member is no longer the leader in its term. No other
    /// progress is proposed in the meantime, so a lease is never resumed before it is marked as idle.
    async fn commit_progress(&self, progress: &LeaseProgress) {
        let taken_at = self.base.env.now();
        while self.leadership.leading_term() == Some(progress.term) {
            let call = self.base.begin_internal(TIMEOUT);
            let command = call.command(Operation::LeaseProgress(progress.clone()));
            match self.while_leading(self.writes.commit_internal(command, &call)).await {
                Ok(term) if term == progress.term => {
                    self.note_reading(progress, taken_at).await;
                    return self.deadlines.resume(&progress.resumed);
                }
                Ok(_) => {}
                Err(attempt) => debug!(error = %Error::from(attempt), "cannot record the progress of leases"),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Expires the leases that are due, for as long as this member is the leader in `term`.
    async fn expire_due(&self, term: u64, mut ticker: Ticker) {
        let mut changes = self.leadership.changes();
        while self.leadership.leading_term() == Some(term) {
            let expired = self.take_expired();
            if expired.is_empty() {
                tokio::select! {
                    biased;
                    () = changes.changed() => {}
                    () = self.next_check(&mut ticker) => {}
                }
            } else {
                self.expire_leases(expired, term).await;
                sleep(PROPOSAL_DELAY).await;
            }
        }
    }

    fn take_expired(&self) -> Vec<ExpiredLease> {
        let mut leases = 0;
        let mut keys = 0;
        let has_keys = |lease| self.state.lease_key_count(lease) > 0;

        self.deadlines.take_expired(self.lease_now(), has_keys, |lease| {
            keys += self.state.lease_key_count(lease);
            leases += 1;
            leases == 1 || (leases <= LEASES_MAX && keys <= KEYS_MAX)
        })
    }

    /// Proposes the expiry of `leases`, retrying until it commits or this member is no longer the
    /// leader in `term`.
    ///
    /// A proposal with an unknown outcome may still be committed at any time. Until the outcome is
    /// known, the leases cannot be renewed and the proposal is retried. A retry that fails says nothing about it.
    async fn expire_leases(&self, leases: Vec<ExpiredLease>, term: u64) {
        let mut may_be_in_log = false;
        while self.leadership.leading_term() == Some(term) {
            match self.propose_expiry(leases.clone(), term).await {
                Ok(applied) => return debug!(outcome = ?applied.outcome, term, "leases expired"),
                Err(Attempt::NotAppended(error)) if !may_be_in_log => {
                    debug!(%error, term, "cannot propose lease expiry");
                    self.deadlines.put_back(&leases);
                    return sleep(POLL_INTERVAL).await;
                }
                Err(Attempt::Final(_)) if Mutant::ExpiryOutcomeIgnored.is_on() => {
                    return self.deadlines.put_back(&leases);
                }
                Err(attempt) => {
                    may_be_in_log = true;
                    debug!(error = %Error::from(attempt), term, "the outcome of lease expiry is unknown");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Proposes the expiry of `leases` once.
    async fn propose_expiry(&self, leases: Vec<ExpiredLease>, term: u64) -> Result<Applied, Attempt> {
        let expire = Operation::Expire(Expire { leases, term });
        let call = self.base.begin_internal(TIMEOUT);
        if Mutant::ExpiredByOldLeader.is_on() {
            return self.writes.propose(call.command(expire), &call).await.map_err(Attempt::Final);
        }

        self.while_leading(self.writes.propose_internal(call.command(expire), &call)).await
    }

    /// Awaits a proposal. Returns early, with an unknown outcome, if another member becomes the leader.
    async fn while_leading<T>(
        &self,
        proposing: impl Future<Output = Result<T, Attempt>>,
    ) -> Result<T, Attempt> {
        tokio::select! {
            biased;
            done = proposing => done,
            () = self.leadership.not_led_by(self.base.config.id) => Err(Attempt::Final(Error::NoLeader)),
        }
    }
}
