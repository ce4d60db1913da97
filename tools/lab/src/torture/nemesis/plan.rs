//! Plans: which faults happen when.

use std::{collections::VecDeque, time::Duration};

use quorate_types::NodeId;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};

use super::{
    Nemesis,
    opening::{OPENING, PAUSE_TIME},
};

/// The faults that a run may inject, apart from drills.
#[derive(Clone, Debug, Default)]
pub struct Menu {
    pub(super) kinds: Vec<Nemesis>,
}

impl Menu {
    /// Takes the faults that are not drills, in their order.
    pub fn new(nemeses: &[Nemesis]) -> Menu {
        Menu { kinds: nemeses.iter().copied().filter(|nemesis| !nemesis.is_drill()).collect() }
    }

    /// Returns the [`OUTAGES`] on the menu in their order, and the other faults in a random one.
    pub(super) fn outages_and_others(&self, rng: &mut SmallRng) -> (Vec<Nemesis>, Vec<Nemesis>) {
        let outages = OUTAGES.into_iter().filter(|outage| self.kinds.contains(outage)).collect();

        let mut others = self.kinds.clone();
        others.retain(|kind| !OUTAGES.contains(kind));
        others.shuffle(rng);
        (outages, others)
    }
}

/// The member that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader at that moment.
    Leader,
    /// The follower with this index, modulo the number of followers. A sole member takes its place.
    Follower(u64),
    /// The member to which the clients send the most at that moment.
    Busiest,
    /// The member with this id.
    Member(NodeId),
}

impl Target {
    /// Returns the member's id. `None` if the target is the leader and there is none, or if it depends on the traffic.
    pub fn resolve(self, leader: Option<NodeId>, nodes: u64) -> Option<NodeId> {
        match self {
            Target::Leader => leader,
            Target::Busiest => None,
            Target::Member(id) => Some(id),
            Target::Follower(number) => {
                let followers: Vec<NodeId> = (1..=nodes).filter(|id| Some(*id) != leader).collect();
                followers.get(number as usize % followers.len().max(1)).copied().or(leader)
            }
        }
    }
}

/// A planned fault.
#[derive(Clone, Debug)]
pub struct PlannedFault {
    /// When the fault starts, measured from the start of the run.
    pub start: Duration,
    /// The kind of fault.
    pub nemesis: Nemesis,
    /// Whether a power cut hits all members instead of `target`.
    pub hits_all: bool,
    /// The affected member.
    pub target: Target,
    /// How long the fault lasts.
    pub duration: Duration,
    /// The seed for the details of the fault.
    pub seed: u64,
    /// If set, the next fault waits until this one has ended and this time has passed.
    pub recovery: Option<Duration>,
}

/// The faults of a run, ordered by start time.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The faults that have not begun.
    pub faults: VecDeque<PlannedFault>,
}

/// A fixed plan for a demonstration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Script {
    /// Isolates, pauses and kills the leader in turn, then slows down a follower: shows how the
    /// consistency levels differ.
    Contrast,
    /// Isolates the leader while its clock runs at a fifth of the real rate: shows that leases rely
    /// on clocks.
    Clock,
}

/// Start, kind, target and duration of each fault. Times are fractions of the run's duration.
type ScriptedFault = (f64, Nemesis, Target, f64);

const CONTRAST: [ScriptedFault; 4] = [
    (0.10, Nemesis::Partition, Target::Leader, 0.15),
    (0.33, Nemesis::Pause, Target::Leader, 0.15),
    (0.56, Nemesis::Kill, Target::Leader, 0.15),
    (0.79, Nemesis::Slow, Target::Follower(0), 0.15),
];

const CLOCK: [ScriptedFault; 6] = [
    (0.10, Nemesis::ClockBeyond, Target::Leader, 0.20),
    (0.12, Nemesis::Partition, Target::Leader, 0.15),
    (0.40, Nemesis::ClockBeyond, Target::Leader, 0.20),
    (0.42, Nemesis::Partition, Target::Leader, 0.15),
    (0.70, Nemesis::ClockBeyond, Target::Leader, 0.20),
    (0.72, Nemesis::Partition, Target::Leader, 0.15),
];

