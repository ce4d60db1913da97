//! Derives every wait for another member from the configured timeouts (docs/adr/0032-distance.md). Promises and read
//! leases are not among them: safety depends on those, so they never follow a measurement.

use std::time::Duration;

use quorate_config::Config;

/// Elections involve disk syncs, so they can be slow even with a short election timeout.
const LEADER_SEARCH_MIN: Duration = Duration::from_secs(3);

/// The time between two probes of a peer.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    election: Duration,
    /// The round trip to the farthest voter, up to the longest one with which a leader can work.
    round_trip: Duration,
    /// The election timeout, but at least the default. Shorter timeouts do not make disks and schedulers calmer.
    calm: Duration,
    /// A shorter delay never makes a member sick.
    pub delay_min: Duration,
}

/// The waits that grow with the round trip.
impl Timeouts {
    pub fn new(config: &Config) -> Timeouts {
        let (election, default) = (config.election_timeout_max, Config::default());
        Timeouts {
            election,
            round_trip: Duration::ZERO,
            calm: election.max(default.election_timeout_max),
            delay_min: config.heartbeat.max(default.heartbeat),
        }
    }

    pub fn with_round_trip(self, round_trip: Duration) -> Timeouts {
        Timeouts { round_trip: round_trip.min(self.election), ..self }
    }

    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// After this long without an answer, a member counts as silent.
    pub fn answer(&self) -> Duration {
        self.election + self.round_trip * 2
    }

    /// After this long without an answer, a leader gives up on its quorum, and a follower on a call to its leader.
    pub fn give_up(&self) -> Duration {
        self.answer() * 2
    }

    /// How long a call looks for a leader, if its deadline allows.
    pub fn leader_search(&self) -> Duration {
        (self.answer() * 3).max(LEADER_SEARCH_MIN)
    }

    /// After this long without a call from its leader, a member reports that it is not ready.
    pub fn unready_after(&self) -> Duration {
        self.answer() * 3
    }

    /// After this long, what a member has last heard from another says nothing about the present.
    pub fn out_of_touch(&self) -> Duration {
        self.answer() * 4
    }

    /// After this long without an answer, the leader withdraws the lock calls that wait on a member.
    pub fn member_gone(&self) -> Duration {
        self.answer() * 8
    }
}

/// The thresholds of sickness, and other waits that are fixed.
impl Timeouts {
    /// The time between two examinations of this member.
    pub fn examination(&self) -> Duration {
        self.delay_min / 2
    }

    /// How long a member must be slower than the majority.
    pub fn slow_for(&self) -> Duration {
        self.calm * 6
    }

    /// An operation is stuck after this long, if the majority has no such delay.
    pub fn stuck_after(&self) -> Duration {
        self.calm * 2
    }

    /// A sync is stuck after this long, whatever the other members do.
    pub fn hung_after(&self) -> Duration {
        self.calm * 15
    }

    /// How long another member's report of its health counts.
    pub fn report_age_max(&self) -> Duration {
        self.calm * 2
    }

    /// How long a leader without a quorum is silent. A follower waits for up to four timeouts before it campaigns.
    pub fn silent_for(&self) -> Duration {
        self.calm * 5
    }

    /// How long a peer may take to answer a probe, or to say who it is. With TLS, a new connection and its first answer
    /// take four round trips.
    pub fn probe(&self) -> Duration {
        self.election.max(PROBE_INTERVAL) * 3
    }

    /// How long a starting member waits for the answers of its list. It hears later ones while it runs.
    pub fn first_answers(&self) -> Duration {
        self.probe() / 2
    }
}
