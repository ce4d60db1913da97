//! The data that is embedded in the page.

use std::collections::BTreeSet;

use serde::Serialize;

use super::{
    comparison::{Comparison, compare, millis},
    glossary::{self, CLASSES},
    timeline::{Timeline, micros, timeline},
};
use crate::{
    Findings, History, Verdict,
    coverage::{Coverage, Guarantee, Status},
    headline::{Conclusion, Headline},
    history::{About, FinalState, Outcome},
    verdict::{GuaranteeCounts, Tier, Violation},
    words,
};

#[derive(Debug, Serialize)]
pub struct Page<'a> {
    about: &'a About,
    /// Says where the members come from that the run did not begin with as voters.
    other_members: Option<String>,
    pub verdict: Verdict,
    headline: Headline,
    /// How many of the guarantees were checked. Beside a violation, the number would only distract.
    checked: Option<String>,
    /// The standard for transactions, and the strongest one that they meet.
    standard: Option<String>,
    /// Notes on the result.
    remarks: Vec<String>,
    /// What the verdict takes for granted.
    assumed: &'a [String],
    /// Index into `violations` of the violation to show first.
    witness: Option<usize>,
    counts: Counts,
    classes: Vec<Named<'a>>,
    guarantees: Vec<Named<'a>>,
    levels: Vec<LevelRow<'a>>,
    promises: Vec<PromiseRow<'a>>,
    #[serde(skip)]
    pub coverage: &'a Coverage,
    pub comparison: Comparison,
    timeline: Timeline,
    violations: Vec<ViolationRow<'a>>,
    tiers: Vec<TierRow<'a>>,
    faults: Vec<FaultRow<'a>>,
    finals: &'a [FinalState],
}

/// Totals for the history.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub operations: usize,
    pub ok: usize,
    /// Operations that were definitely not applied.
    pub failed: usize,
    /// Operations with an unknown outcome.
    pub unknown: usize,
    pub sessions: usize,
    /// Messages received on watches.
    pub deliveries: usize,
    pub faults: usize,
    /// Faults that were observed to take effect.
    pub landed: usize,
    /// Number of observed leader changes, including re-elections of the same member.
    pub elections: usize,
}

/// A name with its explanation.
#[derive(Debug, Serialize)]
struct Named<'a> {
    name: &'a str,
    meaning: &'static str,
}

/// A row in the table of levels.
#[derive(Debug, Serialize)]
struct LevelRow<'a> {
    name: &'a str,
    meaning: &'static str,
    /// Index into `Page::classes`, if the row describes a class of operations.
    class: Option<usize>,
    /// One cell for each entry in `Page::guarantees`.
    cells: Vec<Option<Cell<'a>>>,
}

#[derive(Debug, Serialize)]
struct Cell<'a> {
    #[serde(flatten)]
    counts: &'a GuaranteeCounts,
    /// The status of the guarantee that the cell measures, if there is one.
    status: Option<Status>,
}

/// A property of watches, leases or locks that did not always hold.
#[derive(Debug, Serialize)]
struct PromiseRow<'a> {
    subject: &'a str,
    name: &'a str,
    meaning: &'static str,
    counts: &'a GuaranteeCounts,
}

#[derive(Debug, Serialize)]
struct ViolationRow<'a> {
    #[serde(flatten)]
    violation: &'a Violation,
    meaning: &'static str,
}

#[derive(Debug, Serialize)]
struct TierRow<'a> {
    name: &'a str,
    meaning: &'static str,
    took_ms: f64,
    #[serde(flatten)]
    tier: &'a Tier,
}

#[derive(Debug, Serialize)]
struct FaultRow<'a> {
    kind: &'static str,
    meaning: &'static str,
    what: &'a str,
    nodes: &'a [u64],
    /// Start time, in microseconds.
    from: u64,
    to: Option<u64>,
    landed: bool,
    breaks: Option<&'a str>,
}