/// The fault-free period at the start of a run.
pub(super) const QUIET_TIME: Duration = Duration::from_secs(3);

/// The faults that leave a member's clients without answers, in the order in which [`Plan::for_clients`] uses them.
pub(super) const OUTAGES: [Nemesis; 7] = [
    Nemesis::CutOff,
    Nemesis::Pause,
    Nemesis::Kill,
    Nemesis::Client,
    Nemesis::Partial,
    Nemesis::OneWay,
    Nemesis::Partition,
];

/// In [`Plan::for_clients`], the duration of the other faults.
pub(super) const DISTURBANCE_TIME: Duration = Duration::from_millis(1500);

/// The time that [`Plan::random`] sets aside for [`Nemesis::CatchUp`].
const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// How long answers are lost at a time, in the opening of [`Plan::for_clients`].
const LOSS_TIME: Duration = Duration::from_secs(5);

/// No fault begins less than this long before all faults are healed, because it might have no effect.
pub(super) const FAULT_TIME_MIN: Duration = Duration::from_secs(1);

/// The time after a fault that must not overlap the next one.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(1);

/// Returns how long a fault must last for a lock to expire and pass to a rival, even if that needs an election.
pub fn outlasting(ttl: Duration) -> Duration {
    ttl + Duration::from_millis(2500)
}

impl PlannedFault {
    /// Plans a fault of the member that the clients use most, at the start of the run.
    pub(super) fn new(nemesis: Nemesis, duration: Duration) -> PlannedFault {
        let (start, target) = (Duration::ZERO, Target::Busiest);
        PlannedFault { start, nemesis, hits_all: false, target, duration, seed: 0, recovery: None }
    }

    /// The nemesis that decides which members the fault reserves, and under which kind it is recorded.
    pub(super) fn acts_as(&self) -> Nemesis {
        if self.hits_all { Nemesis::KillAll } else { self.nemesis }
    }

    /// Plans a fault with a random target and random details.
    fn draw(nemesis: Nemesis, start: Duration, duration: Duration, rng: &mut SmallRng) -> PlannedFault {
        let target = match rng.random_range(0..5) {
            _ if nemesis == Nemesis::CatchUp => Target::Follower(rng.random()),
            0 | 1 => Target::Leader,
            // A follower that wakes up has no outdated decisions to carry out.
            2 | 3 if nemesis == Nemesis::Pause => Target::Leader,
            2 | 3 => Target::Busiest,
            _ => Target::Follower(rng.random()),
        };

        let hits_all = nemesis == Nemesis::PowerCut && rng.random();
        PlannedFault { start, nemesis, hits_all, target, duration, seed: rng.random(), recovery: None }
    }
}

impl Plan {
    fn of(faults: Vec<PlannedFault>) -> Plan {
        Plan { faults: faults.into() }
    }

    /// Delays all faults alike, so that none starts before `time`.
    pub(super) fn postpone(&mut self, time: Duration) {
        let delay = self.faults.front().map_or(Duration::ZERO, |first| time.saturating_sub(first.start));
        for fault in &mut self.faults {
            fault.start += delay;
        }
    }

    /// Generates a random plan of overlapping faults that spans `run_duration`. Each kind is planned once before any
    /// is planned again.
    pub fn random(menu: &Menu, run_duration: Duration, seed: u64) -> Plan {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut faults = Vec::new();
        let mut start = QUIET_TIME;
        let mut kinds = menu.kinds.clone();

        while start < run_duration && !kinds.is_empty() {
            kinds.shuffle(&mut rng);
            if faults.is_empty() {
                // These kinds have had a turn already.
                kinds.sort_by_key(|kind| OPENING.contains(kind));
            }

            for kind in &kinds {
                let mut duration = Duration::from_millis(rng.random_range(800..6000));
                if *kind == Nemesis::Hostile {
                    // Long enough to overlap with several other faults.
                    duration *= 5;
                }
                if *kind == Nemesis::Pause && rng.random_ratio(3, 4) {
                    // A paused leader is deposed only if the pause outlasts an election.
                    duration = duration.max(PAUSE_TIME);
                }

                let mut fault = PlannedFault::draw(*kind, start, duration, &mut rng);
                if *kind == Nemesis::CatchUp {
                    // The other members can fill their log only while no further fault stops them.
                    fault.recovery = Some(RECOVERY_TIME);
                    start += CATCH_UP_TIME;
                }
                faults.push(fault);

                // The gap does not depend on the duration, so some faults overlap.
                start += Duration::from_millis(rng.random_range(800..4500));
            }
        }

        // Each pass plans every kind, so the last one can reach beyond the run.
        faults.retain(|fault| fault.start < run_duration);
        Plan::of(faults)
    }

