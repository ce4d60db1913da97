//! The command line.

use std::{process::ExitCode, time::Instant};

use clap::{Parser, Subcommand};
use libtest_mimic::Arguments;
use rustix::process::nice;

use crate::{
    failover, gallery,
    run::{Report, Setup, remember_panics, run},
    scenarios, sizing, suite,
    sweep::Sweep,
    workload::Parts,
    world::{DURING, LocalReads},
};

/// Simulates whole clusters: `make sim SEED=7 TRACE=1`, `make sweep SEEDS=10000`.
#[derive(Parser)]
#[command(
    name = "sim",
    after_help = "Examples:\n  sim run --seed 7 --trace\n  sim run --seed 7 --mutant vote-unguarded"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs one seed. The exit code is 1 after a violation. The last line is `trace HASH`.
    Run(One),
    /// Runs a scenario once, with or without the bug that it must catch.
    Scenario {
        /// Name of the scenario. Without a name, all scenarios are listed.
        name: Option<String>,
        /// Seed for all random choices.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Enables the bug that the scenario must catch.
        #[arg(long)]
        unprotected: bool,
    },
    /// Runs each known bug until it is caught, then the same seeds without it. The exit code is 1
    /// if a bug was not caught, or if a seed failed without it.
    Mutants {
        /// Names of the bugs to run (see crates/types/src/mutant.rs). Default: all.
        names: Vec<String>,
    },
    /// Prints the table of latencies in docs/performance.md.
    Sizing,
    /// Runs many seeds on all cores until one fails, then looks for a smaller run that still fails.
    Sweep {
        /// Number of seeds.
        #[arg(long, default_value_t = 200)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
        /// Additional arguments for every run, after `--`.
        #[arg(last = true)]
        arguments: Vec<String>,
    },
}

#[derive(clap::Args)]
struct One {
    /// Seed for all random choices.
    #[arg(long)]
    seed: u64,
    /// Number of members. Default: three, or five for every fourth seed.
    #[arg(long)]
    nodes: Option<u64>,
    /// Simulated seconds until all faults are healed.
    #[arg(long)]
    seconds: Option<u64>,
    /// Bytes per second between two members, or 0 for no limit. With a limit, a client writes large values.
    /// Default: 1 to 4 MB/s for every eleventh seed.
    #[arg(long)]
    bandwidth: Option<u64>,
    /// The members that have local reads on. Default: it depends on the seed.
    #[arg(long, value_enum)]
    local_reads: Option<LocalReads>,
    /// Heals a majority early, leaves the other members broken, and requires that the clients are served.
    #[arg(long)]
    progress: bool,
    /// Runs replicas that all have the setting `peers`, and wipes, adds and removes them.
    #[arg(long)]
    replicas: bool,
    /// Gives the members tiny limits, keeps those full, and checks that no call, lock, watch or mirror hangs.
    #[arg(long, conflicts_with_all = ["progress", "replicas", "seconds", "wild_clocks", "auth"])]
    limits: bool,
    /// Holds one outage for over a minute, and requires that real clients keep their rates. Takes no other options.
    #[arg(long)]
    lasting: bool,
    /// Disables a kind of fault. May be repeated.
    #[arg(long)]
    without: Vec<String>,
    /// Disables a part of the workload: kv, locks, leases, watches or registers. May be repeated.
    #[arg(long)]
    leave_out: Vec<String>,
    /// Disables all faults.
    #[arg(long)]
    no_faults: bool,
    /// Lets clocks stop, run fast and jump beyond the allowed drift. Guarantees that do not depend
    /// on clocks must still hold.
    #[arg(long)]
    wild_clocks: bool,
    /// Enables authentication, and checks grants and revocations. Default: for every seventh seed.
    #[arg(long)]
    auth: bool,
    /// Prints the timeline.
    #[arg(long)]
    trace: bool,
    /// Hashes the network traffic as well.
    #[arg(long)]
    wire: bool,
    /// Prints every network segment to standard error, to find where two runs differ.
    #[arg(long)]
    dump_wire: bool,
    /// Also prints the results of calls during each kind of fault.
    #[arg(long)]
    cells: bool,
    /// Enables a known bug (see crates/types/src/mutant.rs).
    #[arg(long)]
    mutant: Option<String>,
}

