//! Random runs on members with tiny limits. They check three promises, whatever limit is full:
//!
//! 1. A call ends by its timeout, including the default one.
//! 2. Nothing that lasts goes stale in silence. A holder, candidate, observer, registration, watch or mirror sees a change
//!    within a stated time, or tells its program that it cannot.
//! 3. A limit stops only new work. An idle client occupies next to nothing, and work resumes promptly once there is room.
//!
//! The first promise is checked at all times. The deadlines of the others count only from the time when the cluster is
//! *calm*: a majority has recovered from the last random fault. The limits stay full for longer than those deadlines.
//!
//! `settings` draws the limits, and `hogs` keeps them full. Each `program` makes `calls` and keeps `lasting` things, through a
//! client or an embedded node. A part of the usual workload runs too, with its invariants. `refusals` counts the limits that
//! were reached.

mod calls;
mod hogs;
mod lasting;
mod program;
pub mod refusals;
mod settings;
mod warnings;

use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use quorate_client::{AnyStore, ClientBuilder};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{program::Program, settings::Settings};
use crate::{
    nemesis::{BROKEN_BY, CLIENTS, DAMAGING, Lag, Nemesis, Scope},
    run::{Report, Setup, build, drive, judge},
    workload::{self, Clients, Outcome, Parts, Plan, progress::RECOVERY_MAX},
    world::{Member, World, ms, now},
};

/// When the random faults end, unless a minority stays broken.
const HEALED: Duration = Duration::from_secs(13);

/// How long the limits stay full in a calm cluster. It exceeds every deadline in `lasting`.
const FULL_TIME: Duration = Duration::from_secs(14);

/// How long the usual workload runs.
const WORKLOAD_TIME: Duration = Duration::from_secs(15);

/// The number of programs that use a client. Each member also has one that embeds it.
const CLIENT_PROGRAMS: u64 = 2;

/// The number of the first program or hog. The usual workload has lower ones.
const FIRST_NUMBER: u64 = 200;

/// The default timeout of a client.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that the programs and hogs of a run share.
struct Run {
    clients: Arc<Clients>,
    settings: Settings,
    calm_from: Duration,
    /// Cancelled once the hogs have freed everything.
    room: CancellationToken,
    /// When a transaction with a large response last succeeded.
    large_response_at: watch::Sender<Duration>,
    next_number: AtomicU64,
    /// Whether the programs have ended, so that a broken minority can be healed.
    is_over: AtomicBool,
}

/// Runs one seed. In every third seed, a minority stays broken until the programs have ended.
pub fn simulate(setup: &Setup) -> Report {
    let world = World::new(setup.seed, setup.layout(), setup.lines);
    if setup.exit_on_panic {
        world.trace.print_on_panic();
    }
    let (seed, parts) = (setup.seed, some_of(setup.parts, setup.seed));
    let plan = Plan { seed, length: WORKLOAD_TIME, parts, clocks: true, auth: false, has_tiny_limits: true };
    let clients = Clients::new(world.clone(), plan);
    clients.history().healed = HEALED;

    let is_lasting = setup.seed.is_multiple_of(3);
    let run = Arc::new(Run {
        settings: Settings::draw(&mut clients.rng(FIRST_NUMBER), &world),
        clients: clients.clone(),
        calm_from: (if is_lasting { BROKEN_BY } else { HEALED }) + RECOVERY_MAX,
        room: CancellationToken::new(),
        large_response_at: watch::Sender::new(Duration::ZERO),
        next_number: AtomicU64::new(FIRST_NUMBER + 1),
        is_over: AtomicBool::new(false),
    });
    run.settings.apply(&world);

    // The majority must be whole, so no disk loses what it has synced.
    let without = setup.without.iter().cloned().chain(DAMAGING.map(str::to_owned)).collect();
    let ends = if is_lasting { Duration::from_secs(3600) } else { HEALED };
    let scope = Scope { ends, without, clocks: true, lasting: is_lasting, lag: Lag::default() };
    let mut nemesis = Nemesis::new(world.clone(), setup.seed, scope);

    let mut sim = build(&world, setup.seed);
    sim.client(CLIENTS, run.clone().work());
    let ended = drive(&mut sim, |sim| {
        if run.is_over.load(Ordering::Relaxed) {
            nemesis.end_all(sim);
        } else if setup.faults {
            nemesis.tick(sim);
        }
        ControlFlow::Continue(())
    });
    judge(&clients, sim, ended)
}

