//! Injects random, temporary faults, several at a time.
//!
//! The state of each link is recomputed from all active network faults whenever one starts or ends, so
//! that the end of one fault does not undo another. The fault that finds the most bugs is a slow disk
//! followed by a crash, which loses many writes, and an immediate restart.

mod kind;
mod lag;
mod links;
mod operator;
mod wipe;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use rand::{
    RngExt, SeedableRng,
    rngs::SmallRng,
    seq::{IndexedRandom, SliceRandom},
};
use turmoil::Sim;

use self::{
    kind::{Kind, Part, draw, draw_lasting},
    links::Links,
};
pub use self::{
    lag::Lag,
    operator::Operator,
    wipe::{WIPE, Wipe},
};
use crate::world::{Flip, Loss, World, ms, swap_names};

/// Maximum number of concurrent faults.
const ACTIVE_FAULTS_MAX: usize = 3;

/// A member that is still shutting down after this long is crashed.
const SHUTDOWN_MAX: Duration = Duration::from_secs(12);

/// Name of the host on which all clients run.
pub const CLIENTS: &str = "clients";

/// The faults after which a member may never start again.
pub const DAMAGING: [&str; 4] = ["lying", "flip-log", "flip-engine", "flip-snapshot"];

/// Which faults are injected.
pub struct Scope {
    /// Time at which all faults end.
    pub ends: Duration,
    /// Names of disabled faults.
    pub without: Vec<String>,
    /// Whether clocks stay within the allowed drift.
    pub clocks: bool,
    /// Whether the random faults end at [`CALM_FROM`], while a minority stays broken until the end.
    pub lasting: bool,
    /// Applies from the first fault on.
    pub lag: Lag,
}

/// An active fault.
struct Fault {
    kind: Kind,
    ends: Duration,
}

/// In a run with lasting faults, no other fault is active from this time on.
pub const CALM_FROM: Duration = Duration::from_secs(9);
/// The lasting faults begin before this time.
pub const BROKEN_BY: Duration = Duration::from_secs(17);

/// How late the timers of a starved member are.
const STARVED_BY: Duration = Duration::from_millis(100);

/// Starts and ends faults.
pub struct Nemesis {
    world: Arc<World>,
    rng: SmallRng,
    scope: Scope,
    active: Vec<Fault>,
    links: Links,
    /// Members whose disks may have lost synced writes or had a bit flipped. Such members are always a
    /// minority.
    damaged: BTreeSet<u64>,
    next: Duration,
    /// When the lasting faults begin, until they have.
    breaks_at: Option<Duration>,
    healed: bool,
}

