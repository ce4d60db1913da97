//! The life of a cluster that one member founds. The other voters join it. After some faults, a member loses its
//! disk and is restarted with its usual settings. It must refuse to run, and is then replaced.
//!
//! No other fault is active from shortly before the wipe until the refusal. A sole founder that no member can
//! reach cannot tell its wiped disk from a new one.

use std::{sync::Arc, time::Duration};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use turmoil::Sim;

use super::{Nemesis, Operator};
use crate::world::{Loss, Stray, World, ms};

/// The name under which the wipe is counted, and can be disabled.
pub const WIPE: &str = "wipe";

/// How long the cluster has to recover from the faults before the wipe.
const RECOVERY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Growing,
    Faults { until: Duration },
    Recovering { until: Duration },
    Down { until: Duration },
    Restarted,
    Over,
}

/// Grows the cluster, and wipes one of its members.
pub struct Wipe {
    world: Arc<World>,
    rng: SmallRng,
    voters: u64,
    victim: u64,
    step: Step,
}

impl Wipe {
    /// Plans to grow the cluster to `voters` members. Does nothing if they are all founders.
    pub fn new(world: Arc<World>, seed: u64, voters: u64) -> Wipe {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x31be);
        let victim = if rng.random_ratio(2, 3) { 1 } else { rng.random_range(1..=voters) };
        let step = if world.member(voters).is_admitted() { Step::Over } else { Step::Growing };
        Wipe { world, rng, voters, victim, step }
    }

    /// Whether other faults may be injected now.
    pub fn allows_faults(&self) -> bool {
        matches!(self.step, Step::Faults { .. } | Step::Over)
    }

    /// Whether the operator may change the membership now.
    pub fn is_over(&self) -> bool {
        self.step == Step::Over
    }

    /// Takes the next step if it is due. Called between two steps of the simulation.
    pub fn tick(&mut self, sim: &mut Sim<'_>, nemesis: &mut Nemesis, operator: &mut Operator) {
        let (now, victim) = (sim.elapsed(), self.world.member(self.victim).clone());
        self.step = match self.step {
            Step::Growing if !operator.grow(sim, self.voters) => return,
            Step::Growing if !nemesis.is_enabled(WIPE) => Step::Over,
            Step::Growing => {
                nemesis.expect_loss_of(victim.id);
                Step::Faults { until: now + ms(self.rng.random_range(2000..12_000)) }
            }
            Step::Faults { until } if now >= until => {
                nemesis.end_all(sim);
                Step::Recovering { until: now + RECOVERY }
            }
            Step::Recovering { until } if now >= until => {
                self.world.cover(format!("fault {WIPE}"));
                self.world.trace.event_at(now, "nemesis", format!("{} loses its disk", victim.name()));
                victim.crash(Loss::All);
                sim.crash(victim.name());
                victim.make_stray(Stray::Wiped);
                Step::Down { until: now + ms(self.rng.random_range(0..2000)) }
            }
            Step::Down { until } if now >= until => {
                sim.bounce(victim.name());
                Step::Restarted
            }
            Step::Restarted if victim.is_retired() => {
                sim.crash(victim.name());
                operator.replace(sim, victim.id);
                Step::Over
            }
            _ => return,
        };
    }
}
