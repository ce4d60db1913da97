//! Changes the members at random times, while faults are active: new ones join, and others are
//! removed, replaced, promoted and demoted. One member has a new address after each restart.
//!
//! At least three voters remain, as many as the faults assume.

use std::{sync::Arc, time::Duration};

use quorate_types::MemberChange;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use turmoil::Sim;

use crate::world::{Member, World, ms};

/// The number of voters that must remain.
const VOTERS_MIN: usize = 3;

pub struct Operator {
    world: Arc<World>,
    rng: SmallRng,
    next: Duration,
    /// Whether a member moves already. If several moved at once, they might not find each other.
    has_mover: bool,
}

impl Operator {
    pub fn new(world: Arc<World>, seed: u64) -> Operator {
        Operator {
            world,
            rng: SmallRng::seed_from_u64(seed ^ 0x0e7a),
            next: Duration::from_secs(2),
            has_mover: false,
        }
    }

    /// Makes a change if one is due. Called between two steps of the simulation.
    pub fn tick(&mut self, sim: &mut Sim<'_>) {
        if sim.elapsed() < self.next || !self.world.grows() {
            return;
        }
        self.next = sim.elapsed() + ms(self.rng.random_range(300..3000));
        if self.rng.random_bool(0.3) {
            return self.admit(sim);
        }
        let running: Vec<_> =
            self.world.members.iter().filter_map(|member| Some((member, member.node()?))).collect();
        let Some((member, node)) = running.choose(&mut self.rng) else { return };
        if !self.has_mover && *node.readiness().borrow() {
            self.has_mover = true;
            member.start_moving();
        }
        let listed = node.members();
        let Some(target) = listed.choose(&mut self.rng) else { return };
        let may_lose_voter =
            !target.voter || listed.iter().filter(|member| member.voter).count() > VOTERS_MIN;
        let change = match self.rng.random_range(0..4) {
            0 if may_lose_voter => MemberChange::Remove(target.id),
            1 if may_lose_voter => MemberChange::Demote(target.id),
            2 => MemberChange::Lead(target.id),
            _ => MemberChange::Promote(target.id),
        };
        member.change(change, false);
    }

    /// Lets the next member join. The cluster assigns ids in order, so a member must have joined before
    /// the next one asks: the id is then also the number of its host.
    fn admit(&mut self, sim: &mut Sim<'_>) {
        let Some(next) = self.world.members.iter().position(|member| !member.is_admitted()) else { return };
        let (earlier, new): (&[Arc<Member>], &Arc<Member>) =
            (&self.world.members[..next], &self.world.members[next]);
        if earlier.last().is_some_and(|last| !last.has_started()) {
            return;
        }
        let replaced = earlier.choose(&mut self.rng).filter(|_| self.rng.random_bool(0.5));
        new.admit(self.rng.random_bool(0.2), replaced.map_or(0, |member| member.id));
        self.world.trace.event_at(sim.elapsed(), "operator", format!("lets {} join", new.name()));
        sim.bounce(new.name());
    }
}
