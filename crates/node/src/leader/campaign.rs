//! Decides when this member may campaign.
//!
//! openraft starts the next election after a fixed time, even if the last one is still running. With slow disks or
//! long links, each election would then be cut short by the next. So after each vote, a member pauses for as long as the
//! rest of that election should take. Among fast members, the pause ends long before openraft's timer.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_common::env::random;
use quorate_telemetry::warn;
use tokio::time::{Instant, sleep};

use super::LeaderTracker;
use crate::data_dir::identity_file::IdentityFile;

/// The longest sync time that the pause after a vote is computed from. A longer sync was a stall, which does not
/// predict how long the next sync will take.
const SYNC_MAX: Duration = Duration::from_secs(1);

/// A split vote is common, so the pause grows only after this many elections without a commit.
const QUICK_ELECTIONS: u64 = 3;
/// The maximum backoff, in election timeouts. Each election beyond `QUICK_ELECTIONS` adds one election timeout to the
/// backoff, and the pause includes a random fraction of that backoff.
const BACKOFF_MAX: u64 = 8;

/// The number of points at which a heartbeat can wait for a CPU, between the leader's timer and the follower's Raft
/// task. This member's own scheduling delay, multiplied by this number, estimates how late a heartbeat from a live
/// leader can be on an overloaded machine.
const WAITS_PER_HEARTBEAT: u32 = 6;
/// The maximum extra time that a member waits for a heartbeat because it is short of CPU time. It bounds how much
/// longer an overloaded machine takes to replace a leader that really is dead.
const STARVATION_MAX: Duration = Duration::from_secs(2);

/// What keeps a member from campaigning.
#[derive(Default)]
pub struct Restraint(Mutex<Reasons>);

#[derive(Default)]
struct Reasons {
    /// Whether the promises from before the restart have expired (hazard H2 in ADR 0002).
    is_past_vote_guard: bool,
    /// The time until which this member does not campaign, and the term in which that was decided. The postponement
    /// ends early if the term changes.
    postponed: Option<(Instant, u64)>,
    /// Whether its data makes this member the only voter, although its cluster has others.
    holds_back: bool,
    /// A random number between 0 and 1 that keeps candidates apart, and the term for which it was drawn.
    jitter: (f64, u64),
}

/// Lets this member campaign once the promises that it made before the restart have expired (hazard H2 in ADR 0002).
pub async fn end_vote_guard(leadership: Arc<LeaderTracker>, identity: Arc<IdentityFile>, guard: Duration) {
    sleep(guard).await;
    leadership.restraint.0.lock().is_past_vote_guard = true;
    leadership.update_campaigning();
    if let Err(error) = identity.record(&leadership.base.lifecycle, IdentityFile::clear_former_promises).await
    {
        // This is harmless: the next start merely waits longer than necessary before voting.
        warn!(%error, "cannot record that the promises of earlier runs have expired");
    }
}

impl LeaderTracker {
    /// Leaves the next election to others for this long.
    pub fn postpone_campaign(&self, time: Duration) {
        self.restraint.0.lock().postponed = Some((Instant::now() + time, self.log.term()));
        self.update_campaigning();
    }

    /// Leaves all elections to others, or ends that. Returns whether this is a change.
    pub fn hold_back(&self, holds_back: bool) -> bool {
        let has_changed = mem::replace(&mut self.restraint.0.lock().holds_back, holds_back) != holds_back;
        if has_changed {
            self.update_campaigning();
        }
        has_changed
    }

    /// Decides whether this member may campaign now, turns Raft's elections on or off to match, and returns the
    /// decision.
    ///
    /// A member does not campaign during the vote guard after a restart, while its campaign is postponed, while it holds
    /// back, while it is sick, while a lack of CPU time can explain the leader's silence, or while the last election may
    /// still succeed.
    ///
    /// Sickness cannot leave the cluster without a leader. A member that hears of no healthy majority soon stops
    /// counting as sick, so it campaigns if no other member wins.
    pub fn update_campaigning(&self) -> bool {
        let (mut reasons, term) = (self.restraint.0.lock(), self.log.term());
        if reasons.jitter.1 != term {
            reasons.jitter = (random() as f64 / u64::MAX as f64, term);
        }
        let may_campaign = reasons.is_past_vote_guard
            && reasons.postponed.is_none_or(|(until, in_term)| in_term != term || Instant::now() >= until)
            && !reasons.holds_back
            && !self.health.is_sick()
            && !self.may_be_starved()
            && !self.awaits_election(term, reasons.jitter.0);
        let switches = self.raft.runtime_config();
        // Setting the switch wakes Raft's task.
        if switches.is_elect_enabled() != may_campaign {
            switches.elect(may_campaign);
        }
        may_campaign
    }

    /// Whether the leader may be silent only because it is short of CPU time. Members often share a machine, so this
    /// member assumes that the leader's scheduling delays are as long as its own. An election would then only add
    /// load.
    fn may_be_starved(&self) -> bool {
        let allowance = (self.health.lateness() * WAITS_PER_HEARTBEAT).min(STARVATION_MAX);
        let is_explained = |age| age < self.base.config.election_timeout_max + allowance;
        !allowance.is_zero() && !self.leads() && self.leader_contact_age().is_some_and(is_explained)
    }

    /// Whether the election in which this member has last voted may still succeed.
    fn awaits_election(&self, term: u64, jitter: f64) -> bool {
        let elections = term.saturating_sub(self.state.view().applied.map_or(0, |at| at.term));
        let backoff = self.base.config.election_timeout_max
            * elections.saturating_sub(QUICK_ELECTIONS).min(BACKOFF_MAX) as u32;
        let round_trip = self.peers.summary().round_trip_to_quorum.min(self.timeouts().round_trip());
        // A voter and the winner each have a vote to sync, which may wait for a sync that is in progress.
        let pause =
            |sync: Duration| sync * 4 + round_trip + (sync + round_trip * 3 + backoff).mul_f64(jitter);
        let votes = self.log.votes();
        votes.running().is_some()
            || votes.last().is_some_and(|vote| vote.at.elapsed() < pause(vote.delay.min(SYNC_MAX)))
    }
}
