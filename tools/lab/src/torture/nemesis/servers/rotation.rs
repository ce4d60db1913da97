//! The order of the servers' faults, and their targets.

use std::collections::VecDeque;

use quorate_types::NodeId;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::Timing;
use crate::torture::nemesis::{
    Menu, Nemesis, PlannedFault,
    plan::{DISTURBANCE_TIME, OUTAGES, Target},
};

/// One fault of one server.
pub enum Turn {
    Planned(PlannedFault),
    /// The `--fault` with this index.
    Command {
        index: usize,
        id: NodeId,
    },
}

#[derive(Clone, Copy)]
enum Source {
    Builtin(Nemesis),
    Command(usize),
}

/// An endless sequence of rounds. A round takes the next fault from each of two queues.
pub struct Rotation {
    /// Each fault has the number of its turns so far. If faults overlap, the first queue has those of the network, and
    /// otherwise the outages.
    queues: [VecDeque<(Source, u64)>; 2],
    timing: Timing,
    nodes: u64,
    /// The only server whose files are damaged. No store survives damage to all copies of its data.
    victim: NodeId,
    rng: SmallRng,
}

/// Returns whether there is a fault of the network, and another one that can happen during it.
pub fn can_overlap(menu: &Menu, commands: usize) -> bool {
    let of_network = menu.kinds.iter().filter(|kind| kind.cuts_links()).count();
    of_network > 0 && (commands > 0 || of_network < menu.kinds.len())
}

impl Rotation {
    pub fn new(menu: &Menu, commands: usize, timing: Timing, nodes: u64, seed: u64) -> Rotation {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (outages, others) = menu.outages_and_others(&mut rng);
        let builtin = outages.into_iter().chain(others).map(Source::Builtin);

        let mut queues = [VecDeque::new(), VecDeque::new()];
        for source in (0..commands).map(Source::Command).chain(builtin) {
            let is_first = match source {
                Source::Builtin(kind) if timing.overlaps => kind.cuts_links(),
                Source::Builtin(kind) => OUTAGES.contains(&kind),
                Source::Command(_) => !timing.overlaps,
            };
            queues[usize::from(!is_first)].push_back((source, 0));
        }
        Rotation { queues, timing, nodes, victim: rng.random_range(1..=nodes), rng }
    }

    /// Returns up to two faults. If they overlap, the second happens during the first.
    pub fn next_round(&mut self) -> Vec<Turn> {
        let mut turns = Vec::new();
        for queue in 0..self.queues.len() {
            let Some((source, count)) = self.queues[queue].pop_front() else { continue };
            self.queues[queue].push_back((source, count + 1));

            // The inner fault goes round the other way, so that it hits the server that is cut off, and also the others.
            let is_inner = self.timing.overlaps && queue == 1;
            let position = if is_inner { count * (self.nodes - 1) + count / self.nodes } else { count };
            let id = position % self.nodes + 1;

            turns.push(match source {
                Source::Builtin(kind) => Turn::Planned(self.plan(kind, id)),
                Source::Command(index) => Turn::Command { index, id },
            });
        }
        turns
    }

    /// Gives a fault to this server now, if the run has that fault. Its next turn comes after the other faults, and goes to
    /// the next server.
    pub fn out_of_turn(&mut self, kind: Nemesis, id: NodeId) -> Option<PlannedFault> {
        let is_kind = |(source, _): &(Source, u64)| matches!(source, Source::Builtin(own) if *own == kind);
        let queue = self.queues.iter_mut().find(|queue| queue.iter().any(is_kind))?;

        queue.retain(|turn| !is_kind(turn));
        queue.push_back((Source::Builtin(kind), id));
        Some(self.plan(kind, id))
    }

    fn plan(&mut self, kind: Nemesis, id: NodeId) -> PlannedFault {
        let duration = match self.timing.fault_time {
            time if self.timing.overlaps && kind.cuts_links() => time * 2,
            time if OUTAGES.contains(&kind) => time,
            _ => DISTURBANCE_TIME,
        };

        // A power cut hits all servers, so that none can restore the others' data.
        let hits_all = kind == Nemesis::PowerCut;
        let target = Target::Member(if kind == Nemesis::Corrupt { self.victim } else { id });
        PlannedFault { target, hits_all, seed: self.rng.random(), ..PlannedFault::new(kind, duration) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(nemeses: &[Nemesis], commands: usize, overlaps: bool) -> String {
        let menu = Menu::new(nemeses);
        let mut rotation = Rotation::new(&menu, commands, Timing { overlaps, ..Timing::default() }, 3, 1);

        let describe = |turn: Turn| match turn {
            Turn::Planned(fault) => format!("{} {}", fault.nemesis, fault.target.resolve(None, 3).unwrap()),
            Turn::Command { id, .. } => format!("command {id}"),
        };
        let round = |_| Vec::from_iter(rotation.next_round().into_iter().map(describe)).join(" + ");
        Vec::from_iter((0..5).map(round)).join(", ")
    }

    #[test]
    fn each_server_gets_its_turn_at_each_fault() {
        assert_eq!(
            rounds(&[Nemesis::Kill, Nemesis::Restart], 1, false),
            "command 1 + restart 1, kill 1 + restart 2, command 2 + restart 3, kill 2 + restart 1, command 3 + restart 2"
        );
    }

    #[test]
    fn a_kill_during_a_partition_hits_either_side() {
        assert_eq!(
            rounds(&[Nemesis::Kill, Nemesis::Partition], 0, true),
            "partition 1 + kill 1, partition 2 + kill 3, partition 3 + kill 2, partition 1 + kill 2, partition 2 + kill 1"
        );
    }

    #[test]
    fn only_one_server_is_ever_damaged() {
        let rounds = rounds(&[Nemesis::Corrupt], 0, false);
        assert!(rounds.split(", ").all(|turn| rounds.starts_with(turn)), "{rounds}");
    }
}
