//! Hands leadership to another voter (Raft thesis, section 3.10).
//!
//! During a transfer, openraft's leader refuses requests, which the node then retries, and sends no
//! heartbeats. It never resumes its term. If nobody takes over, it campaigns again.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_raft::{space::Headroom, wire::HealthReport};
use quorate_telemetry::{info, warn};
use quorate_types::{Error, NodeId};
use tokio::time::{Instant, timeout_at};

use super::{Leader, LeaderTracker};

/// The minimum time to wait for a new leader during a handover. Even with a very short election timeout, an
/// election needs time for disk syncs.
const HANDOVER_MIN: Duration = Duration::from_secs(1);

impl LeaderTracker {
    /// How long to wait for a new leader.
    pub fn handover_timeout(&self) -> Duration {
        self.base.config.election_timeout_max.max(HANDOVER_MIN) + self.handover_time()
    }

    /// How long a handover should take, with the measured round trips and syncs.
    pub fn handover_time(&self) -> Duration {
        // The successor syncs its log and two votes, and a voter syncs two votes.
        let syncs = self.health.majority_delay().unwrap_or_default().min(HANDOVER_MIN) * 5;
        self.timeouts().round_trip() * 3 + syncs
    }

    /// Hands leadership to the voter `to`, or to the best successor, and waits until another member takes
    /// over or the wait times out. A timeout is not an error.
    pub async fn hand_over(&self, to: Option<NodeId>, deadline: Instant) -> Result<(), Error> {
        self.transfer_to(self.successor(to)?, deadline).await
    }

    /// Like [`LeaderTracker::hand_over`], for a successor that has been chosen already.
    pub async fn transfer_to(&self, successor: NodeId, deadline: Instant) -> Result<(), Error> {
        info!(successor, "handing over leadership");
        // Recall the followers' read leases first. The transfer also waits for them, but it would time out before the
        // lease of a dead follower has expired.
        let _ = timeout_at(deadline, self.read_leases.recall(&self.peer_clients)).await;
        self.postpone_campaign(self.handover_timeout());
        let handed = self.raft.trigger().transfer_leader(successor).await;
        handed.map_err(|error| Error::Stopped(error.to_string()))?;
        let until = deadline.min(Instant::now() + self.handover_timeout());
        let mut changes = self.changes();
        while Instant::now() < until && !matches!(self.leader(), Leader::Other(..)) {
            changes.next(until).await;
        }
        if !matches!(self.leader(), Leader::Other(..)) {
            warn!(successor, "no other member took over as leader in time");
        }
        Ok(())
    }

    /// Chooses the next leader: `to` if given, provided that it has caught up, or else the fittest voter.
    /// Fails if this member is not the leader.
    fn successor(&self, to: Option<NodeId>) -> Result<NodeId, Error> {
        self.check_is_leader()?;
        let (voters, candidates): (Vec<_>, _) = (self.membership().voter_ids().collect(), self.candidates());
        let Some(to) = to else {
            return match candidates.iter().max_by_key(|candidate| candidate.fitness()) {
                Some(fittest) => Ok(fittest.id),
                None if voters.len() < 2 => {
                    Err(Error::Invalid("there is no other voter to take over".to_owned()))
                }
                None => Err(Error::NoQuorum),
            };
        };
        if !voters.contains(&to) {
            return Err(Error::Invalid(format!("member {to} is not a voter and cannot be leader")));
        }
        // Raft refuses all requests until a new leader is elected, and a lagging candidate would lose the election.
        match candidates.iter().find(|candidate| candidate.id == to && candidate.is_caught_up) {
            None => Err(lagging_error(to)),
            Some(it) if it.is_sick() => {
                Err(Error::ChangeRefused(format!("member {to} is sick: see `quorate status`")))
            }
            Some(_) => Ok(to),
        }
    }

    /// Returns the other voters that have recently answered this leader.
    pub fn candidates(&self) -> Vec<Candidate> {
        let (metrics, silence_max) = (self.raft.metrics().borrow_watched().clone(), self.timeouts().answer());
        let voters = metrics.membership_config.membership().voter_ids();
        let answering = voters.filter(|id| *id != metrics.id && self.has_answered(*id, silence_max));
        let candidate = |id| Candidate {
            id,
            is_caught_up: self.is_caught_up(&metrics, id, silence_max),
            health: self.peers.health(id),
            headroom: self.peers.headroom(id),
            distance: self.peers.row(id).probe().map_or(Duration::ZERO, |probe| probe.distance),
            matched: metrics.replication.as_ref().and_then(|matched| Some((*matched.get(&id)?)?.index())),
        };
        answering.map(candidate).collect()
    }
}

/// A voter that could take over.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub id: NodeId,
    pub is_caught_up: bool,
    /// `None` if its last report is too old.
    pub health: Option<HealthReport>,
    pub headroom: Headroom,
    /// The candidate's distance from this leader.
    pub distance: Duration,
    /// The last log index that the candidate is known to have.
    pub matched: Option<u64>,
}

impl Candidate {
    pub fn is_sick(&self) -> bool {
        self.health.is_some_and(|report| report.is_sick)
    }

    /// Ranks candidates by whether they have caught up, then by health, disk space and the length of their log.
    pub fn fitness(&self) -> impl Ord + use<> {
        (self.is_caught_up, !self.is_sick(), self.headroom, self.matched)
    }
}

/// The error for a member that is unreachable or has not caught up.
pub fn lagging_error(id: NodeId) -> Error {
    Error::ChangeRefused(format!("member {id} is unreachable or has not caught up yet"))
}
