//! Tells whether a member is sick: stuck on its disk, its state or its processor, or much slower than the others
//! (docs/adr/0029-sick-members.md).
//!
//! Each member measures its own *delay* with a [`Stopwatch`] for each part, and reports it with every
//! acknowledgement. The leader sends back the delay that a majority of the voters stays within. Each member's
//! [`Diagnosis`] compares the two. `node/health` drives this, and acts on the result.

mod diagnosis;
mod sickness;
mod stopwatch;

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_config::Config;
use quorate_types::NodeId;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

pub use self::{
    diagnosis::{Delays, Diagnosis},
    sickness::{Sickness, SicknessCause},
    stopwatch::Stopwatch,
};
use super::{
    peers::{Peers, VoterSets, longest_in_quorum},
    timeouts::Timeouts,
    wire::HealthReport,
};

/// A member lags if its delay is this many times that of the majority.
pub const SLOWER_BY: u32 = 4;

/// What a member knows about its own health.
pub struct Health {
    report_age_max: Duration,
    sickness: watch::Sender<Option<Sickness>>,
    /// Whether `sickness` is set. Every request checks this, and the atomic avoids taking the channel's lock.
    is_sick: AtomicBool,
    gave_up: Notify,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    own_delay: Duration,
    majority_delay: Option<(Duration, Instant)>,
    /// The term and the id of the newest leader that has sent an append.
    leader: (u64, NodeId),
    lateness: Duration,
}

impl Health {
    pub fn new(config: &Config) -> Health {
        Health {
            report_age_max: Timeouts::new(config).report_age_max(),
            sickness: watch::Sender::new(None),
            is_sick: AtomicBool::new(false),
            gave_up: Notify::new(),
            known: Mutex::default(),
        }
    }

    pub fn is_sick(&self) -> bool {
        self.is_sick.load(Relaxed)
    }

    pub fn sickness(&self) -> Option<Sickness> {
        self.is_sick().then(|| *self.sickness.borrow())?
    }

    /// Subscribes to this member falling sick and recovering.
    pub fn changes(&self) -> watch::Receiver<Option<Sickness>> {
        self.sickness.subscribe()
    }

    /// Records the result of an examination. Returns whether the member has fallen sick or has recovered.
    pub fn record_own(&self, delay: Duration, sickness: Option<Sickness>) -> bool {
        self.known.lock().own_delay = delay;
        self.is_sick.store(sickness.is_some(), Relaxed);
        self.sickness.send_if_modified(|old| std::mem::replace(old, sickness).is_some() != sickness.is_some())
    }

    pub fn own_delay(&self) -> Duration {
        self.known.lock().own_delay
    }

    /// The longest recent wait for a processor, or zero if that was negligible.
    pub fn lateness(&self) -> Duration {
        self.known.lock().lateness
    }

    pub fn record_lateness(&self, lateness: Duration) {
        self.known.lock().lateness = lateness;
    }

    /// Ends the current waits of [`Health::unless_stuck`].
    pub fn give_up(&self) {
        self.gave_up.notify_waiters();
    }

    /// Awaits work that needs this member's disk. Stops waiting and returns `None` if a health examination finds that
    /// this member is stuck and is not the leader.
    pub async fn unless_stuck<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.gave_up.notified() => None,
        }
    }
}

/// A follower's side.
impl Health {
    /// Records an append before Raft sees it, because Raft may be waiting for the disk.
    pub fn record_append(&self, term: u64, leader: NodeId, majority_delay_us: Option<u64>) {
        let mut known = self.known.lock();
        if term >= known.leader.0 {
            known.leader = (term, leader);
            known.majority_delay = majority_delay_us.map(|us| (Duration::from_micros(us), Instant::now()));
        }
    }

    pub fn report(&self, peers: &Peers) -> HealthReport {
        let Known { own_delay, leader: (_, leader), .. } = *self.known.lock();
        let round_trip = peers.distance_to_quorum_without(leader);
        HealthReport {
            delay_us: own_delay.as_micros() as u64,
            is_sick: self.is_sick(),
            quorum_round_trip_us: round_trip.map_or(u64::MAX, |time| time.as_micros() as u64),
        }
    }

    /// The delay that a majority of the voters stays within, unless that is unknown or out of date.
    pub fn majority_delay(&self) -> Option<Duration> {
        let (delay, at) = self.known.lock().majority_delay?;
        (at.elapsed() <= self.report_age_max).then_some(delay)
    }

    /// Returns the newest leader that has sent an append, if its term is at least `term`. Returns `None` on a healthy
    /// member.
    ///
    /// A sick member cannot rely on Raft for this. Raft reports a new leader only after it has stored that leader's
    /// vote, which never happens while the disk hangs.
    pub fn leader_since(&self, term: u64) -> Option<NodeId> {
        let (heard_in, leader) = self.is_sick().then(|| self.known.lock().leader)?;
        (heard_in >= term && leader != 0).then_some(leader)
    }
}

/// The leader's side.
impl Health {
    /// Works out the majority's delay from the reports. A voter without a recent one counts as the slowest.
    pub fn compare(&self, me: NodeId, voters: &VoterSets, peers: &Peers) {
        let delay_of = |id: &NodeId| match *id == me {
            true => Some(self.own_delay()),
            false => peers.health(*id).map(|report| Duration::from_micros(report.delay_us)),
        };
        let majority = longest_in_quorum(voters, delay_of);
        self.known.lock().majority_delay = majority.map(|delay| (delay, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::Observation;

    #[tokio::test(start_paused = true)]
    async fn the_majority_includes_the_leader_unless_enough_followers_are_faster() {
        let (health, peers) = (Health::new(&Config::default()), Peers::new(&Config::default()));
        let majority = |voters: &[&[NodeId]]| {
            health.compare(1, &voters.iter().map(|set| set.iter().copied().collect()).collect(), &peers);
            health.majority_delay().map(|delay| delay.as_micros())
        };
        health.record_own(Duration::from_micros(900), None);
        assert_eq!((majority(&[&[1]]), majority(&[&[1, 2, 3]])), (Some(900), None));
        peers.record(
            2,
            Observation::Answered(Some(HealthReport { delay_us: 5, ..HealthReport::default() }), None),
        );
        assert_eq!(majority(&[&[1, 2, 3]]), Some(900), "the third member is down");
        peers.record(
            3,
            Observation::Answered(Some(HealthReport { delay_us: 7, ..HealthReport::default() }), None),
        );
        assert_eq!((majority(&[&[1, 2, 3]]), majority(&[&[1, 2, 3], &[1, 2]])), (Some(7), Some(900)));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(majority(&[&[1, 2, 3]]), None, "the reports are too old");
    }
}
