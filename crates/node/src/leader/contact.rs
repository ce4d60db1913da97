//! Tracks when this member last heard from its leader or, as the leader, from a quorum.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use openraft::async_runtime::{Instant as _, WatchReceiver};
use quorate_common::env::Moment;

use super::LeaderTracker;

/// The time of the last message from a leader.
pub struct LeaderContact {
    /// When Raft was started.
    started: Moment,
    /// Milliseconds from `started` to the last message, plus one. Zero means that none has arrived yet.
    last: AtomicU64,
    /// For how many microseconds this member has run without that contact, as of its last health examination.
    lost_for_us: AtomicU64,
}

impl LeaderContact {
    pub fn new(started: Moment) -> LeaderContact {
        LeaderContact { started, last: AtomicU64::new(0), lost_for_us: AtomicU64::new(0) }
    }

    fn record(&self, now: Moment) {
        self.last.store(now.since(self.started).as_millis() as u64 + 1, Ordering::Relaxed);
    }

    fn last(&self) -> Option<Moment> {
        let since_start_ms = self.last.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.started + Duration::from_millis(since_start_ms))
    }
}

impl LeaderTracker {
    /// When Raft was started.
    pub fn started(&self) -> Moment {
        self.contact.started
    }

    /// Records that a leader has sent a message.
    pub fn record_contact(&self) {
        self.contact.record(self.base.env.now());
    }

    /// Whether the log is known to have all entries that this member acknowledged before it
    /// started.
    ///
    /// Each append names the last entry that this member acknowledged (ADR 0013), so accepting an append
    /// proves that the log is complete. An append does not count if the leader could have sent it before this
    /// member stopped. A leader needs no such proof, because winning the election shows that it has every
    /// committed entry.
    pub fn has_complete_log(&self) -> bool {
        let since_start = self.contact.last().map(|at| at.since(self.contact.started));
        since_start.is_some_and(|time| time >= self.base.config.election_timeout_max) || self.leads()
    }

    /// Time since this member heard from its leader. On the leader, this is the time since a quorum
    /// acknowledged a message.
    pub fn leader_contact_age(&self) -> Option<Duration> {
        if self.leads() {
            return self.quorum_contact_age();
        }
        self.contact.last().map(|at| self.base.env.now().since(at))
    }

    /// Whether the leader or, on the leader, a quorum has been silent for longer than an answer may take. Unlike
    /// [`LeaderTracker::leaderless_for`], this also works during a shutdown.
    pub fn is_cut_off(&self) -> bool {
        self.leader_contact_age().is_none_or(|age| age >= self.timeouts().answer())
    }

    /// Time since a quorum acknowledged a message from this leader. Zero if it is the only voter, because
    /// openraft records only acknowledgements from other members.
    pub fn quorum_contact_age(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();

        // Every read on the leader comes here, and openraft's `voter_ids` would build a set each time.
        let mut voters = metrics.membership_config.membership().get_joint_config().iter().flatten();
        let has_one_voter = voters.next().is_some_and(|first| voters.all(|other| other == first));

        if has_one_voter { Some(Duration::ZERO) } else { metrics.last_quorum_acked.map(|at| at.elapsed()) }
    }

    /// Adds the time that this process has run since the last health examination to [`LeaderTracker::leaderless_for`].
    pub fn count_leaderless_time(&self, ran_for: Duration) {
        let before = Duration::from_micros(self.contact.lost_for_us.load(Ordering::Relaxed));

        // A member that is still starting has not lost anything.
        let lost_for = if self.base.lifecycle.is_ready() { before + ran_for } else { Duration::ZERO };
        let lost_for = self.leader_contact_age().map_or(lost_for, |age| age.min(lost_for));
        self.contact.lost_for_us.store(lost_for.as_micros() as u64, Ordering::Relaxed);
    }

    /// How long this member has run without hearing from a leader or, as the leader, from a quorum. Zero while the
    /// silence is shorter than an answer may take.
    pub fn leaderless_for(&self) -> Duration {
        let answer_max = self.timeouts().answer();
        let counted = Duration::from_micros(self.contact.lost_for_us.load(Ordering::Relaxed));
        if counted < answer_max {
            return Duration::ZERO;
        }

        // The outage may have ended since the last examination.
        let has_ended =
            self.awaits_first_quorum() || self.leader_contact_age().is_some_and(|age| age < answer_max);
        if has_ended { Duration::ZERO } else { counted }
    }

    /// Whether this member has just been elected, and no quorum has answered it yet. Raft refuses writes until then
    /// (hazard H15 in ADR 0002).
    pub fn awaits_first_quorum(&self) -> bool {
        let is_unanswered = self.raft.metrics().borrow_watched().last_quorum_acked.is_none();
        is_unanswered && !self.is_only_voter() && self.leads()
    }

    /// Waits up to `limit` for a quorum's first answer to this leader.
    pub async fn first_quorum(&self, limit: Duration) {
        let _ = self.raft.wait(Some(limit)).metrics(|now| now.last_quorum_acked.is_some(), "a quorum").await;
    }

    /// Whether this member is the leader, but no quorum has answered for longer than `duration`.
    pub fn is_cut_off_for(&self, duration: Duration) -> bool {
        self.leads() && self.quorum_contact_age().is_some_and(|age| age > duration)
    }
}
