//! Prints the findings of a check, as JSON or as text.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::{self, Write},
};

use quorate_check::{
    Findings, History, Isolation, Verdict,
    coverage::Coverage,
    format::jsonl::operation_line,
    headline::{Conclusion, Headline, Label},
    history::Operation,
    report::{in_words, tier_meaning},
    servers::Server,
    verdict::{GuaranteeCounts, Tier, Violation},
};
use quorate_commands::output;
use quorate_types::terminal::escape_line;
use serde::Serialize;
use serde_json::Value;

use crate::cli::chances;

/// A history with at most this many rows is easier to read than tables about it.
const TINY_ROWS_MAX: usize = 20;

/// Output of `check`.
#[derive(Debug, Serialize)]
pub(super) struct VerdictObject<'a> {
    verdict: Verdict,
    operations: usize,
    #[serde(flatten)]
    isolation: &'a Isolation,
    /// What the verdict takes for granted.
    assumed: &'a [String],
    tiers: &'a BTreeMap<&'static str, Tier>,
    guarantees: &'a BTreeMap<&'static str, BTreeMap<&'static str, GuaranteeCounts>>,
    /// The chances that each guarantee had to fail.
    chances: &'a Coverage,
    /// The guarantees that had none.
    not_checked: Vec<String>,
    violations: &'a [Violation],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    servers: &'a [Server],
    /// The operations that prove the gravest violation that has any, as JSON objects in the history format. Each has an extra
    /// field `why` with the explanation.
    witness: Vec<Value>,
}

impl<'a> VerdictObject<'a> {
    pub fn new(history: &History, findings: &'a Findings, assumed: &'a [String]) -> VerdictObject<'a> {
        let proven = findings.violations.iter().find(|violation| !violation.operations.is_empty());
        let witness = proven.map(|violation| rows(history, violation)).unwrap_or_default();

        VerdictObject {
            verdict: findings.verdict(),
            operations: history.operations.len(),
            isolation: findings.isolation(),
            assumed,
            tiers: &findings.tiers,
            guarantees: &findings.guarantees,
            chances: findings.coverage(),
            not_checked: findings.coverage().not_checked(),
            violations: &findings.violations,
            servers: findings.servers(),
            witness,
        }
    }
}

fn rows(history: &History, violation: &Violation) -> Vec<Value> {
    let row = |operation: &&Operation| {
        let mut row: Value = serde_json::from_str(&operation_line(operation).ok()?).ok()?;
        row.as_object_mut()?.insert("why".to_owned(), violation.why.clone().into());
        Some(row)
    };
    operations(history, violation).iter().filter_map(row).collect()
}

fn operations<'a>(history: &'a History, violation: &Violation) -> Vec<&'a Operation> {
    let wanted: BTreeSet<u64> = violation.operations.iter().copied().collect();
    let found = history.operations.iter().filter(|operation| wanted.contains(&operation.index));
    let found: HashMap<u64, &Operation> = found.map(|operation| (operation.index, operation)).collect();
    violation.operations.iter().filter_map(|index| found.get(index).copied()).collect()
}

/// Prints the verdict with a witness and its assumptions. Tables of the checks follow, unless the history is tiny.
pub(super) fn print(
    history: &History,
    findings: &Findings,
    assumed: &[String],
    out: &mut dyn Write,
) -> io::Result<()> {
    let count = history.operations.len();
    let Headline { label, text } = Conclusion::new(history, findings).headline();
    writeln!(out, "{}: {}", label.name(), escape_line(&text))?;

    if let Some(violation) = findings.witness() {
        print_violation(history, findings, violation, out)?;
    } else if let Some(standard) = standard_met(history, findings).filter(|_| label == Label::Ok) {
        writeln!(out, "{standard}")?;
    }
    print_isolation(findings.isolation(), out)?;
    for server in findings.servers() {
        writeln!(out, "{}", server.summary)?;
    }

    writeln!(out)?;
    for assumption in assumed {
        writeln!(out, "assumed: {}", escape_line(assumption))?;
    }
    if count + history.deliveries.len() > TINY_ROWS_MAX {
        print_tables(findings, label, out)?;
    } else {
        print_notes(findings, out)?;
    }

    let others: Vec<&str> = findings.gravest().iter().skip(1).map(|violation| violation.anomaly).collect();
    if !others.is_empty() {
        let names = others.join(", ");
        writeln!(out, "\nAlso found: {names}. For details use -o json or --report FILE.")?;
    }
    Ok(())
}

/// Prints the standard for transactions. Without transactions or sets, it says that a weaker standard had no effect.
fn print_isolation(isolation: &Isolation, out: &mut dyn Write) -> io::Result<()> {
    match isolation.in_words() {
        Some(words) => writeln!(out, "{words}"),
        None if isolation.standard().is_strict() => Ok(()),
        None => writeln!(out, "--standard had no effect, because the history has no transactions or sets."),
    }
}

/// Prints what the tiers that had work remark, such as a field that was skipped.
fn print_notes(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    let notes =
        findings.tiers.values().filter(|tier| tier.checked > 0).filter_map(|tier| tier.note.as_deref());
    for note in notes.filter(|note| Some(*note) != findings.inconclusive()) {
        writeln!(out, "note: {}", escape_line(note))?;
    }
    findings.coverage().omissions().iter().try_for_each(|what| writeln!(out, "not checked: {what}"))
}