    /// Generates a plan for testing clients. After the opening, outages that last for `outage_time` alternate with the
    /// other faults. These do not overlap, so a client that fails over can keep its lock.
    pub fn for_clients(menu: &Menu, outage_time: Duration, run_duration: Duration, seed: u64) -> Plan {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (outages, others) = menu.outages_and_others(&mut rng);
        let mut outages = outages.into_iter().map(|outage| (outage, outage_time)).cycle();
        let mut others = others.into_iter().map(|other| (other, DISTURBANCE_TIME)).cycle();

        let mut faults = opening_for_clients(menu);
        let mut start = faults.last().map_or(QUIET_TIME, |last| last.start + last.duration + RECOVERY_TIME);
        while start < run_duration && !menu.kinds.is_empty() {
            for (kind, duration) in outages.next().into_iter().chain(others.next()) {
                let fault = PlannedFault::draw(kind, start, duration, &mut rng);
                faults.push(PlannedFault { recovery: Some(RECOVERY_TIME), ..fault });
                start += duration + RECOVERY_TIME;
            }
        }
        Plan::of(faults)
    }

    /// Returns the faults of a script, scaled to the duration of the run.
    pub fn scripted(script: Script, run_duration: Duration) -> Plan {
        let faults: &[ScriptedFault] = match script {
            Script::Contrast => &CONTRAST,
            Script::Clock => &CLOCK,
        };

        let planned = |(seed, (start, nemesis, target, duration)): (u64, &ScriptedFault)| PlannedFault {
            start: run_duration.mul_f64(*start),
            nemesis: *nemesis,
            hits_all: false,
            target: *target,
            duration: run_duration.mul_f64(*duration),
            seed,
            recovery: None,
        };
        Plan::of((0..).zip(faults).map(planned).collect())
    }
}

/// Loses answers, first alone and then during a partition. The errors make clients change members, so that some arrive
/// at the isolated member after its data has become stale.
fn opening_for_clients(menu: &Menu) -> Vec<PlannedFault> {
    if !menu.kinds.contains(&Nemesis::LostAnswer) {
        return Vec::new();
    }
    let recovery = Some(RECOVERY_TIME);
    let loss = PlannedFault::new(Nemesis::LostAnswer, LOSS_TIME);
    let mut faults = vec![PlannedFault { start: QUIET_TIME, recovery, ..loss.clone() }];

    if menu.kinds.contains(&Nemesis::Partition) {
        let start = QUIET_TIME + LOSS_TIME + RECOVERY_TIME;
        let partition = PlannedFault::new(Nemesis::Partition, LOSS_TIME);
        faults.extend([PlannedFault { start, ..loss }, PlannedFault { start, recovery, ..partition }]);
    }
    faults
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_postponed_plan_keeps_its_faults_and_their_distances() {
        let mut plan = Plan::scripted(Script::Contrast, Duration::from_secs(100));
        for time in [50, 20] {
            plan.postpone(Duration::from_secs(time));
            let starts: Vec<_> = plan.faults.iter().map(|fault| fault.start.as_secs()).collect();
            assert_eq!(starts, [50, 73, 96, 119]);
        }
    }

    #[test]
    fn no_kind_is_repeated_before_each_was_planned() {
        let menu = Menu::new(&Nemesis::ALL);
        for seed in 0..20 {
            let plan = Plan::random(&menu, Duration::from_secs(120), seed);
            let kinds: BTreeSet<_> =
                plan.faults.range(..menu.kinds.len()).map(|fault| fault.nemesis).collect();
            assert_eq!(kinds.len(), menu.kinds.len(), "seed {seed}");
        }
    }
}
