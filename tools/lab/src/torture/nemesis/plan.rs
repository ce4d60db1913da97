//! Plans: which faults happen when.

use std::time::Duration;

use quorate_types::NodeId;
use rand::{
    RngExt, SeedableRng,
    rngs::SmallRng,
    seq::{IndexedRandom, SliceRandom},
};

use super::Nemesis;

/// The member that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader at that moment.
    Leader,
    /// The follower with this index, modulo the number of followers.
    Follower(u64),
}

impl Target {
    /// Returns the member's id. `None` if the target is the leader and there is none.
    pub fn resolve(self, leader: Option<NodeId>, nodes: u64) -> Option<NodeId> {
        match self {
            Target::Leader => leader,
            Target::Follower(number) => {
                let followers: Vec<NodeId> = (1..=nodes).filter(|id| Some(*id) != leader).collect();
                followers.get(number as usize % followers.len().max(1)).copied()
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
    /// The faults.
    pub faults: Vec<PlannedFault>,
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
const OUTAGES: [Nemesis; 4] = [Nemesis::Pause, Nemesis::Client, Nemesis::Kill, Nemesis::Partition];

/// In [`Plan::for_clients`], the duration of the other faults.
const DISTURBANCE_TIME: Duration = Duration::from_millis(1500);

/// The time after a fault that must not overlap the next one.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(1);

/// Returns how long a fault must last for a lock to expire and pass to a rival, even if that needs an election.
pub fn outlasting(ttl: Duration) -> Duration {
    ttl + Duration::from_millis(2500)
}

impl Plan {
    /// Generates a random plan of overlapping faults, chosen from `nemeses`, that spans
    /// `run_duration`.
    pub fn random(nemeses: &[Nemesis], run_duration: Duration, seed: u64) -> Plan {
        let (mut rng, mut faults, mut start) = (SmallRng::seed_from_u64(seed), Vec::new(), QUIET_TIME);
        while let Some(nemesis) = nemeses.choose(&mut rng).copied().filter(|_| start < run_duration) {
            let mut duration = Duration::from_millis(rng.random_range(800..6000));
            if nemesis == Nemesis::Hostile {
                // Long enough to overlap with several other faults.
                duration *= 5;
            }
            let target = match rng.random_range(0..5) {
                0..=2 => Target::Leader,
                _ => Target::Follower(rng.random()),
            };
            faults.push(PlannedFault {
                start,
                nemesis,
                target,
                duration,
                seed: rng.random(),
                recovery: None,
            });
            start += Duration::from_millis(rng.random_range(800..4500));
        }
        Plan { faults }
    }

    /// Generates a plan for testing clients. Outages that outlast a lock's `ttl` alternate with the other faults.
    /// No faults overlap, so a client that fails over can keep its lock.
    pub fn for_clients(nemeses: &[Nemesis], ttl: Duration, run_duration: Duration, seed: u64) -> Plan {
        let (mut rng, mut faults, mut start) = (SmallRng::seed_from_u64(seed), Vec::new(), QUIET_TIME);
        let mut others: Vec<_> = nemeses.iter().filter(|nemesis| !OUTAGES.contains(nemesis)).collect();
        others.shuffle(&mut rng);
        let outages = OUTAGES.iter().filter(|outage| nemeses.contains(outage));
        let mut outages = outages.map(|outage| (*outage, outlasting(ttl))).cycle();
        let mut others = others.into_iter().map(|other| (*other, DISTURBANCE_TIME)).cycle();
        let recovery = Some(RECOVERY_TIME);
        while start < run_duration && !nemeses.is_empty() {
            for (nemesis, duration) in outages.next().into_iter().chain(others.next()) {
                let target =
                    if rng.random_ratio(1, 3) { Target::Leader } else { Target::Follower(rng.random()) };
                faults.push(PlannedFault { start, nemesis, target, duration, seed: rng.random(), recovery });
                start += duration + RECOVERY_TIME;
            }
        }
        Plan { faults }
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
            target: *target,
            duration: run_duration.mul_f64(*duration),
            seed,
            recovery: None,
        };
        Plan { faults: (0..).zip(faults).map(planned).collect() }
    }
}
