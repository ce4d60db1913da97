//! The result of a check.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use quorate_types::Level;
use serde::Serialize;

use super::{
    coverage::{Coverage, Guarantee, Status},
    gravity,
    headline::Excuses,
    history::{Fault, Nanos},
    isolation::{Isolation, Ruling},
    servers::Servers,
};

/// Overall result of a check or a tier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// No guarantee was violated.
    #[default]
    Ok,
    /// The check was inconclusive, for example because a search timed out. No violations were
    /// found.
    Unknown,
    /// The history proves nothing, for example because no operation succeeded.
    Void,
    /// A guarantee was violated.
    Violated,
}

/// Everything that a check found.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Results by tier (`t0` to `t4`, `levels` and `servers`).
    pub tiers: BTreeMap<&'static str, Tier>,
    /// Counts of tests and violations, by level (or `watches`, `leases`, `locks`) and then by guarantee.
    pub guarantees: BTreeMap<&'static str, BTreeMap<&'static str, GuaranteeCounts>>,
    /// Violations, the gravest first. There are at most [`VIOLATIONS_MAX`] for each anomaly and level.
    pub violations: Vec<Violation>,
    /// Staleness of each read that missed an acknowledged change to its keys.
    pub staleness: Vec<Staleness>,
    pub(crate) coverage: Coverage,
    pub(crate) isolation: Isolation,
    pub(crate) excuses: Excuses,
    pub(crate) servers: Servers,
    /// The indices of the reads at the levels that rely on a lease.
    pub(crate) lease_reads: HashSet<u64>,
}

/// Maximum number of violations kept for each anomaly and level. The rest are only counted.
pub const VIOLATIONS_MAX: usize = 20;

/// Result of one tier.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Tier {
    /// Verdict of this tier.
    pub verdict: Verdict,
    /// Number of operations, keys or events checked.
    pub checked: u64,
    /// Number of violations found, including those that were not kept.
    pub violations: u64,
    /// Why the tier was skipped or undecided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Run time.
    #[serde(skip)]
    pub took: Duration,
}

/// A violated guarantee, with the operations that prove it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// Tier that found it.
    pub tier: &'static str,
    /// Established name of the anomaly: `stale-read`, `lost-update`, `G-single`, `watch-gap`, …
    pub anomaly: &'static str,
    /// Consistency level of the read, if the violation concerns one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<&'static str>,
    /// A human-readable explanation, shown alongside the operations.
    pub why: String,
    /// Indices of the operations that prove the violation, as few as possible.
    pub operations: Vec<u64>,
}

/// How often a guarantee was tested at a level, and how often it was violated.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct GuaranteeCounts {
    /// Whether the level promises this guarantee. If it does not, violations are counted only for
    /// comparison and do not affect the verdict.
    pub promised: bool,
    /// Operations tested.
    pub checked: u64,
    /// Operations for which the guarantee did not hold.
    pub violations: u64,
    /// Violations that occurred while an assumption of the guarantee was deliberately broken, for
    /// example by excessive clock drift. They do not affect the verdict.
    pub excused: u64,
    /// The assumption that was broken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assumption: Option<String>,
    /// The worst violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worst: Option<Worst>,
}

/// The worst violation of a guarantee at a level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Worst {
    /// Indices of the operations that prove it, starting with the read.
    pub operations: Vec<u64>,
    /// A human-readable explanation.
    pub why: String,
    /// Staleness of the read in milliseconds, rounded.
    pub stale_ms: u64,
    /// Number of changes to its keys that the read missed.
    pub stale_revisions: u64,
}

/// How stale a read was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// Index of the read.
    pub operation: u64,
    /// Time from the acknowledgement of the first missed change to the call of the read.
    pub stale: Nanos,
    /// Number of missed changes to its keys.
    pub revisions: u64,
    /// Index of the operation that made the first missed change, if known.
    pub writer: Option<u64>,
}

impl Tier {
    /// Appends a note to the existing ones.
    pub fn add_note(&mut self, note: impl Into<String>) {
        let notes = self.note.take().into_iter().chain([note.into()]).collect::<Vec<_>>();
        self.note = Some(notes.join("; "));
    }

    /// Records that a check was inconclusive, and why.
    pub fn undecided(&mut self, why: impl Into<String>) {
        self.verdict = self.verdict.max(Verdict::Unknown);
        self.add_note(why);
    }

