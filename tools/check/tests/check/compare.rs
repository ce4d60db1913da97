//! Compares the checker with brute force on many small histories, valid and invalid.

use std::env;

use quorate_check::{
    Findings, History, Options, Verdict, check,
    history::{Action, Found, Operation, Step},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    brute::{By, is_linearizable},
    store::{Shape, history},
};

/// Number of random histories. `QUORATE_BRUTE` overrides it; the long run uses 100,000.
const HISTORIES: u64 = 20_000;

pub fn histories() -> u64 {
    env::var("QUORATE_BRUTE").ok().and_then(|text| text.parse().ok()).unwrap_or(HISTORIES)
}

fn check_on_one_thread(history: &History) -> Findings {
    check(history, &Options { threads: 1, ..Options::default() })
}

fn is_violated(findings: &Findings, tiers: &[&str]) -> bool {
    let mut tiers = tiers.iter().filter_map(|tier| findings.tiers.get(tier));
    tiers.any(|tier| tier.verdict == Verdict::Violated)
}

/// Returns whether the checker found no violation and left nothing undecided. A void verdict is
/// accepted because a small history may prove nothing.
fn is_valid(findings: &Findings) -> bool {
    matches!(findings.verdict(), Verdict::Ok | Verdict::Void)
}

fn shape(random: &mut StdRng) -> Shape {
    Shape {
        operations: [3, 5, 6, 7, 7][random.random_range(0..5)],
        processes: random.random_range(2..=4),
        keys: [1, 1, 2][random.random_range(0..3)],
        weak: 0,
        leases: false,
        unknown: [0, 15, 40][random.random_range(0..3)],
        wrong: [0, 40, 90][random.random_range(0..3)],
        unique: random.random_range(0..4) > 0,
        several: false,
    }
}

fn describe(seed: u64, history: &History, findings: &Findings) -> String {
    let mut text = format!("seed {seed}\n");
    for operation in &history.operations {
        let (call, ret) = (operation.call, operation.ret);
        let revision = operation.revision();
        text += &format!(
            "{}: [{call}, {ret}] {:?} {:?} @{revision}\n",
            operation.index, operation.action, operation.outcome
        );
    }
    text + &format!("{:#?}", findings.violations)
}

/// The checker's value-based tier (T2) must agree exactly with a brute-force search over the values of each
/// key.
#[test_tag::tag(slow)]
#[test]
fn values_agree_with_brute_force() {
    let (mut good, mut bad) = (0, 0);
    for seed in 0..histories() {
        let mut random = StdRng::seed_from_u64(seed);
        let history = history(shape(&mut random), &mut random);
        let findings = check_on_one_thread(&history);
        let expected = ["x", "y"].iter().all(|key| is_linearizable(&history, By::Values(Some(key))));
        let violated = is_violated(&findings, &["t2"]);
        assert_eq!(violated, !expected, "{}", describe(seed, &history, &findings));
        *(if expected { &mut good } else { &mut bad }) += 1;
    }
    assert!(good.min(bad) * 20 > histories(), "unbalanced sample: {good} valid, {bad} invalid");
    eprintln!("{good} valid histories, {bad} invalid");
}

/// If a history has no revisions, the checker checks the values of keys that share an operation together. The
/// verdict must agree exactly with a search over the values of all keys.
#[test_tag::tag(slow)]
#[test]
fn values_of_several_keys_agree_with_brute_force() {
    let (mut good, mut bad) = (0, 0);
    for seed in 0..histories() {
        let mut random = StdRng::seed_from_u64(seed ^ 0xface);
        let shape = Shape { several: true, keys: random.random_range(1..=3), ..shape(&mut random) };
        let mut history = history(shape, &mut random);
        history.operations.iter_mut().for_each(remove_revisions);
        let findings = check_on_one_thread(&history);
        let expected = is_linearizable(&history, By::Values(None));
        assert_eq!(is_valid(&findings), expected, "{}", describe(seed, &history, &findings));
        *(if expected { &mut good } else { &mut bad }) += 1;
    }
    assert!(good.min(bad) * 20 > histories(), "unbalanced sample: {good} valid, {bad} invalid");
    eprintln!("{good} valid histories, {bad} invalid");
}

