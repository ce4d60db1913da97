//! The command line, and the list of tests.

use std::{process::ExitCode, time::Instant};

use clap::{Parser, Subcommand};
use libtest_mimic::{Arguments, Failed, Trial};
use rustix::process::nice;

use crate::{
    failover, gallery, round_trips,
    run::{Report, Setup, remember_panics, run},
    scenarios, sizing,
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
        /// Names of the bugs to run (see docs/mutants.md). Default: all.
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
    /// Enables a known bug (see docs/mutants.md).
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
    libtest_mimic::run(&arguments, tests()).exit_code()
}

fn setup(one: &One) -> Result<Setup, String> {
    let default = if one.progress { Setup::of(one.seed).for_progress() } else { Setup::of(one.seed) };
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

/// Number of seeds in the fixed set, and how many of them one test runs.
const SEEDS: u64 = 60;
const SEEDS_PER_TEST: u64 = 10;
/// Number of seeds that check progress.
const PROGRESS_SEEDS: u64 = 2 * SEEDS_PER_TEST;

/// Number of seeds with replicas. In about a quarter of them, the operator makes mistakes.
const REPLICA_SEEDS: u64 = 4 * SEEDS_PER_TEST;

/// Number of seeds with clocks beyond the allowed drift.
const WILD_SEEDS: u64 = 15;

/// The seeds that are repeated to check that they are deterministic. Each feature that depends on the seed is on in
/// at least one of them.
const REPEATED: [u64; 6] = [7, 8, 9, 10, 11, 12];

fn tests() -> Vec<Trial> {
    let mut tests = Vec::new();
    for first in (1..=SEEDS).step_by(SEEDS_PER_TEST as usize) {
        let seeds = first..first + SEEDS_PER_TEST;
        let name = format!("seeds_{first:03}_to_{:03}", seeds.end - 1);
        tests.push(Trial::test(name, move || seeds.clone().try_for_each(|seed| held(&Setup::of(seed)))));
    }
    for first in (1..=PROGRESS_SEEDS).step_by(SEEDS_PER_TEST as usize) {
        let mut setups = (first..first + SEEDS_PER_TEST).map(|seed| Setup::of(seed).for_progress());
        tests.push(Trial::test(format!("progress_{first:03}"), move || {
            setups.try_for_each(|setup| held(&setup))
        }));
    }
    for first in (1..=REPLICA_SEEDS).step_by(SEEDS_PER_TEST as usize) {
        let mut setups =
            (first..first + SEEDS_PER_TEST).map(|seed| Setup { replicas: true, ..Setup::of(seed) });
        tests.push(Trial::test(format!("replicas_{first:03}"), move || {
            setups.try_for_each(|setup| held(&setup))
        }));
    }
    tests.push(Trial::test("wild_clocks", || {
        (1..=WILD_SEEDS).try_for_each(|seed| held(&Setup { clocks: false, ..Setup::of(seed) }))
    }));
    tests.push(Trial::test("corpus", || corpus().into_iter().try_for_each(|setup| held(&setup))));
    tests.push(Trial::test("repeats", || REPEATED.into_iter().try_for_each(repeats)));
    tests.extend(round_trips::tests());
    tests.extend(failover::tests());
    tests.extend(gallery::tests());
    tests
}

/// Seeds that once failed. Each line is `SEED MEMBERS SECONDS # reason`. A lone seed runs as with
/// `--progress --local-reads all`.
fn corpus() -> Vec<Setup> {
    let lines = include_str!("corpus.txt").lines().map(|line| line.split('#').next().unwrap_or_default());
    let numbers =
        lines.map(|line| line.split_whitespace().filter_map(|word| word.parse().ok()).collect::<Vec<u64>>());
    let setup = |numbers: Vec<u64>| match numbers[..] {
        [seed, nodes, seconds] => Some(Setup { nodes, seconds, ..Setup::of(seed) }),
        [seed] => Some(Setup { local_reads: LocalReads::All, ..Setup::of(seed) }.for_progress()),
        _ => None,
    };
    numbers.filter_map(setup).collect()
}

/// The hashes of the timeline and of the network traffic.
type Hashes = (u64, u64);

/// Checks that a seed gives the same run twice in this process, and once more in another.
fn repeats(seed: u64) -> Result<(), Failed> {
    let (first, second, other) = (again(seed)?, again(seed)?, in_subprocess(seed)?);
    if first == second && first == other {
        return Ok(());
    }
    let hashes = format!("{first:x?} and {second:x?} in this process, {other:x?} in another");
    Err(format!("seed {seed} is not deterministic: hashes {hashes}").into())
}

fn repeated(seed: u64) -> Setup {
    Setup { wire: true, seconds: 10, ..Setup::of(seed) }
}

fn again(seed: u64) -> Result<Hashes, Failed> {
    let report = run(&repeated(seed));
    Ok((report.hash, report.wire.0))
}

fn in_subprocess(seed: u64) -> Result<Hashes, Failed> {
    let seconds = repeated(seed).seconds.to_string();
    let mut command = std::process::Command::new(std::env::current_exe()?);
    let output =
        command.args(["run", "--wire", "--seconds", &seconds, "--seed", &seed.to_string()]).output()?;
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    let hash = |word: &str| {
        let line = output.lines().find_map(|line| line.strip_prefix(word)?.split([' ', ',']).next());
        line.and_then(|hash| u64::from_str_radix(hash, 16).ok()).ok_or_else(|| Failed::from(output.clone()))
    };
    Ok((hash("trace ")?, hash("wire ")?))
}

/// Fails if a simulation reports a violation.
fn held(setup: &Setup) -> Result<(), Failed> {
    let report = run(setup);
    match report.violations.is_empty() {
        true => Ok(()),
        false => Err(format!("seed {}: {:#?}", setup.seed, report.violations).into()),
    }
}