/// Keeps one part of the usual workload, because all of them would double the cost of a run.
fn some_of(parts: Parts, seed: u64) -> Parts {
    let part = SmallRng::seed_from_u64(seed).random_range(0..4);
    Parts {
        kv: parts.kv && part == 0,
        watches: parts.watches && part == 0,
        locks: parts.locks && part == 1,
        leases: parts.leases && part == 2,
        registers: parts.registers && part == 3,
    }
}

impl Run {
    fn world(&self) -> &World {
        &self.clients.world
    }

    /// Returns a number for a new program or hog, and its random choices.
    fn enroll(&self) -> (u64, SmallRng) {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        (number, self.clients.rng(number))
    }

    fn is_calm(&self) -> bool {
        now() >= self.calm_from
    }

    /// The time until the hogs begin to free what they hold.
    fn full_time_left(&self) -> Duration {
        (self.calm_from + FULL_TIME).saturating_sub(now())
    }

    /// The members that have no lasting fault.
    fn healthy_members(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.world().members.iter().filter(|member| !member.is_broken_for_good())
    }

    /// Returns a client with the default timeout.
    fn client_of(&self, endpoints: Vec<String>) -> ClientBuilder {
        ClientBuilder::new(endpoints).connect_timeout(ms(300)).env(self.world().client_env())
    }

    async fn work(self: Arc<Self>) -> turmoil::Result {
        let usual = tokio::spawn(workload::work(self.clients.clone()));
        let hogs = tokio::spawn(hogs::work(self.clone()));

        let with_clients = join_all((0..CLIENT_PROGRAMS).map(|_| self.client_program().work()));
        let embedded = join_all(self.world().members.iter().map(|member| self.embed_programs(member)));
        tokio::join!(biased; with_clients, embedded);
        hogs.await?;
        if self.settings.tiny.index {
            self.check_idle_program().await;
        }

        self.is_over.store(true, Ordering::Relaxed);
        if self.healthy_members().count() < self.world().members.len() {
            self.clients.history().healed = now();
        }
        usual.await??;
        self.count_usual_refusals();
        workload::converge(&self.clients, now()).await;
        Ok(())
    }

    fn client_program(self: &Arc<Self>) -> Program {
        let client = self.client_of(self.clients.endpoints()).build().expect("endpoints are valid");
        Program::new(self.clone(), AnyStore::new(&client), None, CLIENT_TIMEOUT)
    }

    /// Runs a program on a member's host, and starts another after each crash.
    async fn embed_programs(self: &Arc<Self>, member: &Member) {
        while !self.full_time_left().is_zero() {
            let Some(mut running) = member.spawn(|node| Program::embedding(self.clone(), &node).work())
            else {
                sleep(ms(50)).await;
                continue;
            };

            // The tasks of a member that has stopped never end.
            while timeout(ms(200), &mut running).await.is_err() && member.node().is_some() {}
        }
    }

    /// Checks on a client or on an embedded node that an idle program frees its stored responses.
    async fn check_idle_program(self: &Arc<Self>) {
        let (_, mut rng) = self.enroll();
        let host = self.healthy_members().next().filter(|_| rng.random_bool(0.5));
        let check = |program: Program| async move { calls::go_idle(&program).await };

        match host.and_then(|host| host.spawn(|node| check(Program::embedding(self.clone(), &node)))) {
            Some(checking) => checking.await.expect("a calm member does not crash"),
            None => check(self.client_program()).await,
        }
    }

    fn count_usual_refusals(&self) {
        for op in self.clients.history().ops.iter().filter(|op| op.client < FIRST_NUMBER) {
            if let Outcome::Failed(error) = &op.outcome {
                refusals::count(self.world(), error);
            }
        }
    }
}