impl Nemesis {
    pub fn new(world: Arc<World>, seed: u64, scope: Scope) -> Nemesis {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0xfa17);
        Nemesis {
            world,
            breaks_at: scope.lasting.then(|| BROKEN_BY - ms(rng.random_range(0..12_000))),
            rng,
            scope,
            active: Vec::new(),
            links: Links::default(),
            damaged: BTreeSet::new(),
            next: Duration::from_secs(3),
            healed: false,
        }
    }

    /// Starts and ends faults. Called between two steps of the simulation.
    pub fn tick(&mut self, sim: &mut Sim<'_>) {
        let now = sim.elapsed();
        if self.healed {
            return;
        }
        if now >= self.scope.ends {
            self.scope.lag = Lag::default();
            self.end_all(sim);
            self.healed = true;
            return self.note(sim, "all faults are healed");
        }
        let world = self.world.clone();
        let has_stopped =
            |kind: &Kind| matches!(kind, Kind::Restarting { id } if world.member(*id).node().is_none());
        self.end(sim, |fault| fault.ends <= now || has_stopped(&fault.kind));
        for fault in &self.active {
            // A restart makes a new node.
            if let Kind::Starved { id } = fault.kind {
                self.starve(id, STARVED_BY);
            }
        }
        if self.breaks_at.take_if(|at| now >= *at).is_some() {
            self.break_a_minority(sim);
        }
        if self.scope.lasting && now >= CALM_FROM {
            let ends = self.scope.ends;
            self.end(sim, |fault| fault.ends < ends);
        } else if now >= self.next {
            self.next = now + ms(self.rng.random_range(200..2500));
            if self.active.len() < ACTIVE_FAULTS_MAX {
                self.begin(sim);
            }
        }
    }

    /// Ends all active faults.
    pub fn end_all(&mut self, sim: &mut Sim<'_>) {
        self.end(sim, |_| true);
    }

    pub fn is_enabled(&self, fault: &str) -> bool {
        self.scope.without.iter().all(|without| without != fault)
    }

    /// Counts a member among those that may be lost, because another fault will wipe its disk.
    pub fn expect_loss_of(&mut self, id: u64) {
        self.damaged.insert(id);
    }

    fn note(&self, sim: &Sim<'_>, what: &str) {
        self.world.trace.event_at(sim.elapsed(), "nemesis", what);
    }

    fn names(&self) -> Vec<String> {
        self.world.members.iter().map(|member| member.name()).collect()
    }

    fn begin(&mut self, sim: &mut Sim<'_>) {
        let names = self.names();
        let kind = draw(&mut self.rng, &names, self.scope.clocks);
        if !self.is_possible(&kind) {
            return;
        }
        let lasts = match kind {
            Kind::Restarting { .. } => SHUTDOWN_MAX,
            _ => ms(self.rng.random_range(100..5000)),
        };
        self.world.cover(format!("fault {}", kind.name()));
        self.activate(sim, kind, lasts);
    }

    /// Gives the largest possible minority a fault each, until the end of the run. Most often the leader is among them.
    fn break_a_minority(&mut self, sim: &mut Sim<'_>) {
        self.end_all(sim);
        let names = self.names();
        let mut ids: Vec<u64> = (1..=names.len() as u64).collect();
        ids.shuffle(&mut self.rng);
        if self.rng.random_bool(0.7) {
            ids.sort_by_key(|id| !self.world.member(*id).leads());
        }
        ids.truncate((names.len() - 1) / 2);
        for id in ids {
            let mut kind = draw_lasting(&mut self.rng, &names, id);
            if let Kind::Stalled { by, .. } = &mut kind {
                // A disk counts as broken only if it is much slower than the others.
                *by += self.scope.lag.sync * 10;
            }
            self.world.cover(format!("lasting {}", kind.name()));
            self.world.member(id).break_for_good();
            self.activate(sim, kind, self.scope.ends - sim.elapsed());
        }
    }

    fn activate(&mut self, sim: &mut Sim<'_>, kind: Kind, lasts: Duration) {
        self.note(sim, &format!("{kind:?} for {lasts:?}"));
        self.inject(sim, &kind, lasts);
        for member in self.world.members.iter().filter(|member| kind.can_silence(member.id)) {
            member.silence_until(sim.elapsed() + lasts);
        }
        self.active.push(Fault { kind, ends: sim.elapsed() + lasts });
        self.set_delays(sim);
        self.publish_faults();
    }

    fn starve(&self, id: u64, by: Duration) {
        if let Some(node) = self.world.member(id).node() {
            node.member().simulate_starvation(by);
        }
    }

    /// Whether a fault is enabled, and compatible with the active ones.
    fn is_possible(&self, kind: &Kind) -> bool {
        if !self.is_enabled(kind.name()) {
            return false;
        }
        let lossy = self.active.iter().any(|fault| matches!(fault.kind, Kind::Loss));
        let network = self.active.iter().any(|fault| fault.kind.is_network_fault());
        // turmoil repairs a lossy link by releasing it, which would undo other network faults.
        if (lossy && kind.is_network_fault()) || (network && matches!(kind, Kind::Loss)) {
            return false;
        }
        if let Kind::Flipped { id, .. } | Kind::Lying { id } = kind
            && !self.damaged.contains(id)
            && self.damaged.len() >= self.world.losses_max()
        {
            return false;
        }
        !self.active.iter().any(|fault| fault.kind.conflicts_with(kind))
    }

    /// Applies a new fault. Its effects on the network are applied separately.
    fn inject(&mut self, sim: &mut Sim<'_>, kind: &Kind, lasts: Duration) {
        let now = sim.elapsed();
        match kind {
            Kind::Hung { id } => self.world.member(*id).disk.hang(true),
            Kind::Starved { id } => self.starve(*id, STARVED_BY),
            Kind::Down { id } if now + lasts == self.scope.ends => self.crash(sim, *id, false),
            Kind::Stalled { id, by } => self.world.member(*id).disk.stall(*by),
            Kind::Drifting { id, rate } => self.world.member(*id).clock.set_rate(*rate, now),
            Kind::Wild { id, rate, jump } => {
                let clock = &self.world.member(*id).clock;
                clock.jump(*jump);
                clock.set_rate(*rate, now);
            }
            Kind::Suspended { id } => self.world.member(*id).clock.suspend(now),
            Kind::Paused { id } => self.world.member(*id).pause(),
            Kind::AllPaused => self.world.members.iter().for_each(|member| member.pause()),
            Kind::Failing { id, what } => self.world.member(*id).disk.fail_writes(*what),
            Kind::Full { id, hard } => self.world.member(*id).disk.fill_up(*hard),
            Kind::Flipped { id, what } => self.flip(sim, *id, *what),
            Kind::Lying { id } => {
                self.world.member(*id).disk.lie();
                self.damaged.insert(*id);
            }
            Kind::Swapped { id, other } => {
                swap_names(Some((*id, *other)));
                [*id, *other].into_iter().for_each(|id| self.crash(sim, id, true));
            }
            Kind::Transfer => self.world.members.iter().for_each(|member| member.hand_over()),
            Kind::Restarting { id } => self.world.member(*id).leave(),
            Kind::Down { id } => match self.rng.random_range(0..4) {
                0 => self.world.member(*id).leave(),
                1 => (1..=self.world.members.len() as u64).for_each(|id| self.crash(sim, id, true)),
                2 => {
                    self.crash(sim, *id, true);
                }
                _ => self.crash(sim, *id, false),
            },
            Kind::Cut { .. } | Kind::Held { .. } | Kind::Delayed { .. } | Kind::Loss => {}
        }
    }

    fn flip(&mut self, sim: &mut Sim<'_>, id: u64, what: Flip) {
        self.crash(sim, id, false);
        if self.world.member(id).flip(what) {
            self.damaged.insert(id);
        }
    }

    /// Ends all active faults that match `which`.
    fn end(&mut self, sim: &mut Sim<'_>, which: impl Fn(&Fault) -> bool) {
        let (ended, left): (Vec<_>, Vec<_>) = std::mem::take(&mut self.active).into_iter().partition(which);
        self.active = left;
        if ended.is_empty() {
            return;
        }
        for fault in &ended {
            self.note(sim, &format!("{} ends", fault.kind.name()));
            self.undo(sim, &fault.kind);
        }
        self.set_delays(sim);
        self.publish_faults();
    }

    /// Publishes the active faults for coverage counts.
    fn publish_faults(&self) {
        self.world.faults(self.active.iter().map(|fault| fault.kind.name()));
    }

    fn undo(&mut self, sim: &mut Sim<'_>, kind: &Kind) {
        let now = sim.elapsed();
        match *kind {
            Kind::Stalled { id, .. } => {
                if self.rng.random_bool(0.7) {
                    self.crash(sim, id, true);
                }
                self.world.member(id).disk.stall(Duration::ZERO);
            }
            Kind::Hung { id } => self.world.member(id).disk.hang(false),
            Kind::Starved { id } => self.starve(id, Duration::ZERO),
            Kind::Drifting { id, .. } | Kind::Wild { id, .. } => {
                self.world.member(id).clock.set_rate(1.0, now);
            }
            Kind::Suspended { id } => self.world.member(id).clock.resume(now),
            Kind::Paused { id } => self.world.member(id).resume(),
            Kind::AllPaused => self.world.members.iter().for_each(|member| member.resume()),
            Kind::Down { id }
            | Kind::Restarting { id }
            | Kind::Flipped { id, .. }
            | Kind::Lying { id }
            | Kind::Failing { id, .. } => {
                self.crash(sim, id, true);
            }
            // The member only refused writes while the disk was full, so it needs no restart.
            Kind::Full { id, hard: false } if self.world.member(id).node().is_some() => {
                self.world.member(id).disk.repair();
            }
            Kind::Swapped { .. } => swap_names(None),
            Kind::Full { id, .. } => self.crash(sim, id, true),
            Kind::Cut { .. } | Kind::Held { .. } | Kind::Delayed { .. } | Kind::Loss | Kind::Transfer => {}
        }
    }

    /// Crashes a member. With `again`, it restarts immediately. The disk is repaired, unless
    /// another active fault has broken it.
    fn crash(&mut self, sim: &mut Sim<'_>, id: u64, again: bool) {
        let loss = *[Loss::Some, Loss::Some, Loss::All, Loss::Log, Loss::Engine]
            .choose(&mut self.rng)
            .unwrap_or(&Loss::All);
        let member = self.world.member(id).clone();
        let lost = member.crash(loss);
        sim.crash(member.name());
        if !self.active.iter().any(|fault| fault.kind.part() == Some((id, Part::Power))) {
            member.disk.repair();
        }
        if again {
            sim.bounce(member.name());
        }
        let again = if again { ", then restarts" } else { "" };
        self.note(sim, &format!("n{id} crashes and loses {} log writes{again}", lost.pieces));
        self.world.cover(if lost.pieces > 0 { "crash that lost writes" } else { "crash" });
        if lost.torn {
            self.world.cover("crash that tore an append");
        }
    }

    /// Sets every link according to the active faults, and adds the lag to links and disks.
    fn set_delays(&mut self, sim: &mut Sim<'_>) {
        self.world.members.iter().for_each(|member| member.disk.lag(self.scope.lag.sync));
        let names = self.names();
        self.links.set(
            sim,
            &names,
            self.scope.lag.round_trip / 2,
            self.active.iter().map(|fault| &fault.kind),
        );
    }
}
