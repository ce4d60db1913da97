//! Changes the membership at random times while faults are active. Members are added, removed,
//! replaced, promoted and demoted. One member gets a new address on every restart.
//!
//! At least three voters always remain, because fault injection assumes that many.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_types::MemberChange;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use turmoil::Sim;

use crate::world::{Loss, Member, World, client_addr, ms};

/// The number of voters that must remain.
const VOTERS_MIN: usize = 3;

pub struct Operator {
    world: Arc<World>,
    rng: SmallRng,
    next: Duration,
    /// The member that changes addresses. If several moved at once, they might not find each other.
    mover: Option<Arc<Member>>,
    /// Members that may have been removed or demoted, or may be soon. They are tracked here because a
    /// node's member list may be out of date.
    dismissed: BTreeSet<u64>,
}

impl Operator {
    pub fn new(world: Arc<World>, seed: u64) -> Operator {
        Operator {
            world,
            rng: SmallRng::seed_from_u64(seed ^ 0x0e7a),
            next: Duration::from_secs(2),
            mover: None,
            dismissed: BTreeSet::new(),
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
        if self.mover.is_none() && *node.readiness().borrow() {
            self.mover = Some(Arc::clone(member));
            member.start_moving();
        }
        let listed = node.members();
        let Some(target) = listed.choose(&mut self.rng) else { return };
        let others = listed.iter().filter(|member| member.voter && member.id != target.id);
        let staying = others.filter(|member| !self.dismissed.contains(&member.id)).count();
        let may_lose_voter = staying >= VOTERS_MIN && !node.is_in_joint_consensus();
        let has_final_id = self.world.member(target.id).has_final_id();
        let change = match self.rng.random_range(0..4) {
            0 if may_lose_voter && has_final_id => MemberChange::Remove(target.id),
            1 if may_lose_voter => MemberChange::Demote(target.id),
            2 => MemberChange::Lead(target.id),
            _ => MemberChange::Promote(target.id),
        };
        if let MemberChange::Remove(id) | MemberChange::Demote(id) = change {
            self.dismissed.insert(id);
        }
        member.change(change, false);
    }

    /// Does what docs/runbook.md#changed-address asks of an operator. Called between two steps after the faults are
    /// healed.
    pub fn follow_runbook(&mut self, sim: &mut Sim<'_>) {
        let Some(mover) = self.mover.clone().filter(|_| sim.elapsed() >= self.next) else { return };
        self.next = sim.elapsed() + Duration::from_secs(2);
        self.rescue_stranded();
        self.confirm_move(sim, &mover);
    }

    /// Restarts the members that cannot tell the mover from a copy, with its address in their settings. That is so only
    /// if the mover and the voters that are gone are a majority (docs/adr/0036-identity.md).
    fn confirm_move(&self, sim: &mut Sim<'_>, mover: &Member) {
        let Some(addr) = mover.node().map(|node| node.config().advertised().peer) else { return };
        for member in self.world.members.iter().filter(|member| member.id != mover.id) {
            let Some(node) = member.node() else { continue };
            let listed = node.members();
            let is_outdated = listed.iter().any(|it| it.id == mover.id && it.peer_addr != addr);
            let voters = listed.iter().filter(|it| it.voter);
            let gone = voters.clone().filter(|it| self.world.member(it.id).is_gone()).count();
            let may_have_rival = (gone + 1) * 2 > voters.count() || gone > 0 && node.is_in_joint_consensus();
            if is_outdated && may_have_rival && member.dial(mover.id, &addr) {
                let event = format!("tells {} the address of {}", member.name(), mover.name());
                self.world.trace.event_at(sim.elapsed(), "operator", event);
                self.world.cover("move confirmed");
                member.crash(Loss::All);
                sim.bounce(member.name());
            }
        }
    }

    /// Tells the cluster the address of a member whose known peers are all gone. Such a member cannot
    /// announce a new address itself.
    fn rescue_stranded(&self) {
        let is_stranded = |member: &&Arc<Member>| {
            let known = member.node().map(|node| node.members()).unwrap_or_default();
            known.len() > 1
                && known.iter().all(|peer| peer.id == member.id || self.world.member(peer.id).is_gone())
        };
        let present = self.world.members.iter().filter(|member| !member.is_gone());
        let (stranded, others): (Vec<_>, Vec<_>) = present.partition(is_stranded);
        for (member, other) in stranded.into_iter().zip(others) {
            let (id, peer_addr) = (member.id, member.peer_addr());
            other.change(MemberChange::Update { id, peer_addr, client_addr: client_addr(id) }, false);
        }
    }

    /// Lets members join, one at a time, until there are `voters` voters. Returns whether there are.
    pub fn grow(&mut self, sim: &mut Sim<'_>, voters: u64) -> bool {
        let next = (1..=voters).map(|id| self.world.member(id)).find(|member| !member.is_voter()).cloned();
        if let Some(new) = next.as_ref().filter(|member| !member.is_admitted()) {
            self.start(sim, new, false, 0);
        }
        next.is_none()
    }

    /// Lets the next member join in place of the voter `old`.
    pub fn replace(&mut self, sim: &mut Sim<'_>, old: u64) {
        if let Some(new) = self.world.members.iter().find(|member| !member.is_admitted()) {
            self.dismissed.insert(old);
            self.start(sim, new, false, old);
        }
    }

    fn start(&self, sim: &mut Sim<'_>, new: &Member, learner: bool, replaces: u64) {
        new.admit(learner, replaces);
        self.world.trace.event_at(sim.elapsed(), "operator", format!("lets {} join", new.name()));
        sim.bounce(new.name());
    }

    /// Admits the next member. The cluster assigns ids in order, so members must join one at a time for their
    /// ids to match their host numbers.
    fn admit(&mut self, sim: &mut Sim<'_>) {
        let Some(next) = self.world.members.iter().position(|member| !member.is_admitted()) else { return };
        let (earlier, new): (&[Arc<Member>], &Arc<Member>) =
            (&self.world.members[..next], &self.world.members[next]);
        if earlier.last().is_some_and(|last| !last.has_started()) {
            return;
        }
        let replaced =
            earlier.choose(&mut self.rng).filter(|old| self.rng.random_bool(0.5) && old.has_final_id());
        self.dismissed.extend(replaced.map(|member| member.id));
        let learner = replaced.is_none() && self.rng.random_bool(0.3);
        self.start(sim, new, learner, replaced.map_or(0, |member| member.id));
    }
}