fn print_tables(findings: &Findings, label: Label, out: &mut dyn Write) -> io::Result<()> {
    for what in findings.coverage().not_checked() {
        writeln!(out, "not checked: {what}")?;
    }
    if label == Label::Ok && findings.coverage().checked().next().is_some() {
        writeln!(out)?;
        chances::print(findings.coverage(), out)?;
    }

    let tiers = findings.tiers.iter().map(|(name, tier)| {
        let meaning = tier_meaning(name);
        let note = tier.note.as_ref().map_or(meaning.to_owned(), |note| format!("{meaning} ({note})"));
        let verdict = format!("{:?}", tier.verdict).to_lowercase();
        vec![(*name).to_owned(), verdict, tier.checked.to_string(), tier.violations.to_string(), note]
    });
    writeln!(out, "\n{}", output::table(&["TIER", "VERDICT", "CHECKED", "VIOLATIONS", "NOTE"], tiers))?;
    // On a small screen, these tables would push the verdict out of sight.
    if output::is_terminal() && findings.guarantees.len() > 1 {
        writeln!(out, "\nFor the counts of each guarantee, add `| less -S` or --report FILE.")?;
    } else {
        print_guarantees(findings, out)?;
    }
    Ok(())
}

/// Names the standard that a history without violations has met, if its reads and writes were checked.
fn standard_met(history: &History, findings: &Findings) -> Option<&'static str> {
    let has_checked = |tier| findings.tiers.get(tier).is_some_and(|tier| tier.checked > 0);
    let is_weak = |read: &Operation| read.level.is_some_and(|level| !level.is_linearizable());
    let isolation = findings.isolation();

    if !has_checked("t1") && !has_checked("t2") && !has_checked("t3") {
        None
    } else if isolation.is_relaxed() || isolation.has_lax_set() {
        // The transactions and sets need not be linearizable, so the history as a whole may not be.
        None
    } else if history.operations.iter().any(is_weak) {
        Some(
            "The history is linearizable, apart from the reads at weaker levels. Those kept their own promises.",
        )
    } else if isolation.strongest().is_some() {
        Some("The history is linearizable, and its transactions are strictly serializable.")
    } else {
        Some("The history is linearizable.")
    }
}

/// Prints a violation and its operations.
fn print_violation(
    history: &History,
    findings: &Findings,
    violation: &Violation,
    out: &mut dyn Write,
) -> io::Result<()> {
    let level = violation.level.map(|level| format!(" at {level}")).unwrap_or_default();
    writeln!(out, "\n{}{level}: {}", violation.anomaly, escape_line(&violation.why))?;
    for operation in operations(history, violation) {
        let [call, ret] = [operation.call, operation.ret].map(|nanos| nanos as f64 / 1e6);
        let (index, process) = (operation.index, operation.process);
        writeln!(
            out,
            "  {index}: process {process}, {call:.3} to {ret:.3} ms: {}",
            escape_line(&in_words(operation))
        )?;
    }

    writeln!(out)?;
    if let Some(standard) = findings.isolation().standard_of(violation) {
        writeln!(out, "The standard is {standard}.")?;
    } else if violation.level.is_none_or(|level| level == "linearizable") && violation.tier != "t4" {
        writeln!(out, "The standard is linearizability.")?;
    }
    Ok(())
}

/// Prints, for each level and guarantee, the number of violations and the number of checks. Guarantees that
/// the level does not provide are in parentheses.
fn print_guarantees(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    // Watches, leases and locks have different guarantees from reads. Each set of guarantees gets
    // its own table.
    let mut groups: Vec<(BTreeSet<&str>, Vec<&str>)> = vec![];
    for (level, guarantees) in &findings.guarantees {
        let names: BTreeSet<&str> = guarantees.keys().copied().collect();
        match groups.iter_mut().find(|(known, _)| !known.is_disjoint(&names)) {
            Some((known, levels)) => {
                known.extend(names);
                levels.push(level);
            }
            None => groups.push((names, vec![level])),
        }
    }

    for (names, levels) in groups {
        let head: Vec<&str> = ["VIOLATED/CHECKED"].into_iter().chain(names.iter().copied()).collect();
        let row = |level: &&str| {
            let guarantees = findings.guarantees.get(level);
            let cells = names.iter().map(|name| cell(guarantees.and_then(|counts| counts.get(name))));
            [(*level).to_owned()].into_iter().chain(cells).collect()
        };
        writeln!(out, "\n{}", output::table(&head, levels.iter().map(row)))?;
    }

    if findings.guarantees.values().flat_map(|level| level.values()).any(|counts| !counts.promised) {
        writeln!(out, "\nCounts in parentheses are allowed: the level does not promise that guarantee.")?;
    }
    Ok(())
}

fn cell(counts: Option<&GuaranteeCounts>) -> String {
    match counts {
        None => "-".to_owned(),
        Some(GuaranteeCounts { promised: true, checked, violations, excused: 0, .. }) => {
            format!("{violations}/{checked}")
        }
        Some(GuaranteeCounts { promised: true, checked, violations, excused, .. }) => {
            format!("{violations}/{checked}, {excused} excused by a broken assumption")
        }
        Some(GuaranteeCounts { checked, violations, .. }) => format!("({violations}/{checked})"),
    }
}
