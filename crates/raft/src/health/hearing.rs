//! Silences a leader that hears from no quorum (hazard H13 in ADR 0002). The followers that still hear it would
//! otherwise never elect another. It speaks again from time to time, in case they could not.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_types::{NodeId, mutant::Mutant};

use super::{Patience, longest_in_quorum};
use crate::space::VoterSets;

#[derive(Default)]
pub struct Hearing {
    /// For how long this leader has not heard from each voter. Only examinations add to it, so a pause of this
    /// process does not count.
    unheard: Mutex<BTreeMap<NodeId, Duration>>,
    is_silent: AtomicBool,
}

impl Hearing {
    /// Records any message from `member`.
    pub fn record(&self, member: NodeId) {
        self.unheard.lock().entry(member).and_modify(|time| *time = Duration::ZERO);
    }

    /// Whether this member must not send appends, heartbeats or snapshots now.
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Relaxed) && !Mutant::QuorumUnprobed.is_on()
    }

    /// Lets one interval pass. `voters` is empty unless this member leads.
    pub fn examine(&self, me: NodeId, voters: &VoterSets, patience: &Patience) {
        let mut unheard = self.unheard.lock();
        let after_interval = |id| {
            if id == me {
                Duration::ZERO
            } else {
                patience.interval() + unheard.get(&id).copied().unwrap_or_default()
            }
        };
        *unheard = voters.iter().flatten().map(|id| (*id, after_interval(*id))).collect();
        let of_quorum = longest_in_quorum(voters, |id| unheard.get(id).copied());
        let deaf_for = of_quorum.and_then(|time| time.checked_sub(patience.report_age_max));
        let phase = deaf_for.map(|time| time.as_millis() / patience.silent_for.as_millis());
        self.is_silent.store(phase.is_some_and(|phase| phase % 2 == 0), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use quorate_config::Config;

    use super::*;

    #[test]
    fn a_leader_that_hears_no_quorum_is_silent_for_half_of_the_time() {
        let (hearing, patience) = (Hearing::default(), Patience::new(&Config::default()));
        let mut changes = Vec::new();
        for ms in (25..=6000).step_by(25) {
            hearing.record(2);
            if ms > 5000 {
                hearing.record(3);
            }
            let was_silent = hearing.is_silent();
            hearing.examine(1, &vec![(1..=5).collect()], &patience);
            changes.extend((hearing.is_silent() != was_silent).then_some(ms));
        }
        assert_eq!(changes, [700, 2450, 4200, 5025]);
    }
}