impl<'a> Page<'a> {
    pub fn new(history: &'a History, findings: &'a Findings, assumed: &'a [String]) -> Page<'a> {
        let guarantees = guarantees(findings);
        let describe = |&name| Named { name, meaning: glossary::guarantee(name).1 };

        let comparison = compare(history, findings);

        Page {
            about: &history.about,
            other_members: other_members(history),
            verdict: findings.verdict(),
            headline: Conclusion::new(history, findings).headline(),
            checked: (findings.verdict() != Verdict::Violated).then(|| findings.coverage().in_words()),
            standard: findings.isolation().in_words(findings.coverage()),
            remarks: remarks(history, findings),
            assumed,
            witness: findings.witness().map(|_| 0),
            counts: counts(history),
            classes: CLASSES.iter().map(|(name, meaning)| Named { name, meaning }).collect(),
            levels: levels(history, findings, &guarantees),
            guarantees: guarantees.iter().map(describe).collect(),
            promises: promises(findings),
            coverage: findings.coverage(),
            timeline: timeline(history, findings, &comparison),
            comparison,
            violations: violations(findings),
            tiers: tiers(findings),
            faults: faults(history),
            finals: &history.finals,
        }
    }
}

/// Returns the read and write guarantees that were tested at any level.
fn guarantees(findings: &Findings) -> Vec<&'static str> {
    let at_levels = all_counts(findings).filter(|(level, name, _)| glossary::promise(level, name).is_none());
    let names: BTreeSet<&'static str> = at_levels.map(|(_, name, _)| name).collect();
    let mut names: Vec<&'static str> = names.into_iter().collect();
    names.sort_by_key(|name| (glossary::guarantee(name).0, *name));
    names
}

/// Returns a row for each class of operations in the history, and for any other level whose guarantees were
/// checked.
fn levels<'a>(history: &History, findings: &'a Findings, guarantees: &[&'static str]) -> Vec<LevelRow<'a>> {
    let used = history.operations.iter().map(glossary::class).map(|class| CLASSES[class].0);
    let mut names: Vec<&'static str> = used.collect::<BTreeSet<_>>().into_iter().collect();
    for (level, name, _) in all_counts(findings) {
        if glossary::promise(level, name).is_none() && !names.contains(&level) {
            names.push(level);
        }
    }
    names.sort_by_key(|name| (glossary::class_named(name).unwrap_or(CLASSES.len()), *name));

    let row = |name: &'static str| {
        let class = glossary::class_named(name);
        let counts = findings.guarantees.get(name);
        let cells = guarantees.iter().map(|property| {
            let status = Guarantee::of_level(name, property).map(|guarantee| findings.status(guarantee));
            Some(Cell { counts: counts?.get(property)?, status })
        });
        LevelRow { name, meaning: class.map_or("", |class| CLASSES[class].1), class, cells: cells.collect() }
    };
    names.into_iter().map(row).collect()
}

fn promises(findings: &Findings) -> Vec<PromiseRow<'_>> {
    let mut rows: Vec<(usize, PromiseRow<'_>)> = all_counts(findings)
        .filter(|(.., counts)| counts.violations > 0)
        .filter_map(|(subject, name, counts)| {
            let (position, meaning) = glossary::promise(subject, name)?;
            Some((position, PromiseRow { subject, name, meaning, counts }))
        })
        .collect();
    rows.sort_by_key(|(position, _)| *position);
    rows.into_iter().map(|(_, row)| row).collect()
}

/// Returns notes on the result: what else is inconclusive, the conditions of the servers, and weaknesses of the run.
fn remarks(history: &History, findings: &Findings) -> Vec<String> {
    let mut remarks = Vec::new();
    for (name, tier) in &findings.tiers {
        // The headline has the first reason.
        let note = tier.note.as_deref().filter(|note| Some(*note) != findings.inconclusive());
        if let (Verdict::Unknown | Verdict::Void, Some(note)) = (tier.verdict, note) {
            remarks.push(format!("Tier {name} is inconclusive: {note}."));
        }
    }

    remarks.extend(findings.servers().iter().map(|server| server.summary.clone()));

    if history.faults.is_empty() {
        remarks.push(
            "No faults were recorded, so this run says little about behaviour under faults.".to_owned(),
        );
    }
    let ineffective = history.faults.iter().filter(|fault| !fault.landed).count();
    if ineffective > 0 {
        let all = history.faults.len();
        remarks.push(format!("Faults that were not observed to take effect: {ineffective} of {all}."));
    }
    remarks
}