    /// Like [`Tier::undecided`], for a reason that many anomalies can share.
    pub(crate) fn undecided_once(&mut self, why: &str) {
        if !self.note.as_ref().is_some_and(|note| note.contains(why)) {
            self.undecided(why);
        }
    }
}

impl Findings {
    /// Returns the worst verdict of all tiers.
    pub fn verdict(&self) -> Verdict {
        self.tiers.values().map(|tier| tier.verdict).max().unwrap_or_default()
    }

    /// Returns how many chances each guarantee had to fail.
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Returns the status of a guarantee.
    pub fn status(&self, guarantee: Guarantee) -> Status {
        self.coverage.status(guarantee, self.verdict())
    }

    /// Returns the coverage, to add what a recorder knows beyond its history.
    pub fn coverage_mut(&mut self) -> &mut Coverage {
        &mut self.coverage
    }

    /// Returns how the transactions compare with the standards.
    pub fn isolation(&self) -> &Isolation {
        &self.isolation
    }

    /// Returns why the verdict is [`Verdict::Unknown`] or [`Verdict::Void`]; `None` for the others.
    pub fn inconclusive(&self) -> Option<&str> {
        let verdict = self.verdict();
        let tier = self.tiers.values().find(|tier| tier.verdict == verdict)?;
        tier.note.as_deref().filter(|_| matches!(verdict, Verdict::Unknown | Verdict::Void))
    }

    /// Returns the entry for a tier, creating it if necessary.
    pub fn tier(&mut self, name: &'static str) -> &mut Tier {
        self.tiers.entry(name).or_default()
    }

    /// Records an anomaly. It counts as a violation unless the standard for transactions allows it, or may allow it.
    pub fn violated(&mut self, violation: Violation) {
        match self.isolation.judge(&violation) {
            Ruling::Forbidden => self.add(violation),
            Ruling::Allowed => self.isolation.allow(violation),
            Ruling::Undecided => {
                let why = format!(
                    "the transactions are not strictly serializable, and {} can be checked only for \
                     transactions over lists that no other operation uses",
                    self.isolation.standard()
                );
                self.tier(violation.tier).undecided_once(&why);
            }
        }
    }

    fn add(&mut self, violation: Violation) {
        self.blame(&violation);

        let tier = self.tier(violation.tier);
        tier.violations += 1;
        tier.verdict = Verdict::Violated;

        let same_kind =
            |other: &&Violation| other.anomaly == violation.anomaly && other.level == violation.level;
        if self.violations.iter().filter(same_kind).count() < VIOLATIONS_MAX {
            let rank = |violation: &Violation| gravity::rank(violation, &self.isolation);
            let at = self.violations.partition_point(|other| rank(other) <= rank(&violation));
            self.violations.insert(at, violation);
        }
    }

    /// Gives the guarantee that the violation breaks its status.
    fn blame(&mut self, violation: &Violation) {
        let is_of_transactions = self.isolation.weakest_violated(violation).is_some();
        if is_of_transactions {
            self.coverage.breach(Guarantee::of_transactions(self.isolation.standard()), Status::Violated);
        }

        // A search for an order does not state the level of the read that it could not place.
        let has_lease_read = violation.operations.iter().any(|index| self.lease_reads.contains(index));
        let level = violation.level.or(has_lease_read.then_some(Level::Lease.name()));
        if (level.is_some() || !is_of_transactions)
            && let Some(guarantee) = Guarantee::violated_by(violation.anomaly, level)
        {
            self.coverage.breach(guarantee, Status::Violated);
        }
    }

    /// Records an anomaly that a faulty clock explains. It does not affect the verdict.
    pub(crate) fn excused(&mut self, anomaly: &str, level: Option<&str>, fault: &Fault) {
        self.excuses.accept(fault);
        if let Some(guarantee) = Guarantee::violated_by(anomaly, level) {
            self.coverage.breach(guarantee, Status::Excused);
        }
    }

    /// Returns the counts for a guarantee at a level, creating them if necessary.
    pub fn counts(&mut self, level: &'static str, guarantee: &'static str) -> &mut GuaranteeCounts {
        self.guarantees.entry(level).or_default().entry(guarantee).or_default()
    }

    /// Returns the gravest violation.
    pub fn witness(&self) -> Option<&Violation> {
        self.violations.first()
    }

    /// Returns one violation of each anomaly, the gravest first.
    pub fn gravest(&self) -> Vec<&Violation> {
        let mut anomalies = HashSet::new();
        self.violations.iter().filter(|violation| anomalies.insert(violation.anomaly)).collect()
    }
}
