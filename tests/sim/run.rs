//! Runs one seed, from the first step to the verdict.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    ops::ControlFlow,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, SystemTime},
};

use quorate_common::env;
use quorate_types::{error::panic_text, mutant};
use turmoil::Sim;

use crate::{
    invariants,
    nemesis::{CLIENTS, DAMAGING, Lag, Nemesis, Operator, Scope, WIPE, Wipe},
    workload::{self, Clients, LIVENESS, Parts, Plan},
    world::{BANDWIDTH_MIN, Layout, LocalReads, Member, WireHash, World, host, ms},
};

/// The parameters of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub seed: u64,
    pub nodes: u64,
    /// Number of additional members that join while others are removed. If 0, the membership never changes.
    pub joiners: u64,
    /// Whether one member founds the cluster, and the other `nodes` join it. One of them then loses its disk,
    /// and is replaced by one of the `joiners`.
    pub grown: bool,
    /// The bytes per second that one member can send to another. With a limit, a client writes large values.
    pub bandwidth: Option<u64>,
    pub local_reads: LocalReads,
    /// Simulated time until all faults are healed.
    pub seconds: u64,
    pub faults: bool,
    /// Whether a majority is healed early, and must serve while the other members stay broken.
    pub progress: bool,
    /// Whether the members are [`replicas`](crate::replicas), with their own faults and workload.
    pub replicas: bool,
    /// Whether the members have tiny [`limits`](crate::limits), which more clients keep full.
    pub limits: bool,
    /// Names of the faults that are disabled.
    pub without: &'static [String],
    pub parts: Parts,
    /// Whether clocks stay within the configured drift.
    pub clocks: bool,
    /// Whether authentication is enabled early in the run.
    pub auth: bool,
    pub mutant: Option<mutant::Mutant>,
    /// Whether to record the timeline.
    pub lines: bool,
    /// Whether to hash the network traffic as well.
    pub wire: bool,
    /// Whether to print the network traffic to standard error.
    pub dump_wire: bool,
    /// Whether a panic prints the recorded timeline and exits the process.
    pub exit_on_panic: bool,
}

impl Setup {
    /// The default parameters for a seed. Every fourth seed has five members instead of three. Every
    /// third seed includes membership changes. Every ninth seed has a grown cluster, and every eleventh
    /// seed has slow links. Of five seeds, two have local reads on all members, and one on some.
    /// Every seventh seed has authentication.
    pub fn of(seed: u64) -> Setup {
        let nodes = if seed.is_multiple_of(4) { 5 } else { 3 };
        let grown = seed % 9 == 8;
        Setup {
            seed,
            nodes,
            joiners: if seed % 3 == 1 {
                3
            } else if grown {
                2
            } else {
                0
            },
            grown,
            bandwidth: (seed % 11 == 8).then_some(BANDWIDTH_MIN * [1, 1, 2, 4][(seed / 11 % 4) as usize]),
            local_reads: match seed % 5 {
                0 | 1 => LocalReads::None,
                2 | 3 => LocalReads::All,
                _ => LocalReads::Some,
            },
            seconds: 30,
            faults: true,
            progress: false,
            replicas: false,
            limits: false,
            without: &[],
            parts: Parts::ALL,
            clocks: true,
            auth: seed % 7 == 2,
            mutant: None,
            lines: false,
            wire: false,
            dump_wire: false,
            exit_on_panic: false,
        }
    }

    /// Turns this into a run that checks progress. Its members stay the same, and its disks lose nothing that was
    /// synced, because the majority must be whole.
    pub fn for_progress(self) -> Setup {
        Setup { progress: true, joiners: 0, grown: false, bandwidth: None, auth: false, seconds: 30, ..self }
    }