/// Accounts for the members beyond [`About::nodes`], if the members are numbered from 1 as in `torture`.
fn other_members(history: &History) -> Option<String> {
    let voters = history.about.nodes?;
    let in_faults = history.faults.iter().flat_map(|fault| &fault.nodes);
    let all: BTreeSet<u64> =
        in_faults.chain(history.finals.iter().map(|state| &state.node)).copied().collect();

    let (first, others): (Vec<u64>, Vec<u64>) = all.into_iter().partition(|id| *id <= voters);
    (!first.is_empty() && !others.is_empty()).then(|| {
        format!(
            "The run began with {}. It added {} as read replicas, which a fault may promote, or to replace a wiped member.",
            words::counted(voters, "voter"),
            words::members(&others)
        )
    })
}

fn all_counts(findings: &Findings) -> impl Iterator<Item = (&'static str, &'static str, &GuaranteeCounts)> {
    let levels = findings.guarantees.iter();
    levels.flat_map(|(level, counts)| counts.iter().map(|(guarantee, counts)| (*level, *guarantee, counts)))
}

/// Formats a number with commas as thousands separators.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Counts the operations, messages and faults of a history.
pub fn counts(history: &History) -> Counts {
    let mut counts = Counts {
        operations: history.operations.len(),
        deliveries: history.deliveries.len(),
        faults: history.faults.len(),
        landed: history.faults.iter().filter(|fault| fault.landed).count(),
        sessions: history.operations.iter().map(|one| one.session).collect::<BTreeSet<_>>().len(),
        ..Counts::default()
    };

    for operation in &history.operations {
        match operation.outcome {
            Outcome::Ok => counts.ok += 1,
            Outcome::Fail(_) => counts.failed += 1,
            Outcome::Unknown(_) => counts.unknown += 1,
        }
    }

    // Member 0 means that there was no leader. The first leader is not a change.
    let observed = history.leaders.iter().filter(|observed| observed.leader != 0);
    let mut leaders: Vec<(u64, u64)> = observed.map(|observed| (observed.term, observed.leader)).collect();
    leaders.dedup();
    counts.elections = leaders.len().saturating_sub(1);
    counts
}

fn violations(findings: &Findings) -> Vec<ViolationRow<'_>> {
    let row = |violation| ViolationRow { violation, meaning: glossary::anomaly(violation.anomaly) };
    findings.violations.iter().map(row).collect()
}

/// Returns the tiers in order, with `levels` last.
fn tiers(findings: &Findings) -> Vec<TierRow<'_>> {
    let nanos = |tier: &Tier| u64::try_from(tier.took.as_nanos()).unwrap_or(u64::MAX);

    let mut rows = Vec::new();
    for (name, tier) in &findings.tiers {
        rows.push(TierRow { name, meaning: glossary::tier(name), took_ms: millis(nanos(tier)), tier });
    }

    rows.sort_by_key(|row| row.name == "levels");
    rows
}

fn faults(history: &History) -> Vec<FaultRow<'_>> {
    let mut rows = Vec::new();
    for fault in &history.faults {
        // The page shows the kind separately, so the description need not repeat it.
        let kind = fault.name();
        let what = fault.what.strip_prefix(&format!("{kind}: ")).unwrap_or(&fault.what);

        rows.push(FaultRow {
            kind,
            meaning: glossary::fault(fault.kind),
            what,
            nodes: &fault.nodes,
            from: micros(fault.from),
            to: fault.to.map(micros),
            landed: fault.landed,
            breaks: fault.breaks.as_deref(),
        });
    }
    rows
}
