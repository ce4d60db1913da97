//! Counts how often each guarantee in tier T4 was tested and violated.

use super::{
    Findings,
    coverage::Guarantee,
    history::{Fault, Nanos},
    verdict::{Violation, Worst},
};

pub(super) const TIER: &str = "t4";

/// Records results for the guarantees of one subject: `watches`, `leases` or `locks`. In
/// [`Findings::guarantees`], the subject takes the place of a level.
pub(super) struct Promises<'a> {
    pub findings: &'a mut Findings,
    pub faults: &'a [Fault],
    pub subject: &'static str,
}

pub(super) struct Broken {
    pub anomaly: &'static str,
    pub why: String,
    /// Indices of the operations that prove the violation.
    pub operations: Vec<u64>,
    /// The time span in which the guarantee relied on bounded clock drift; `None` if it does not rely
    /// on clocks.
    pub clock: Option<(Nanos, Nanos)>,
}

impl Promises<'_> {
    /// Counts tests of a guarantee.
    pub fn checked(&mut self, guarantee: &'static str, count: u64) {
        if count > 0 {
            let counts = self.findings.counts(self.subject, guarantee);
            counts.promised = true;
            counts.checked += count;
            self.findings.tier(TIER).checked += count;
        }
    }

    /// Counts situations in which a faulty store would have violated a guarantee.
    pub fn chances(&mut self, guarantee: Guarantee, count: u64) {
        self.findings.coverage.add(guarantee, count);
    }

    /// Records rows that these guarantees could not judge. See [`Coverage::lacks`](crate::coverage::Coverage::lacks).
    pub fn lacks(&mut self, guarantees: &[Guarantee], count: usize, row: &'static str, field: &'static str) {
        self.findings.coverage.lacks(guarantees, count, row, field);
    }

    /// Records a violation. If a fault broke the assumption about clock rates during the span in
    /// [`Broken::clock`], the violation is excused: it is counted, but does not affect the verdict.
    pub fn broken(&mut self, guarantee: &'static str, broken: Broken) {
        let excuse = broken.clock.and_then(|(from, to)| excuse(self.faults, from, to));
        let Broken { anomaly, why, operations, .. } = broken;

        let counts = self.findings.counts(self.subject, guarantee);
        counts.promised = true;
        counts.violations += 1;
        let worst =
            Worst { operations: operations.clone(), why: why.clone(), stale_ms: 0, stale_revisions: 0 };
        counts.worst.get_or_insert(worst);

        match excuse {
            Some(fault) => {
                counts.excused += 1;
                counts.assumption.clone_from(&fault.breaks);
                self.findings.excused(anomaly, None, fault);
            }
            None => self.findings.violated(Violation { tier: TIER, anomaly, level: None, why, operations }),
        }
    }
}

/// Returns a fault that broke an assumption between `from` and `to`.
fn excuse(faults: &[Fault], from: Nanos, to: Nanos) -> Option<&Fault> {
    let meanwhile = |fault: &&Fault| fault.from <= to && fault.to.is_none_or(|end| end >= from);
    faults.iter().filter(meanwhile).find(|fault| fault.breaks.is_some())
}
