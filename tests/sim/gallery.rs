//! The known bugs that can be switched on deliberately (mutants, see `crates/types/src/mutant.rs`), and
//! the runs that must catch them. A bug counts as caught if a run within the given number of seeds
//! reports the expected violation. The same seeds must pass without the bug. `Mutant` describes
//! each bug.

use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    process::ExitCode,
    time::{Duration, Instant},
};

use libtest_mimic::{Failed, Trial};
use quorate_types::mutant::Mutant;

use crate::{
    run::{Report, Setup, remember_panics, run},
    scenarios::{self, Scenario, Twin},
    suite::LONG,
    workload::Parts,
};

/// All known bugs.
const ALL: [Mutant; 70] = [
    Mutant::LeaderRestored,
    Mutant::VoteUnguarded,
    Mutant::ApplyBeforeDurable,
    Mutant::CommittedPositionForgotten,
    Mutant::ReadWithoutRound,
    Mutant::RoundShared,
    Mutant::EarlierAnswerCounted,
    Mutant::ExpiredByOldLeader,
    Mutant::SessionsForgotten,
    Mutant::StalenessFromReceipt,
    Mutant::GuardIgnored,
    Mutant::AcknowledgedBeforeDurable,
    Mutant::FirstCommitUnawaited,
    Mutant::SuspensionIgnored,
    Mutant::QuorumUnprobed,
    Mutant::SnapshotWithoutWatchEvent,
    Mutant::ExpiryOutcomeIgnored,
    Mutant::LeaseWithoutMargin,
    Mutant::VoteNotPersisted,
    Mutant::AppliedPositionSeparate,
    Mutant::AppliedTwice,
    Mutant::LockToDeadSession,
    Mutant::UnlockWithoutToken,
    Mutant::WatchGap,
    Mutant::WatchRepeatsEvents,
    Mutant::StaleFollower,
    Mutant::RetriedWithoutSession,
    Mutant::HedgedWithoutSession,
    Mutant::CompactionTooFar,
    Mutant::RequestCountsAsQuorum,
    Mutant::FoundersCounted,
    Mutant::OldVotersIgnored,
    Mutant::PromisesIgnored,
    Mutant::LostLogRebuilt,
    Mutant::WipedFounderServes,
    Mutant::ReadBeforeCatchUp,
    Mutant::AppendDeadlineFixed,
    Mutant::EtcdEntriesIgnored,
    Mutant::LateCleanupRemovesRetry,
    Mutant::LeaseRestartsWithLeader,
    Mutant::RevocationAnsweredEarly,
    Mutant::WrongAddressAccepted,
    Mutant::WrongPeerKept,
    Mutant::MemberListIgnored,
    Mutant::DisclosureIgnored,
    Mutant::LeaseSurvivesTransfer,
    Mutant::LeaseSurvivesVote,
    Mutant::LeaseSurvivesMembership,
    Mutant::GateOpen,
    Mutant::ReceiptIgnored,
    Mutant::VoteDuringGrants,
    Mutant::GrantsForgotten,
    Mutant::TransferWithoutRecall,
    Mutant::SoleVoterGrants,
    Mutant::LaggardRenewed,
    Mutant::SickLeaderStays,
    Mutant::SickMemberBorrows,
    Mutant::RenewalAwaitsApply,
    Mutant::OutageCounted,
    Mutant::RenewalNeedsSpace,
    Mutant::CallerUnchecked,
    Mutant::MoveUnchecked,
    Mutant::SilenceIsEmpty,
    Mutant::LossHidden,
    Mutant::ClaimUnchecked,
    Mutant::ResumedLeaderEvicts,
    Mutant::DeafHolder,
    Mutant::DeafWatch,
    Mutant::LateEmbeddedWrite,
    Mutant::StalledTransactions,
];

/// Number of seeds for each scenario.
const SCENARIO_SEEDS: u64 = 10;

/// How many of those seeds run for every change. The others are in the long tier.
const QUICK_SEEDS: u64 = 2;

/// The bugs that are tried for every change. They show that the checks of reads, locks, watches and writes can fail.
const QUICK_MUTANTS: [Mutant; 5] = [
    Mutant::ReadWithoutRound,
    Mutant::StaleFollower,
    Mutant::GuardIgnored,
    Mutant::WatchGap,
    Mutant::AcknowledgedBeforeDurable,
];

/// Maximum number of random seeds per bug.
const RANDOM_SEEDS: u64 = 60;

const NOTHING: Parts = Parts { kv: false, locks: false, leases: false, watches: false, registers: false };
const KV: Parts = Parts { kv: true, ..NOTHING };
const WATCHED: Parts = Parts { watches: true, ..KV };
const LOCKS: Parts = Parts { locks: true, ..NOTHING };
const REGISTERS: Parts = Parts { registers: true, ..NOTHING };

