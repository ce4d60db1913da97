//! Tests that each guarantee can fail, and that no missing field turns its violation into a plain pass.
//!
//! The guarantees and the fields are taken from the code, so a new one fails these tests until the table has it.

mod history;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use quorate_check::{
    Findings, Standard, Verdict,
    coverage::{Guarantee::*, Status},
};

use self::{
    history::{Lines, Path},
    table::{Case, cases},
};

/// The guarantees that no history can show. `quorate-lab` tests the first, and `tests/it/process/torture_client` the
/// others.
const BEYOND_HISTORIES: [&str; 4] = ["OldRevisions", "AtomicGuards", "PausedHolders", "DeadHolders"];

#[test]
fn the_table_has_every_guarantee() {
    let source = include_str!("../../../src/coverage/guarantee.rs");
    let variants = source.lines().skip_while(|line| *line != "pub enum Guarantee {").skip(1);
    let variants =
        variants.take_while(|line| *line != "}").map(str::trim).filter(|line| !line.starts_with('/'));

    let name = |text: &str| text.split(['(', ',']).next().unwrap().to_owned();
    let tested = cases().into_iter().map(|case| name(&format!("{:?}", case.guarantee)));
    assert_eq!(
        BTreeSet::from_iter(tested.chain(BEYOND_HISTORIES.map(name))),
        BTreeSet::from_iter(variants.map(name))
    );
}

/// The reader lists the fields of an object when it rejects an unknown one.
#[test]
fn the_table_has_every_field() {
    let mut used = BTreeSet::new();
    let mut errors = BTreeMap::new();
    for lines in cases().iter().map(|case| Lines::new(&case.rows, true)) {
        for (field, places) in places(&lines) {
            errors.entry(field[..field.len() - 1].to_vec()).or_insert_with_key(|parent| {
                let mut lines = lines.clone();
                lines.edit(places[0], parent, |object| drop(object.insert("?".to_owned(), 0.into())));
                lines.check().expect_err("the field is unknown")
            });
            used.insert(field);
        }
    }

    // A transaction's reads have the same `found` as other reads.
    errors.remove(&["operation", "steps", "found"].map(str::to_owned)[..]);

    for (parent, error) in errors {
        let (_, known) = error.split_once("expected").expect(&error);
        for name in known.split('"').skip(1).step_by(2) {
            let field = [parent.clone(), vec![name.to_owned()]].concat();
            assert!(used.contains(&field), "no history in the table has {}", field.join("."));
        }
    }
}

/// The twin must count as a chance, so that a row of the verdict vouches only for what can fail.
#[test]
fn each_guarantee_has_a_chance_to_fail() {
    let mut tested: BTreeMap<_, bool> = BTreeMap::new();
    for Case { guarantee, rows, .. } in cases() {
        let right = Lines::new(&rows, false).check().unwrap();
        assert_eq!(right.verdict(), Verdict::Ok, "{rows:#?} {right:?}");
        *tested.entry(guarantee).or_default() |= right.status(guarantee) == Status::Kept;
    }

    // Only a recorder that sees the queue counts chances for waiters.
    tested.retain(|_, has_chance| !*has_chance);
    assert_eq!(Vec::from_iter(tested.into_keys()), [WaiterOrder]);
}

#[test]
fn each_guarantee_can_fail() {
    for Case { guarantee, anomaly, rows, .. } in cases() {
        let wrong = Lines::new(&rows, true).check().unwrap();
        let anomalies = Vec::from_iter(wrong.violations.iter().map(|found| found.anomaly));
        assert!(anomalies.contains(&anomaly), "{rows:#?} {anomalies:?}");

        // Some anomalies are counted against a more general guarantee, or against none.
        let is_violated = |guarantee| wrong.status(guarantee) == Status::Violated;
        let is_blamed = match guarantee {
            _ if anomaly == "inconsistent-read" => true,
            Freshness | Crashes | Durability | WatchCatchUp | WatchCompaction | WatchFuture | LeaseEnd => {
                true
            }
            Conditions => is_violated(Conditions) || is_violated(Transactions),
            Retention => is_violated(Retention) || is_violated(Isolation(Standard::ReadCommitted)),
            _ => is_violated(guarantee),
        };
        assert!(is_blamed, "{rows:#?} {:?}", wrong.coverage());
    }
}