fn remove_revisions(operation: &mut Operation) {
    operation.seen = None;
    let clear = |found: &mut Found| *found = Found { value: found.value.clone(), ..Found::default() };
    match &mut operation.action {
        Action::Read { found, .. } => found.iter_mut().flatten().for_each(clear),
        Action::Range { found, .. } => found.iter_mut().flatten().for_each(|(_, found)| clear(found)),
        Action::Txn { steps, .. } => steps.iter_mut().for_each(|step| {
            if let Step::Read(_, Some(Some(found))) = step {
                clear(found);
            }
        }),
        _ => {}
    }
}

/// The checker's well-formedness and revision tiers (T0 and T1) must agree exactly with a brute-force search
/// that also compares revisions. Some histories contain multi-key transactions.
#[test_tag::tag(slow)]
#[test]
fn revisions_agree_with_brute_force() {
    let (mut good, mut bad) = (0, 0);
    for seed in 0..histories() {
        let mut random = StdRng::seed_from_u64(seed ^ 0xfeed);
        let shape = Shape { several: random.random_range(0..2) > 0, ..shape(&mut random) };
        let history = history(shape, &mut random);
        let findings = check_on_one_thread(&history);
        let expected = is_linearizable(&history, By::Revisions);
        let violated = is_violated(&findings, &["t0", "t1"]);
        assert_eq!(violated, !expected, "{}", describe(seed, &history, &findings));
        assert_eq!(is_valid(&findings), expected, "{}", describe(seed, &history, &findings));
        *(if expected { &mut good } else { &mut bad }) += 1;
    }
    assert!(good.min(bad) * 20 > histories(), "unbalanced sample: {good} valid, {bad} invalid");
    eprintln!("{good} valid histories, {bad} invalid");
}

/// A suffix of a valid history is valid if it is marked as incomplete and starts when no operation
/// is in flight.
#[test]
fn a_suffix_of_a_valid_history_has_no_violations() {
    let mut parts = 0;
    for seed in 0..histories() / 5 {
        let mut random = StdRng::seed_from_u64(seed ^ 0xbead);
        let shape = Shape { operations: 12, processes: 2, wrong: 0, several: true, ..shape(&mut random) };
        let mut history = history(shape, &mut random);
        history.about.complete = false;
        let from = random.random_range(0..30);
        let spans = |operation: &Operation| {
            operation.call < from && (operation.ret >= from || operation.is_unknown())
        };
        if history.operations.iter().any(spans) {
            continue;
        }
        history.operations.retain(|operation| operation.call >= from);
        let findings = check_on_one_thread(&history);
        assert!(is_valid(&findings), "{}", describe(seed, &history, &findings));
        parts += 1;
    }
    assert!(parts > histories() / 100, "only {parts} suffixes were checked");
}

/// Stale reads are counted, but they are not violations at levels that allow them. Nor is it a
/// violation if a key vanishes with its lease at a revision that no response reports.
#[test_tag::tag(slow)]
#[test]
fn stale_answers_at_weak_levels_are_not_violations() {
    let mut stale = 0;
    for seed in 0..histories() / 10 {
        let mut random = StdRng::seed_from_u64(seed ^ 0xcafe);
        let leases = seed % 2 == 0;
        let shape = Shape { operations: 15, wrong: 0, weak: 70, leases, several: true, ..shape(&mut random) };
        let history = history(shape, &mut random);
        let findings = check_on_one_thread(&history);
        assert!(is_valid(&findings), "{}", describe(seed, &history, &findings));
        stale += findings.staleness.len() as u64;
    }
    assert!(stale > histories() / 100, "only {stale} stale reads");
}