/// Bugs that random faults find. Each entry names the expected violation, and the part of the
/// workload that is enough to find it.
const RANDOM: [(Mutant, &str, Parts); 10] = [
    (Mutant::GuardIgnored, "guards: ", LOCKS),
    (Mutant::EtcdEntriesIgnored, "mutual exclusion: ", LOCKS),
    (Mutant::AppliedPositionSeparate, "states differ", KV),
    (Mutant::AppliedTwice, "states differ", KV),
    (Mutant::WatchGap, "watch of", WATCHED),
    (Mutant::WatchRepeatsEvents, "watch of", WATCHED),
    (Mutant::StaleFollower, "linearizable: read linearizable", KV),
    (Mutant::RetriedWithoutSession, "exactly once: ", KV),
    (Mutant::StaleFollower, "checker: stale-read", REGISTERS),
    (Mutant::RetriedWithoutSession, "checker: ", REGISTERS),
];

/// Bugs that random runs of replicas find, each with the expected violation.
const REPLICAS: [(Mutant, &str); 3] = [
    (Mutant::SilenceIsEmpty, "two clusters: "),
    (Mutant::LossHidden, "two clusters: "),
    (Mutant::ClaimUnchecked, "replaced: "),
];

/// Bugs that random runs with tiny limits find, each with the expected violation.
const LIMITS: [(Mutant, &str); 4] = [
    (Mutant::DeafHolder, "silent holder: "),
    (Mutant::DeafWatch, "silent watch: "),
    (Mutant::LateEmbeddedWrite, "timeout: "),
    (Mutant::StalledTransactions, "stalled transaction: "),
];

/// A bug, and the runs that must catch it.
struct MutantCase {
    twin: Twin,
    by: String,
    /// Maximum number of seeds to try.
    seeds: u64,
    play: Box<dyn Fn(u64, bool) -> Report + Send>,
}

impl MutantCase {
    fn scripted(scenario: Scenario) -> Option<MutantCase> {
        let (twin, by) = (scenario.twin?, scenario.name.to_owned());
        let play = Box::new(move |seed, protected| scenario.play(seed, protected));
        Some(MutantCase { twin, by, seeds: SCENARIO_SEEDS, play })
    }