    /// Turns this into a run with tiny limits. Its members stay the same, and it has no large values. Only every tenth
    /// seed has five members, because that doubles the cost.
    pub fn with_tiny_limits(self) -> Setup {
        let nodes = if self.seed.is_multiple_of(10) { 5 } else { 3 };
        Setup { limits: true, nodes, joiners: 0, grown: false, bandwidth: None, auth: false, ..self }
    }

    pub fn layout(&self) -> Layout {
        let founders = if self.grown { 1 } else { self.nodes };
        let joiners = self.nodes - founders + self.joiners;
        Layout { founders, joiners, bandwidth: self.bandwidth, local_reads: self.local_reads }
    }
}

/// The result of a simulation.
pub struct Report {
    pub hash: u64,
    pub events: u64,
    pub wire: (u64, u64),
    pub violations: Vec<String>,
    pub lines: Vec<String>,
    pub coverage: BTreeMap<String, u64>,
    /// Simulated time.
    pub simulated: Duration,
}

/// Runs a simulation to completion. Only one can run in a process at a time.
pub fn run(setup: &Setup) -> Report {
    let wire = WireHash::new(setup.dump_wire);
    let report = match setup.wire {
        true => tracing::subscriber::with_default(wire.clone(), || simulate(setup)),
        false => simulate(setup),
    };
    Report { wire: wire.get(), ..report }
}

thread_local! {
    /// Message of the first panic. The runtime and destructors may panic again because of it.
    static FIRST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a panic hook that records the message of the first panic in each simulation.
pub fn remember_panics() {
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        FIRST_PANIC.with_borrow_mut(|first| {
            first.get_or_insert_with(|| panic.to_string());
        });
        previous_hook(panic);
    }));
}

/// Runs `work` on this thread with simulated randomness, and optionally with a known bug.
pub fn simulating<T>(seed: u64, mutant: Option<mutant::Mutant>, work: impl FnOnce() -> T) -> T {
    FIRST_PANIC.take();
    mutant::choose(mutant);
    env::simulate(Some(seed));
    let done = work();
    env::simulate(None);
    mutant::choose(None);
    done
}

fn simulate(setup: &Setup) -> Report {
    simulating(setup.seed, setup.mutant, || {
        if setup.replicas {
            crate::replicas::simulate(setup)
        } else if setup.limits {
            crate::limits::simulate(setup)
        } else {
            random(setup)
        }
    })
}

/// Runs a random workload under random faults.
fn random(setup: &Setup) -> Report {
    let world = World::new(setup.seed, setup.layout(), setup.lines);
    if setup.exit_on_panic {
        world.trace.print_on_panic();
    }
    let lag = if setup.progress { Lag::draw(setup.seed) } else { Lag::default() };
    let length = Duration::from_secs(setup.seconds) + lag.allowance() * 3;
    let plan = Plan {
        seed: setup.seed,
        length,
        parts: setup.parts,
        clocks: setup.clocks,
        auth: setup.auth,
        has_tiny_limits: false,
    };
    let clients = Clients::new(world.clone(), plan);
    let mut sim = build(&world, setup.seed);
    sim.client(CLIENTS, workload::run(clients.clone()));
    let healed = length.saturating_sub(Duration::from_secs(2));
    let mut without: Vec<_> =
        setup.without.iter().cloned().chain((!setup.faults).then(|| WIPE.to_owned())).collect();
    if setup.progress {
        world.trace.event_at(Duration::ZERO, "nemesis", format!("{lag:?}"));
        without.extend(DAMAGING.map(str::to_owned));
        let clients = clients.clone();
        sim.client("progress", async move {
            workload::progress::work(clients, lag, healed).await;
            Ok(())
        });
    }
    let scope = Scope { ends: healed, without, clocks: setup.clocks, lasting: setup.progress, lag };
    let mut nemesis = Nemesis::new(world.clone(), setup.seed, scope);
    let mut operator = Operator::new(world.clone(), setup.seed);
    let mut wipe = Wipe::new(world.clone(), setup.seed, setup.nodes);
    clients.history().healed = healed;
    let ended = drive(&mut sim, |sim| {
        wipe.tick(sim, &mut nemesis, &mut operator);
        if setup.faults && wipe.allows_faults() {
            nemesis.tick(sim);
        }
        match wipe.is_over() {
            true if sim.elapsed() < healed => operator.tick(sim),
            true => operator.follow_runbook(sim),
            false => {}
        }
        ControlFlow::Continue(())
    });
    judge(&clients, sim, ended)
}

