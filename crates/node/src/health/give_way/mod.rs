//! Hands leadership to another voter if this member is sick, too far from a majority, short of disk space, or cut
//! off from a voter that another one reaches.

mod decision;
mod links;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_raft::space::Purpose;
use quorate_telemetry::warn;
use quorate_types::mutant::Mutant;
use tokio::time::{Instant, timeout_at};

use self::{
    decision::{Decider, Reason, Situation, Step},
    links::BetterConnected,
};
use super::Monitor;
use crate::{base::IDLE_TICK, leader::distance::round_trip_max};

/// How often a leader that is not sick looks for another reason to give way.
const INTERVAL: Duration = Duration::from_millis(500);

pub async fn give_way(monitor: Arc<Monitor>) -> ! {
    let Monitor { base, leadership, health, .. } = &*monitor;
    let (mut sickness, mut decider) = (health.changes(), Decider::default());
    let mut suspects = BTreeSet::new();
    loop {
        let interval = match (health.is_sick(), leadership.leads()) {
            (true, _) => leadership.timeouts().examination(),
            (false, true) => INTERVAL,
            (false, false) => IDLE_TICK,
        };
        let _ = timeout_at(base.next_tick(interval), sickness.changed()).await;

        // A leader that falls sick must not wait for the answers.
        let better_connected = tokio::select! {
            biased;
            _ = sickness.changed() => BetterConnected::new(),
            found = monitor.better_connected(&suspects) => found,
        };
        suspects = better_connected.values().copied().collect();

        let Step::HandOver { successor, reason } =
            decider.decide(&monitor.situation(better_connected), base.first_tick.elapsed())
        else {
            continue;
        };
        match reason {
            Reason::Sick(why) => warn!(%why, successor, "this leader is sick, and gives way"),
            Reason::TooFar(round_trip) => {
                warn!(?round_trip, successor, "this leader is too far from a majority, and gives way");
            }
            Reason::BrokenLink { unreachable } => {
                warn!(
                    unreachable,
                    successor, "this leader cannot reach a voter that another one reaches, and gives way"
                )
            }
            Reason::ShortOfSpace => warn!(successor, "this leader is short of disk space, and gives way"),
        }
        // This fails only if Raft has stopped, and then so does the member.
        let _ = leadership.transfer_to(successor, Instant::now() + leadership.handover_timeout()).await;
    }
}

impl Monitor {
    fn situation(&self, better_connected: BetterConnected) -> Situation {
        let (leads, distance_max) = (self.leadership.leads(), round_trip_max(&self.base.config));
        let has_space = self.space.check(Purpose::Follow).is_ok();
        Situation {
            leads,
            timeouts: self.peers.timeouts(),
            sickness: self.health.sickness().filter(|_| !Mutant::SickLeaderStays.is_on()),
            delay: self.health.own_delay(),
            majority_delay: self.health.majority_delay(),
            distance: self.peers.summary().distance_to_quorum,
            usual_distance: self.peers.usual_distance_to_quorum(),
            distance_max,
            is_refusing_writes: self.leadership.is_cut_off_for(distance_max),
            headroom: self.space.headroom(),
            can_quorum_follow: leads && self.peers.can_follow_successor(&self.leadership.voters(), has_space),
            better_connected,
            candidates: if leads { self.leadership.candidates() } else { Vec::new() },
        }
    }
}