#[test]
fn a_missing_field_never_turns_a_violation_into_a_plain_pass() {
    let mut hidden = Vec::new();
    for case in cases() {
        for (field, lines, findings) in removals(&case, true) {
            let is_named =
                |gap: &String| gap.starts_with(case.guarantee.name()) && gap.contains(&format!("`{field}`"));
            if findings.verdict() != Verdict::Violated
                && !findings.coverage().not_checked().iter().any(is_named)
            {
                hidden.push(format!("{} without {field}:\n{}", case.anomaly, lines.text()));
            }
        }
    }
    assert!(hidden.is_empty(), "{} violations are hidden:\n{}", hidden.len(), hidden.join("\n"));
}

#[test]
fn a_missing_field_never_makes_a_valid_history_a_violation() {
    let mut accused = Vec::new();
    for case in cases() {
        for (field, lines, findings) in removals(&case, false) {
            if let Some(violation) = findings.witness() {
                accused.push(format!("without {field}: {}\n{}", violation.why, lines.text()));
            }
        }
    }
    assert!(accused.is_empty(), "{}", accused.join("\n"));
}

#[test]
fn real_time_shows_a_stale_token_without_any_revision() {
    let late_writes = cases().into_iter().filter(|case| case.anomaly == "stale-token-write");
    let mut verdicts = Vec::new();
    for case in late_writes {
        let mut lines = Lines::new(&case.rows, true);
        for line in &mut lines.0 {
            line.as_object_mut().unwrap().remove("revision");
        }
        let findings = lines.check().unwrap();
        verdicts.push((findings.status(Fencing), findings.violations.len()));
    }

    // In the last history, the write overlaps that of the next holder, and may have come first.
    let found = (Status::Violated, 1);
    assert_eq!(verdicts, [found, found, found, (Status::Kept, 0)]);
}

#[test]
fn a_history_with_the_fields_of_its_guarantee_is_not_said_to_lack_them() {
    for case in cases().iter().filter(|case| case.guarantee != Linearizability) {
        let gaps = Lines::new(&case.rows, false).check().unwrap().coverage().not_checked();
        let is_named = |gap: &String| gap.starts_with(case.guarantee.name()) && gap.contains(" without `");
        assert!(!gaps.iter().any(is_named), "{:#?} {gaps:?}", case.rows);
    }
}

/// Returns each field of a history, with the lines that have it.
fn places(lines: &Lines) -> BTreeMap<Path, Vec<usize>> {
    let mut places: BTreeMap<Path, Vec<usize>> = BTreeMap::new();
    for line in 0..lines.0.len() {
        for field in lines.fields(line) {
            places.entry(field).or_default().push(line);
        }
    }
    places
}

/// Removes each optional field from all lines, from the lines that prove the violation, and from each single line.
/// Returns the name of the field, the history without it, and the findings.
fn removals(case: &Case, is_wrong: bool) -> Vec<(String, Lines, Findings)> {
    let whole = Lines::new(&case.rows, is_wrong);
    let witness = whole.check().unwrap().witness().map(|found| found.operations.clone()).unwrap_or_default();
    let is_offending =
        |line: &usize| whole.0[*line]["index"].as_u64().is_some_and(|index| witness.contains(&index));

    let mut removals = Vec::new();
    for (field, all) in places(&whole) {
        let (name, parent) = field.split_last().unwrap();
        if case.essential.contains(&name.as_str()) {
            continue;
        }

        let mut choices = BTreeSet::from_iter(all.iter().map(|line| vec![*line]));
        choices.extend([all.iter().copied().filter(is_offending).collect(), all]);
        for choice in choices.into_iter().filter(|choice| !choice.is_empty()) {
            let mut lines = whole.clone();
            for line in choice {
                lines.edit(line, parent, |object| drop(object.remove(name)));
            }

            // A field is optional if the reader accepts the history without it.
            if let Ok(findings) = lines.check() {
                removals.push((name.clone(), lines, findings));
            }
        }
    }
    removals
}