/// How a simulation has ended.
pub enum Ending {
    /// The clients have finished.
    Finished,
    /// The driver has stopped it early, so the history is incomplete.
    Stopped,
    /// A task has panicked, or the clients did not finish.
    Failed(String),
}

/// Checks the recorded history, once the simulation has ended or failed.
pub fn judge(clients: &Clients, sim: Sim<'static>, ended: Ending) -> Report {
    let (world, simulated) = (&clients.world, sim.elapsed());
    match ended {
        Ending::Finished => invariants::check(clients),
        Ending::Stopped => {}
        Ending::Failed(why) => {
            world.trace.violation(why);
            // Dropping the runtime after a panic would panic again.
            std::mem::forget(sim);
        }
    }
    Report {
        hash: world.trace.hash(),
        events: world.trace.events(),
        wire: (0, 0),
        violations: world.trace.violations(),
        lines: world.trace.lines(),
        coverage: world.coverage(),
        simulated,
    }
}

/// Creates the simulated network, with one host per member.
pub fn build(world: &Arc<World>, seed: u64) -> Sim<'static> {
    build_with_tick(world, seed, ms(4))
}

/// Like [`build`], with steps of a custom length. A message is delivered at the beginning of a step.
pub fn build_with_tick(world: &Arc<World>, seed: u64, tick: Duration) -> Sim<'static> {
    let mut sim = network(seed, tick);
    for member in &world.members {
        let member: Arc<Member> = member.clone();
        sim.host(member.name(), move || host(member.clone()));
    }
    sim
}

/// Creates a simulation without hosts.
pub fn network(seed: u64, tick: Duration) -> Sim<'static> {
    align_task_ids();
    turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000))
        .simulation_duration(Duration::from_secs(3600))
        .tick_duration(tick)
        .min_message_latency(ms(1))
        .max_message_latency(ms(10))
        .tcp_capacity(65_536)
        .enable_random_order()
        .build()
}

/// Steps the simulation until the clients have finished. Calls `between` after each step, which can stop
/// the simulation.
pub fn drive(
    sim: &mut Sim<'static>,
    mut between: impl FnMut(&mut Sim<'static>) -> ControlFlow<()>,
) -> Ending {
    let time_limit = Duration::from_secs(600) + LIVENESS;
    loop {
        match catch_unwind(AssertUnwindSafe(|| sim.step())) {
            Ok(Ok(true)) => return Ending::Finished,
            Ok(Ok(false)) if sim.elapsed() > time_limit => {
                return Ending::Failed("the simulation did not terminate".to_owned());
            }
            Ok(Ok(false)) if between(sim).is_break() => return Ending::Stopped,
            Ok(Ok(false)) => {}
            Ok(Err(error)) => return Ending::Failed(format!("a host failed: {error}")),
            Err(panic) => {
                let text = FIRST_PANIC.take().unwrap_or_else(|| panic_text(&*panic).to_owned());
                return Ending::Failed(format!("a task panicked at {:?}: {text}", sim.elapsed()));
            }
        }
    }
}

/// Aligns tokio's process-wide task ids to a multiple of 64. On a crash, the runtime drops its tasks one
/// shard at a time, and a task's id determines its shard. Without the alignment, the drop order would depend
/// on earlier simulations.
fn align_task_ids() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async {
        while tokio::spawn(async {}).id().to_string().parse::<u64>().is_ok_and(|id| !id.is_multiple_of(64)) {}
    });
}