    fn replicas((mutant, violation): (Mutant, &'static str)) -> MutantCase {
        let play = move |seed, protected: bool| {
            // These bugs show when a cluster begins or ends, so many short runs find them sooner.
            let mutant = (!protected).then_some(mutant);
            run(&Setup { mutant, replicas: true, seconds: 8, ..Setup::of(seed) })
        };
        let by = "random, replicas".to_owned();
        MutantCase { twin: Twin { mutant, violation }, by, seeds: RANDOM_SEEDS * 3, play: Box::new(play) }
    }

    fn limits((mutant, violation): (Mutant, &'static str)) -> MutantCase {
        let play = move |seed, protected: bool| {
            let mutant = (!protected).then_some(mutant);
            run(&Setup { mutant, ..Setup::of(seed).with_tiny_limits() })
        };
        let by = "random, tiny limits".to_owned();
        MutantCase { twin: Twin { mutant, violation }, by, seeds: RANDOM_SEEDS, play: Box::new(play) }
    }

    fn random((mutant, violation, parts): (Mutant, &'static str, Parts)) -> MutantCase {
        let play = move |seed, protected: bool| {
            let mutant = (!protected).then_some(mutant);
            run(&Setup { mutant, parts, joiners: 0, grown: false, bandwidth: None, ..Setup::of(seed) })
        };
        let by = format!("random, {}", part_names(parts));
        MutantCase { twin: Twin { mutant, violation }, by, seeds: RANDOM_SEEDS, play: Box::new(play) }
    }

    /// Runs seeds with the bug until one reports the expected violation, and returns the number of
    /// seeds tried. If none does, the error lists the other violations found.
    fn catch(&self) -> Result<u64, BTreeSet<String>> {
        let mut others = BTreeSet::new();
        for seed in 1..=self.seeds {
            let violations = (self.play)(seed, false).violations;
            if self.twin.is_among(&violations) {
                return Ok(seed);
            }
            others.extend(violations);
        }
        Err(others)
    }

    /// Fails unless the bug is caught.
    fn must_catch(&self) -> Result<(), Failed> {
        let (name, violation) = (name_of(self.twin.mutant), self.twin.violation);
        let missed = |others| {
            format!("{name}: {violation:?} was not reported in {} seeds; found {others:#?}", self.seeds)
        };
        self.catch().map(drop).map_err(|others| missed(others).into())
    }

    /// Runs seeds without the bug. Stops at the first failing seed and returns its violations.
    fn is_clean(&self, seeds: u64) -> Result<(), Vec<String>> {
        (1..=seeds)
            .map(|seed| (self.play)(seed, true).violations)
            .try_for_each(|violations| if violations.is_empty() { Ok(()) } else { Err(violations) })
    }
}

/// The name of a bug on the command line: `WatchGap` is `watch-gap`.
fn name_of(mutant: Mutant) -> String {
    let mut name = String::new();
    for letter in format!("{mutant:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// Finds a bug by name. The error lists all names.
pub fn named(name: &str) -> Result<Mutant, String> {
    let found = ALL.into_iter().find(|mutant| name_of(*mutant) == name);
    found.ok_or_else(|| format!("unknown mutant {name:?}; use one of: {}", ALL.map(name_of).join(", ")))
}

fn part_names(parts: Parts) -> String {
    let Parts { kv, locks, leases, watches, registers } = parts;
    let parts =
        [(kv, "keys"), (locks, "locks"), (leases, "leases"), (watches, "watches"), (registers, "registers")];
    parts.into_iter().filter(|(is, _)| *is).map(|(_, name)| name).collect::<Vec<_>>().join(" and ")
}

fn all() -> Vec<MutantCase> {
    let scripted = scenarios::all().into_iter().filter_map(MutantCase::scripted);
    scripted.chain(random_cases()).collect()
}

/// Tests for `cargo test`: every scenario with and without its bug, the bugs that random faults must
/// find, and a check that no bug lacks a test.
pub fn tests() -> Vec<Trial> {
    let mut tests = Vec::new();
    for (tier, seeds) in [("", 1..=QUICK_SEEDS), (LONG, QUICK_SEEDS + 1..=SCENARIO_SEEDS)] {
        for scenario in scenarios::all() {
            let name = format!("scenario::{}{tier}", scenario.name);
            let seeds = seeds.clone();
            tests.push(Trial::test(name, move || survives(&scenario, seeds)));
        }
    }

    for case in all() {
        let tier = if QUICK_MUTANTS.contains(&case.twin.mutant) { "" } else { LONG };
        let name = format!("unprotected::{} ({}){tier}", name_of(case.twin.mutant), case.by);
        tests.push(Trial::test(name, move || case.must_catch()));
    }

    tests.push(Trial::test("every_mutant_has_a_test", every_mutant_has_a_test));
    tests
}

fn random_cases() -> impl Iterator<Item = MutantCase> {
    let plain = RANDOM.map(MutantCase::random).into_iter();
    plain.chain(REPLICAS.map(MutantCase::replicas)).chain(LIMITS.map(MutantCase::limits))
}

fn survives(scenario: &Scenario, seeds: RangeInclusive<u64>) -> Result<(), Failed> {
    for seed in seeds {
        let report = scenario.play(seed, true);
        if !report.violations.is_empty() {
            return Err(format!("{} with seed {seed}: {:#?}", scenario.name, report.violations).into());
        }
    }
    Ok(())
}

fn every_mutant_has_a_test() -> Result<(), Failed> {
    let required: BTreeSet<_> = all().iter().map(|case| case.twin.mutant).collect();
    let missing = |mutant: &&Mutant| !required.contains(mutant);
    match ALL.iter().find(missing) {
        None => Ok(()),
        Some(mutant) => Err(format!("no test covers the mutant {}", name_of(*mutant)).into()),
    }
}

/// Implements `make mutants`: runs each bug until it is caught, then the same seeds without it. An
/// empty `names` selects all bugs. The exit code is 1 if a bug was not caught, or if a seed failed with the
/// bug disabled.
pub fn show(names: &[String]) -> ExitCode {
    if let Some(why) = names.iter().find_map(|name| named(name).err()) {
        eprintln!("sim: {why}");
        return ExitCode::from(2);
    }
    // Panics are caught and reported as violations, so their usual output is suppressed.
    std::panic::set_hook(Box::new(|_| {}));
    remember_panics();
    let wanted = |mutant: Mutant| names.is_empty() || names.iter().any(|name| *name == name_of(mutant));
    let cases: Vec<_> = all().into_iter().filter(|case| wanted(case.twin.mutant)).collect();
    println!("| mutant | caught by | as | after seeds | s |\n|---|---|---|---|---|");
    let caught: Vec<_> = cases.iter().map(|case| (case, row(case))).collect();
    let (began, mut seeds, mut fine) = (Instant::now(), 0, true);
    for (case, caught) in caught {
        let ran = caught.unwrap_or(case.seeds);
        (seeds, fine) = (seeds + ran, fine && caught.is_some());
        if let Err(violations) = case.is_clean(ran) {
            println!("{} failed even WITHOUT the bug: {violations:#?}", case.by);
            fine = false;
        }
    }
    let took = began.elapsed().as_secs_f64();
    println!(
        "{}: {seeds} seeds run with bugs disabled in {took:.1} s",
        if fine { "all held" } else { "FAILED" }
    );
    if fine { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

/// Runs one bug until it is caught, and prints its row of the table.
fn row(case: &MutantCase) -> Option<u64> {
    let began = Instant::now();
    let caught = case.catch();
    let (name, took): (_, Duration) = (name_of(case.twin.mutant), began.elapsed());
    let after = match &caught {
        Ok(seeds) => format!("{seeds} of {}", case.seeds),
        Err(others) => format!("NOT caught in {} seeds; found {others:?}", case.seeds),
    };
    let violation = case.twin.violation.trim_end_matches([' ', ':']);
    println!("| `{name}` | {} | {violation} | {after} | {:.1} |", case.by, took.as_secs_f64());
    caught.ok()
}
