//! The list of tests, and which of them are in the long tier (docs/testing.md).

use std::ops::RangeInclusive;

use libtest_mimic::{Failed, Trial};

use crate::{
    failover, gallery,
    limits::refusals::every_limit_is_reached,
    round_trips,
    run::{Setup, run},
    world::LocalReads,
};

/// Ends the name of each test of the long tier, as `#[test_tag::tag(long)]` does for other tests.
pub const LONG: &str = "::long::test";

/// A check that runs once for each of some fixed seeds.
struct Series {
    name: &'static str,
    seeds: RangeInclusive<u64>,
    /// The seeds that run for every change. The others are in the long tier.
    quick: &'static [u64],
    check: fn(u64) -> Result<(), Failed>,
}

const SERIES: [Series; 6] = [
    // Each feature that `Setup::of` chooses is on for at least one of the seeds 7 to 10.
    Series { name: "plain", seeds: 1..=60, quick: &[7, 8, 9, 10], check: |seed| held(&Setup::of(seed)) },
    Series {
        name: "progress",
        seeds: 1..=20,
        quick: &[1, 2, 4],
        check: |seed| held(&Setup::of(seed).for_progress()),
    },
    // The operator makes mistakes with the seeds 3 and 6, and seed 5 ends in a disaster.
    Series {
        name: "replicas",
        seeds: 1..=40,
        quick: &[3, 4, 5, 6],
        check: |seed| held(&Setup { replicas: true, ..Setup::of(seed) }),
    },
    Series {
        name: "wild_clocks",
        seeds: 1..=15,
        quick: &[1, 2],
        check: |seed| held(&Setup { clocks: false, ..Setup::of(seed) }),
    },
    Series {
        name: "limits",
        seeds: 1..=20,
        quick: &[3],
        check: |seed| held(&Setup::of(seed).with_tiny_limits()),
    },
    Series { name: "repeats", seeds: 7..=12, quick: &[8], check: repeats },
];

impl Series {
    fn tests(self) -> impl Iterator<Item = Trial> {
        let Series { name, seeds, quick, check } = self;
        seeds.map(move |seed| {
            let tier = if quick.contains(&seed) { "" } else { LONG };
            Trial::test(format!("{name}::seed_{seed:02}{tier}"), move || check(seed))
        })
    }
}

pub fn tests() -> Vec<Trial> {
    let mut tests: Vec<_> = SERIES.into_iter().flat_map(Series::tests).collect();
    for setup in corpus() {
        tests.push(Trial::test(format!("corpus::seed_{}{LONG}", setup.seed), move || held(&setup)));
    }
    tests.push(Trial::test(format!("limits::every_limit_is_reached{LONG}"), every_limit_is_reached));
    tests.extend(round_trips::tests());
    tests.extend(failover::tests());
    tests.extend(gallery::tests());
    tests
}

/// Seeds that once failed. Each line is `SEED MEMBERS SECONDS # reason`. A lone seed runs as with
/// `--progress --local-reads all`, and `SEED limits` as with `--limits`.
fn corpus() -> Vec<Setup> {
    let lines = include_str!("corpus.txt").lines().map(|line| line.split('#').next().unwrap_or_default());
    let numbers =
        |line: &str| line.split_whitespace().filter_map(|word| word.parse().ok()).collect::<Vec<u64>>();
    let setup = |line: &str| match numbers(line)[..] {
        [seed] if line.contains("limits") => Some(Setup::of(seed).with_tiny_limits()),
        [seed, nodes, seconds] => Some(Setup { nodes, seconds, ..Setup::of(seed) }),
        [seed] => Some(Setup { local_reads: LocalReads::All, ..Setup::of(seed) }.for_progress()),
        _ => None,
    };
    lines.filter_map(setup).collect()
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
