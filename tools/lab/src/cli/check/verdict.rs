//! Prints the findings of a check, as JSON or as text.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::{self, Write},
};

use quorate_check::{
    Findings, History, Isolation, Verdict,
    coverage::{Coverage, Guarantee, Status},
    format::jsonl::operation_line,
    headline::{Conclusion, Headline, Label},
    history::Operation,
    lenient_assumptions,
    report::in_words,
    servers::Server,
    verdict::{GuaranteeCounts, Tier, Violation},
};
use quorate_types::terminal::escape_line;
use serde::Serialize;
use serde_json::Value;

use super::details;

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

/// Prints the verdict with a witness, and what it does not cover.
pub(super) fn print(
    history: &History,
    findings: &Findings,
    assumed: &[String],
    wants_details: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let Headline { label, text } = Conclusion::new(history, findings).headline();
    writeln!(out, "{}: {}", label.name(), escape_line(&text))?;

    if let Some(violation) = findings.witness() {
        print_violation(history, findings, violation, out)?;
    } else if let Some(standard) = standard_met(history, findings).filter(|_| label == Label::Ok) {
        writeln!(out, "{standard}")?;
    }
    print_isolation(findings, out)?;
    for server in findings.servers() {
        writeln!(out, "{}", server.summary)?;
    }

    // Any wrong assumption may cause a false violation, but only the lenient ones limit what a pass means.
    let verdict = findings.verdict();
    let is_brief_pass = verdict == Verdict::Ok && !wants_details;
    let assumed = if is_brief_pass { &lenient_assumptions(history) } else { assumed };
    for assumption in assumed {
        writeln!(out, "assumed: {}", escape_line(assumption))?;
    }
    print_notes(findings, out)?;
    if wants_details || matches!(verdict, Verdict::Ok | Verdict::Unknown) {
        print_not_checked(findings, out)?;
    }
    if wants_details {
        details::print(findings, out)?;
    }

    let others: Vec<&str> = findings.gravest().iter().skip(1).map(|violation| violation.anomaly).collect();
    if !others.is_empty() {
        let names = others.join(", ");
        writeln!(out, "\nAlso found: {names}. To see those, use -o json or --report FILE.")?;
    }
    Ok(())
}

/// Prints the standard for transactions. Without transactions or sets, it says that a weaker standard had no effect.
fn print_isolation(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    let isolation = findings.isolation();
    if let Some(words) = isolation.in_words(findings.coverage()) {
        writeln!(out, "{words}")?;
    } else if !isolation.standard().is_strict() && !isolation.is_relaxed() {
        writeln!(out, "--standard had no effect, because the history has no transactions or sets.")?;
    }
    Ok(())
}

/// Prints what the tiers that had work remark, such as a field that was skipped.
fn print_notes(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    let notes =
        findings.tiers.values().filter(|tier| tier.checked > 0).filter_map(|tier| tier.note.as_deref());
    for note in notes.filter(|note| Some(*note) != findings.inconclusive()) {
        writeln!(out, "note: {}", escape_line(note))?;
    }
    Ok(())
}

fn print_not_checked(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    // The run that recorded this history may have checked the order of waiters, and its user needs to know why this
    // command cannot.
    let mut coverage = findings.coverage().clone();
    if coverage.lists(Guarantee::WaiterOrder) {
        let why = "a history does not show the queue, so only `quorate torture` checks it, during its run";
        coverage.rule_out(Guarantee::WaiterOrder, why);
    }
    coverage.not_checked().iter().try_for_each(|what| writeln!(out, "not checked: {what}"))
}

/// Names the standard that a history without violations has met, if that was checked.
fn standard_met(history: &History, findings: &Findings) -> Option<&'static str> {
    let is_weak = |read: &Operation| read.level.is_some_and(|level| !level.is_linearizable());
    let isolation = findings.isolation();

    if findings.status(Guarantee::Linearizability) != Status::Kept {
        None
    } else if isolation.is_relaxed() || isolation.has_lax_set() {
        // The transactions and sets need not be linearizable, so the history as a whole may not be.
        None
    } else if history.operations.iter().any(is_weak) {
        Some("The history is linearizable, apart from the reads at weaker levels.")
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