pub fn main() -> ExitCode {
    let is_tool = std::env::args().nth(1).is_some_and(|first| {
        ["run", "sweep", "scenario", "mutants", "sizing", "help", "--help"].contains(&first.as_str())
    });
    if is_tool {
        return match Cli::parse().command {
            Command::Run(one) if one.lasting => hold_outage(one.seed),
            Command::Run(one) => replay(&one),
            Command::Scenario { name, seed, unprotected } => play(name.as_deref(), seed, !unprotected),
            Command::Mutants { names } => gallery::show(&names),
            Command::Sizing => sizing::show(),
            Command::Sweep { seeds, first, arguments } => Sweep { first, seeds, arguments }.run(),
        };
    }
    remember_panics();
    // Lower the priority, because tests that start real servers may be running too. They are sensitive
    // to scheduling delays, whereas simulations are not.
    let _ = nice(10);
    let mut arguments = Arguments::from_args();
    // Simulations cannot run concurrently in one process. Runners that start a process per test can
    // still run several tests at once.
    arguments.test_threads = Some(1);
    libtest_mimic::run(&arguments, suite::tests()).exit_code()
}

fn setup(one: &One) -> Result<Setup, String> {
    let default = match Setup::of(one.seed) {
        setup if one.progress => setup.for_progress(),
        setup if one.limits => setup.with_tiny_limits(),
        setup => setup,
    };
    let has = |part: &str| !one.leave_out.iter().any(|left_out| left_out == part);
    Ok(Setup {
        nodes: one.nodes.unwrap_or(default.nodes),
        seconds: one.seconds.unwrap_or(default.seconds),
        bandwidth: one.bandwidth.or(default.bandwidth).filter(|bandwidth| *bandwidth > 0),
        local_reads: one.local_reads.unwrap_or(default.local_reads),
        faults: !one.no_faults,
        replicas: one.replicas,
        // This leaks only once per process.
        without: Vec::leak(one.without.clone()),
        parts: Parts {
            kv: has("kv"),
            locks: has("locks"),
            leases: has("leases"),
            watches: has("watches"),
            registers: has("registers"),
        },
        clocks: !one.wild_clocks,
        auth: one.auth || default.auth,
        mutant: one.mutant.as_deref().map(gallery::named).transpose()?,
        lines: one.trace,
        wire: one.wire || one.dump_wire,
        dump_wire: one.dump_wire,
        exit_on_panic: true,
        ..default
    })
}

fn replay(one: &One) -> ExitCode {
    let setup = match setup(one) {
        Ok(setup) => setup,
        Err(why) => {
            eprintln!("sim: {why}");
            return ExitCode::from(2);
        }
    };
    let began = Instant::now();
    let report = run(&setup);
    report.lines.iter().for_each(|line| println!("{line}"));
    show(&setup, &report, one.cells, began);
    println!("trace {:016x}", report.hash);
    if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

fn hold_outage(seed: u64) -> ExitCode {
    match failover::lasting::run(seed) {
        Ok(()) => {
            println!("held");
            ExitCode::SUCCESS
        }
        Err(failed) => {
            println!("VIOLATED {}", failed.message().unwrap_or_default());
            ExitCode::from(1)
        }
    }
}

fn play(name: Option<&str>, seed: u64, protected: bool) -> ExitCode {
    let all = scenarios::all();
    let Some(scenario) = all.iter().find(|scenario| Some(scenario.name) == name) else {
        all.iter().for_each(|scenario| println!("{}", scenario.name));
        return if name.is_none() { ExitCode::SUCCESS } else { ExitCode::from(2) };
    };
    let report = scenario.play(seed, protected);
    report.lines.iter().for_each(|line| println!("{line}"));
    let plain = report.coverage.iter().filter(|(cell, _)| !cell.contains(DURING));
    plain.for_each(|(cell, count)| println!("  {cell:<28} {count}"));
    report.violations.iter().for_each(|violation| println!("VIOLATED {violation}"));
    println!("trace {:016x}", report.hash);
    if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

fn show(setup: &Setup, report: &Report, cells: bool, began: Instant) {
    let took = began.elapsed();
    println!(
        "seed {}: {} members, {:.1} simulated s in {:.2} s ({:.0} times real time), {} events",
        setup.seed,
        setup.nodes,
        report.simulated.as_secs_f64(),
        took.as_secs_f64(),
        report.simulated.as_secs_f64() / took.as_secs_f64(),
        report.events
    );
    for (cell, count) in report.coverage.iter().filter(|(cell, _)| cells || !cell.contains(DURING)) {
        println!("  {cell:<28} {count}");
    }
    if setup.wire {
        println!("wire {:016x}, {} segments", report.wire.0, report.wire.1);
    }
    match report.violations.as_slice() {
        [] => println!("held"),
        violations => violations.iter().for_each(|violation| println!("VIOLATED {violation}")),
    }
}
