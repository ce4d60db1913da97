//! The verdict in one line. `check`, `torture`, the report and the playground all show these words.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use quorate_types::Level;
use serde::Serialize;

use crate::{Findings, History, Verdict, history::Fault, words};

/// Maximum number of faults that a headline names.
const FAULTS_MAX: usize = 3;

/// What a headline is made of.
#[derive(Clone, Debug, Default)]
pub struct Conclusion {
    /// The verdict of the check.
    pub verdict: Verdict,
    /// The number of operations, if the headline should state it.
    pub operations: Option<u64>,
    /// The number of violations, without the excused ones.
    pub violations: u64,
    /// Why the verdict is unknown or void, if the headline should say so.
    pub why: Option<String>,
    /// The violations that do not affect the verdict.
    pub excused: Excused,
}

/// The violations that a faulty clock explains.
#[derive(Clone, Debug, Default)]
pub struct Excused {
    /// For each level that relies on a lease, the number of its reads that missed a write to their own keys.
    stale_reads: BTreeMap<&'static str, u64>,
    /// For each other level, the number of reads that were older than their responses said.
    understated: BTreeMap<&'static str, u64>,
    /// The number of violations at each remaining level, and of leases and locks.
    others: BTreeMap<&'static str, u64>,
    /// The descriptions of the faults.
    faults: BTreeSet<String>,
}

/// The faults that a check has accepted as excuses, and the reads that needed one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Excuses {
    faults: BTreeSet<String>,
    /// The conditions that those faults break.
    pub broken: BTreeSet<String>,
    pub reads: HashSet<u64>,
}

/// A verdict in words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Headline {
    /// The verdict in one word.
    pub label: Label,
    /// What was found, as a phrase that follows the label.
    pub text: String,
}

/// The first word of a headline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Label {
    /// Every guarantee that was checked has held.
    Ok,
    /// The check has passed, but only because a faulty clock excuses its violations.
    Excused,
    /// See [`Verdict::Unknown`].
    Unknown,
    /// See [`Verdict::Void`].
    Void,
    /// See [`Verdict::Violated`].
    Violated,
}

impl Label {
    /// Returns the label as a terminal shows it.
    pub fn name(self) -> &'static str {
        match self {
            Label::Ok => "ok",
            Label::Excused => "excused",
            Label::Unknown => "unknown",
            Label::Void => "void",
            Label::Violated => "VIOLATED",
        }
    }
}

impl Conclusion {
    /// Summarizes the findings of a check.
    pub fn new(history: &History, findings: &Findings) -> Conclusion {
        Conclusion {
            verdict: findings.verdict(),
            operations: Some(history.operations.len() as u64),
            violations: findings.tiers.values().map(|tier| tier.violations).sum(),
            why: findings.inconclusive().map(str::to_owned),
            excused: Excused::new(history, findings),
        }
    }

    /// Words the verdict.
    pub fn headline(&self) -> Headline {
        let operations = self.operations.map(|count| words::counted(count, "operation"));
        let scope = operations.map(|operations| format!(" in {operations}")).unwrap_or_default();
        let why = self.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let excused = self.excused.in_words();

        let (label, mut text) = match (self.verdict, &excused) {
            (Verdict::Ok, None) => (Label::Ok, format!("no violations{scope}")),
            (Verdict::Ok, Some(excused)) => {
                let text = format!("{excused}. There were no other violations{scope}");
                return Headline { label: Label::Excused, text };
            }
            (Verdict::Unknown, _) => (Label::Unknown, format!("the check is incomplete{why}")),
            (Verdict::Void, _) => (Label::Void, format!("the history proves too little{why}")),
            (Verdict::Violated, _) => {
                (Label::Violated, words::counted(self.violations, "violation") + &scope)
            }
        };

        if let Some(excused) = excused {
            text += &format!(". Excused: {excused}");
        }
        Headline { label, text }
    }
}

impl Excused {
    fn new(history: &History, findings: &Findings) -> Excused {
        let stale = findings.staleness.iter().map(|stale| stale.operation);
        let stale: HashSet<u64> = stale.filter(|read| findings.excuses.reads.contains(read)).collect();

        let mut stale_reads = BTreeMap::new();
        for read in history.operations.iter().filter(|read| stale.contains(&read.index)) {
            if let Some(level @ (Level::Lease | Level::LeaseOrIndex)) = read.level {
                *stale_reads.entry(level.name()).or_default() += 1;
            }
        }

        // One operation often violates several guarantees of its level, so only the highest count is used.
        let (mut understated, mut others) = (BTreeMap::new(), BTreeMap::new());
        for (subject, guarantees) in
            findings.guarantees.iter().filter(|(it, _)| !stale_reads.contains_key(*it))
        {
            let most = guarantees.values().map(|counts| counts.excused).max();
            let is_age = guarantees.get("stated-bound").map(|counts| counts.excused) == most;
            let kind = if is_age { &mut understated } else { &mut others };
            kind.extend(most.filter(|count| *count > 0).map(|count| (*subject, count)));
        }

        Excused { stale_reads, understated, others, faults: findings.excuses.faults.clone() }
    }

    /// Adds what was excused in another part of the same history.
    pub fn add(&mut self, other: Excused) {
        for (level, count) in other.stale_reads {
            *self.stale_reads.entry(level).or_default() += count;
        }
        for (level, count) in other.understated {
            *self.understated.entry(level).or_default() += count;
        }
        for (subject, count) in other.others {
            *self.others.entry(subject).or_default() += count;
        }
        self.faults.extend(other.faults);
    }

    /// Returns `None` if nothing was excused.
    fn in_words(&self) -> Option<String> {
        let stale = self.stale_reads.iter();
        let mut found = Vec::from_iter(
            stale.map(|(level, count)| words::counted(*count, &format!("stale `{level}` read"))),
        );
        found.extend(total(&self.understated, "understated age"));
        found.extend(total(&self.others, "violation"));
        if found.is_empty() {
            return None;
        }

        let mut faults = Vec::from_iter(self.faults.iter().take(FAULTS_MAX).cloned());
        if self.faults.len() > FAULTS_MAX {
            faults.push(format!("and {} more", self.faults.len() - FAULTS_MAX));
        }
        Some(format!("{} under a faulty clock ({})", words::listed(&found), faults.join("; ")))
    }
}

/// Words the sum of the counts, as in "3 violations for `leases`, `locks`". Returns `None` if there are none.
fn total(counts: &BTreeMap<&str, u64>, noun: &str) -> Option<String> {
    let subjects = Vec::from_iter(counts.keys().map(|subject| format!("`{subject}`")));
    let sum = words::counted(counts.values().sum(), noun);
    (!counts.is_empty()).then(|| format!("{sum} for {}", subjects.join(", ")))
}

impl Excuses {
    /// Notes that this fault has excused a violation.
    pub fn accept(&mut self, fault: &Fault) {
        let description = match &fault.nodes[..] {
            _ if !fault.what.is_empty() => fault.what.clone(),
            [] => format!("the fault at {:.1} s", fault.from as f64 / 1e9),
            nodes => words::members(nodes),
        };
        self.faults.insert(description);
        self.broken.extend(fault.breaks.clone());
    }
}
