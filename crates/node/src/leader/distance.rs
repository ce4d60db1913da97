//! Adapts waits to the distance between the members, and says when the timeouts are too short for it
//! (docs/adr/0032-distance.md). Promises and leases never change with the distance.

use std::{fmt, time::Duration};

use openraft::{RaftMetrics, async_runtime::Instant as _};
use quorate_config::Config;
use quorate_raft::types::TypeConfig;
use tokio::time::timeout;

use super::LeaderTracker;
use crate::call::Call;

/// How often a write that waits for a quorum's answer asks for a new heartbeat.
const HEARTBEAT_REFRESH: Duration = Duration::from_millis(10);

/// How long a write may need to reach Raft's task.
const SUBMISSION_TIME: Duration = Duration::from_millis(5);

/// Timeouts that fit the network, for a member whose own are too short for `lease` reads.
///
/// ```
/// # mod quorate { pub use {quorate_config::Config, quorate_node::TimeoutAdvice}; }
/// use quorate::{Config, TimeoutAdvice};
///
/// fn follow(advice: TimeoutAdvice, config: &mut Config) {
///     config.heartbeat = advice.heartbeat;
///     config.election_timeout_min = advice.election_timeout_min;
///     config.election_timeout_max = advice.election_timeout_max;
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeoutAdvice {
    /// The round trip in which the member reaches a majority.
    pub round_trip: Duration,
    /// The value for [`Config::heartbeat`].
    pub heartbeat: Duration,
    /// The value for [`Config::election_timeout_min`].
    pub election_timeout_min: Duration,
    /// The value for [`Config::election_timeout_max`].
    pub election_timeout_max: Duration,
    stops_writes: bool,
}

impl TimeoutAdvice {
    /// Returns advice if a leader at this distance from a majority would lose its lease between heartbeats.
    pub(crate) fn new(config: &Config, round_trip: Duration) -> Option<TimeoutAdvice> {
        let lease = config.lease(config.promise());
        // A lease that is too short even without any distance is the operator's choice.
        if answer_age_max(config, round_trip) <= lease || lease <= config.heartbeat {
            return None;
        }
        let needed = round_trip.max(config.lease_margin).max(config.heartbeat);
        let heartbeat = Duration::from_millis((needed.as_millis() as u64).next_multiple_of(100));
        Some(TimeoutAdvice {
            round_trip,
            heartbeat,
            election_timeout_min: heartbeat * 3,
            election_timeout_max: heartbeat * 7,
            stops_writes: round_trip >= round_trip_max(config),
        })
    }
}

impl fmt::Display for TimeoutAdvice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the round trip to a majority takes {} ms, so {} while this member leads: start all \
             members with --heartbeat {}ms --election-timeout-min {}ms --election-timeout-max {}ms \
             (docs/runbook.md#change-the-timeouts)",
            self.round_trip.as_millis(),
            if self.stops_writes { "writes and `lease` reads fail" } else { "`lease` reads can fail" },
            self.heartbeat.as_millis(),
            self.election_timeout_min.as_millis(),
            self.election_timeout_max.as_millis(),
        )
    }
}

/// Returns the maximum age of a follower's last acknowledgement on a working link. The age counts from when the
/// heartbeat was due. openraft sends a heartbeat only after the previous one is answered, so a round trip that is
/// longer than the heartbeat interval counts twice.
fn answer_age_max(config: &Config, round_trip: Duration) -> Duration {
    config.heartbeat + if round_trip < config.heartbeat { round_trip } else { round_trip * 2 }
}

/// Returns the round-trip time at which a leader can no longer accept writes: a quorum's acknowledgements are then
/// already too old for Raft when they arrive.
pub fn round_trip_max(config: &Config) -> Duration {
    config.promise().saturating_sub(HEARTBEAT_REFRESH + SUBMISSION_TIME * 2)
}

impl LeaderTracker {
    /// Whether the quorum is so distant that Raft refuses writes between its answers (hazard H15 in ADR 0002).
    pub fn is_far_from_quorum(&self) -> bool {
        answer_age_max(&self.base.config, self.peers.summary().round_trip_to_quorum)
            >= self.base.config.promise()
    }

    /// Waits until the quorum's last answer is recent enough for Raft to accept a write. Returns false if that is overdue.
    pub async fn await_recent_quorum(&self, call: &Call) -> bool {
        let age_max = self.base.config.promise() - SUBMISSION_TIME;
        let is_recent =
            |now: &RaftMetrics<TypeConfig>| now.last_quorum_acked.is_some_and(|at| at.elapsed() < age_max);
        let waiting = async {
            // One caller at a time asks for heartbeats.
            let _turn = self.quorum_waiters.lock().await;
            while self.raft.wait(Some(HEARTBEAT_REFRESH)).metrics(is_recent, "a quorum").await.is_err() {
                // A heartbeat ages while it is queued behind the one in flight, so replace it with a fresh one.
                if !self.leads() || self.raft.trigger().heartbeat().await.is_err() {
                    return false;
                }
            }
            true
        };
        // Wait for at most half of the call's remaining time, so that Raft can still refuse the write before the
        // deadline.
        timeout(self.timeouts().answer().min(call.left() / 2), waiting).await == Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_timeouts_need_no_further_advice() {
        for round_trip in (0..2000).map(Duration::from_millis) {
            let advice = TimeoutAdvice::new(&Config::default(), round_trip);
            assert_eq!(advice.is_some(), round_trip.as_millis() > 116, "{round_trip:?}");
            if let Some(TimeoutAdvice { heartbeat, election_timeout_min, election_timeout_max, .. }) = advice
            {
                let config = Config {
                    heartbeat,
                    election_timeout_min,
                    election_timeout_max,
                    ..Config::standalone("data")
                };
                config.validate().unwrap();
                assert_eq!(TimeoutAdvice::new(&config, round_trip * 2), None);
            }
        }
    }
}
