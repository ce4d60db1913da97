//! The result of a run.

pub mod coverage;
mod hostile;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io,
    path::{Path, PathBuf},
};

use quorate_check::{
    Findings, History, Isolation, Verdict,
    coverage::Coverage,
    headline::Conclusion,
    history::{Action, Operation},
    servers::{Condition, Server},
    verdict::Violation,
};
use quorate_types::json;
use serde::Serialize;

pub use self::hostile::HostileImpact;
use super::{
    Options,
    external::{Fleet, LockCounts},
    nemesis::disturbed_requests,
    recorder::{LiveStats, Tally},
    workload::count_in,
};

/// The tier of what a run finds outside its history.
const RUN_TIER: &str = "run";

/// Creates a violation that no operation in the history shows.
pub fn violation(anomaly: &'static str, why: String) -> Violation {
    Violation { tier: RUN_TIER, anomaly, level: None, why, operations: Vec::new() }
}

/// Whether the members reached the same state after all faults had ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Convergence {
    /// All members reached the same revision. Their hashes and a final read of every key are in the
    /// history.
    Converged,
    /// The members did not reach the same revision in time, which is a violation. Contains the
    /// reason.
    Diverged(String),
    /// A hash or a final read is missing. Contains the reason.
    Unverified(String),
}

/// The verdict of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// All guarantees held.
    Ok,
    /// A guarantee was violated.
    Violated,
    /// The checker could not decide.
    Unknown,
    /// The run proves nothing, because there were too few operations or too few faults had an
    /// effect.
    Void,
}

/// Counts of the reads at one level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LevelCounts {
    /// Successful reads.
    pub ok: u64,
    /// Reads that failed or timed out.
    pub failed: u64,
    /// Reads that missed a change acknowledged before they started.
    pub stale: u64,
    /// Violations of the level's guarantees.
    pub violations: u64,
    /// Violations that are excused because a fault deliberately broke an assumption behind the
    /// guarantee.
    pub excused: u64,
}

/// The summary of a run, as printed and as written to `summary.json`.
#[derive(Serialize)]
pub struct Summary {
    /// The verdict.
    pub verdict: Outcome,
    /// Why the verdict is not `ok`, and any warnings from the run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// The seed for all random choices.
    pub seed: u64,
    /// The `--threads` of the members that the run has started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub threads: Option<u16>,
    /// The number of operations.
    pub operations: u64,
    /// Operations whose outcome is unknown.
    pub unknown: u64,
    /// Injected faults.
    pub faults: u64,
    /// Faults that had a visible effect.
    pub faults_landed: u64,
    /// For each kind of fault, how many were injected and how many had an effect.
    pub faults_by_kind: BTreeMap<&'static str, (u64, u64)>,
    /// The number of violations.
    pub violations: u64,
    /// Assumptions that faults deliberately broke.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub assumptions: BTreeSet<String>,
    /// Reads by level.
    pub levels: BTreeMap<&'static str, LevelCounts>,
    /// Acknowledged increments that are missing from the unguarded counter: the cost of a lock
    /// without fencing. `None` if the workload did not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_without_fencing: Option<u64>,
    /// Acknowledged increments that are missing from the guarded counter. Each one is a violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_with_fencing: Option<u64>,
    /// The impact of hostile clients on other clients. `None` if there were no attacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostile: Option<HostileImpact>,
    /// The directory with the history, the report and the logs.
    pub out: PathBuf,
    /// The locks of the user's own clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locks: Option<LockCounts>,
    /// The final condition of each of the user's servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Server>,
    /// What the verdict does not cover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
    /// The chances that each guarantee had to fail.
    pub chances: Coverage,
    /// For each kind of fault, how many requests failed or were slow during such a fault.
    pub disturbed: BTreeMap<&'static str, u64>,
    /// The random requests that were checked outside the history.
    pub replayed: u64,
    /// The standard of transactions, and the strongest one that they meet.
    #[serde(flatten)]
    pub isolation: Isolation,
    /// Whether the run has any [`shortfalls`].
    #[serde(skip)]
    pub falls_short: bool,
    /// What the last line says. The `reasons` precede that line.
    #[serde(skip)]
    pub conclusion: Conclusion,
}

/// A run with fewer successful operations per second than this is void.
const OPERATIONS_PER_SECOND_MIN: u64 = 5;

impl Summary {
    /// Summarizes a run.
    pub fn new(
        options: &Options,
        history: &History,
        findings: &Findings,
        live: &LiveStats,
        tally: Tally,
        convergence: Convergence,
        fleet: Option<&Fleet>,
    ) -> Summary {
        let has_ended_early = tally.is_aborted || tally.is_silent;
        let void = if has_ended_early { Vec::new() } else { void_reasons(options, history, live, &tally) };
        // A faster machine helps only a run in which something has worked, and which has lasted its time.
        let falls_short =
            !has_ended_early && live.ok > 0 && !shortfalls(options, history, live, &tally).is_empty();

        // Staleness is measured in revisions, which the user's clients do not report.
        let levels = if fleet.is_some() { BTreeMap::new() } else { levels(history, findings) };
        let chances = findings.coverage().clone();

        let mut summary = Summary {
            verdict: Outcome::Ok,
            reasons: reasons(findings),
            seed: options.seed,
            threads: options.member_threads(),
            operations: history.operations.len() as u64,
            unknown: live.unknown,
            faults: live.faults,
            faults_landed: live.landed,
            faults_by_kind: tally.faults,
            violations: findings.tiers.values().map(|tier| tier.violations).sum(),
            assumptions: history.faults.iter().filter_map(|fault| fault.breaks.clone()).collect(),
            levels,
            lost_without_fencing: lost_increments(history, "/unfenced-counter"),
            lost_with_fencing: lost_increments(history, "/fenced-counter"),
            hostile: HostileImpact::measure(history, live.peak_mib),
            out: options.out.clone(),
            locks: fleet.and_then(Fleet::lock_counts),
            servers: findings.servers().to_vec(),
            not_checked: chances.not_checked(),
            chances,
            disturbed: disturbed_requests(history),
            replayed: tally.replayed,
            isolation: findings.isolation().clone(),
            falls_short,
            conclusion: Conclusion { why: None, ..Conclusion::new(history, findings) },
        };

        summary.decide(findings.verdict(), live, convergence, [tally.void, void].concat());
        summary.add_violations(tally.violations);

        // The run can fail for reasons that the checker does not see.
        summary.conclusion.violations = summary.violations;
        summary.conclusion.verdict = match summary.verdict {
            Outcome::Ok => Verdict::Ok,
            Outcome::Violated => Verdict::Violated,
            Outcome::Unknown => Verdict::Unknown,
            Outcome::Void => Verdict::Void,
        };
        summary
    }

    /// Sets the verdict. `Violated` takes precedence over `Void`, and `Void` over `Unknown`.
    fn decide(&mut self, checked: Verdict, live: &LiveStats, convergence: Convergence, void: Vec<String>) {
        let lost = self.lost_with_fencing.unwrap_or(0);
        let diverged = matches!(convergence, Convergence::Diverged(_));
        let excessive = self.hostile.as_ref().and_then(HostileImpact::excess);

        self.verdict = match checked {
            Verdict::Violated => Outcome::Violated,
            _ if diverged || lost > 0 || excessive.is_some() || !live.crashes.is_empty() => Outcome::Violated,
            _ if !void.is_empty() => Outcome::Void,
            Verdict::Void => Outcome::Void,
            Verdict::Unknown => Outcome::Unknown,
            Verdict::Ok if matches!(convergence, Convergence::Unverified(_)) => Outcome::Unknown,
            Verdict::Ok => Outcome::Ok,
        };
        self.violations +=
            u64::from(diverged) + lost + u64::from(excessive.is_some()) + live.crashes.len() as u64;

        self.reasons.extend(excessive);
        if let Convergence::Diverged(why) | Convergence::Unverified(why) = convergence {
            self.reasons.push(why);
        }
        if lost > 0 {
            self.reasons.push(format!("{lost} guarded increments were acknowledged but lost"));
        }
        self.reasons.extend(live.crashes.iter().chain(&live.warnings).cloned());
        self.reasons.extend(void);
        if self.verdict == Outcome::Void
            && self.servers.iter().any(|server| server.condition == Condition::Behind)
        {
            self.reasons.push("to give a server that is behind more time, raise --client-timeout".to_owned());
        }
    }

    fn add_violations(&mut self, violations: Vec<String>) {
        if !violations.is_empty() {
            self.verdict = Outcome::Violated;
        }
        self.violations += violations.len() as u64;
        self.reasons.extend(violations);
    }

    /// Adds the reasons that are not the checker's to the findings, so that the report has the verdict of the run.
    pub(crate) fn explain_in(&self, findings: &mut Findings) {
        // The checker's own reasons come first, and the findings have those already.
        let why = self.reasons[reasons(findings).len()..].join("; ");
        let checkers: u64 = findings.tiers.values().map(|tier| tier.violations).sum();

        match self.verdict {
            Outcome::Violated if self.violations > checkers => {
                findings.violated(violation("run-failed", why));
            }
            Outcome::Void if findings.verdict() < Verdict::Void => {
                findings.tier(RUN_TIER).add_note(why);
                findings.tier(RUN_TIER).verdict = Verdict::Void;
            }
            Outcome::Unknown if findings.verdict() == Verdict::Ok => findings.tier(RUN_TIER).undecided(why),
            _ => {}
        }
    }

    /// Writes the summary to a JSON file.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        json::write(File::create(path)?, self)
    }
}

/// Returns the reasons why the run is void, if any.
fn void_reasons(options: &Options, history: &History, live: &LiveStats, tally: &Tally) -> Vec<String> {
    let mut reasons = shortfalls(options, history, live, tally);

    let succeeded = history.operations.iter().filter(|operation| operation.is_ok());
    let active: BTreeSet<&str> = succeeded.filter_map(|operation| operation.part.as_deref()).collect();
    // Watches record deliveries, not operations.
    let parts = options.parts.iter().map(|part| part.name()).filter(|part| *part != "watch");
    let idle = parts.filter(|part| !active.contains(part));
    reasons.extend(idle.map(|part| format!("no operation in the {part} workload succeeded")));
    reasons
}

/// Returns the reasons for a void run that a busy machine can cause.
fn shortfalls(options: &Options, history: &History, live: &LiveStats, tally: &Tally) -> Vec<String> {
    let mut reasons = Vec::new();
    let ok_min = options.duration.as_secs() * OPERATIONS_PER_SECOND_MIN;
    let is_traffic = |operation: &&Operation| {
        operation.is_ok() && options.parts.iter().any(|part| operation.part.as_deref() == Some(part.name()))
    };
    let ok = history.operations.iter().filter(is_traffic).count() as u64;
    if ok < ok_min {
        reasons
            .push(format!("too little traffic: {ok} operations succeeded, but at least {ok_min} are needed"));
    }

    // The user's faults are judged one by one. The members of another store are not known.
    let has_own_members = options.endpoints.is_empty() && history.about.nodes.is_some();
    let (faults, landed) = (live.faults - tally.commands.0, live.landed - tally.commands.1);
    let wants_faults = !options.nemeses.is_empty() || options.script.is_some();
    if has_own_members && ((wants_faults && live.faults == 0) || landed * 2 < faults) {
        reasons.push(format!("too few faults had an effect: {landed} of {faults}"));
    }
    reasons
}

/// Returns why the checker's verdict is not `ok`: the shortest violation of each anomaly, gravest first, or what is inconclusive.
fn reasons(findings: &Findings) -> Vec<String> {
    let violations =
        findings.gravest().into_iter().map(|violation| format!("{}: {}", violation.anomaly, violation.why));
    violations.chain(findings.inconclusive().map(str::to_owned)).collect()
}

fn levels(history: &History, findings: &Findings) -> BTreeMap<&'static str, LevelCounts> {
    let mut levels: BTreeMap<&'static str, LevelCounts> = BTreeMap::new();
    let stale: BTreeSet<u64> = findings.staleness.iter().map(|stale| stale.operation).collect();

    for operation in &history.operations {
        let Some(level) = operation.level else { continue };
        let counts = levels.entry(level.name()).or_default();
        if operation.is_ok() {
            counts.ok += 1;
        } else {
            counts.failed += 1;
        }
        counts.stale += u64::from(stale.contains(&operation.index));
    }

    for (level, guarantees) in &findings.guarantees {
        let Some(counts) = levels.get_mut(level) else { continue };
        for tested in guarantees.values().filter(|tested| tested.promised) {
            counts.violations += tested.violations.saturating_sub(tested.excused);
            counts.excused += tested.excused;
        }
    }
    levels
}

/// Returns the number of acknowledged increments that the counter's last value does not include.
/// `None` if there were no increments or the counter was not read at the end.
fn lost_increments(history: &History, counter: &str) -> Option<u64> {
    let increments = history.operations.iter().filter(|operation| is_increment(operation, counter)).count();
    let last = history.operations.iter().rev().find_map(|operation| counter_value(operation, counter))?;
    (increments > 0).then(|| (increments as u64).saturating_sub(last))
}

fn is_increment(operation: &Operation, counter: &str) -> bool {
    let is_applied = match &operation.action {
        Action::Write { key, .. } => key.ends_with(counter),
        Action::Guarded { key, done, .. } => key.ends_with(counter) && *done == Some(true),
        _ => false,
    };
    is_applied && operation.is_ok()
}

/// Returns the counter's value if the operation is a range read that found the counter, such as one of the
/// reads at the end of the run.
fn counter_value(operation: &Operation, counter: &str) -> Option<u64> {
    let Action::Range { found: Some(found), .. } = &operation.action else { return None };
    let (_, found) = found.iter().find(|(key, _)| key.ends_with(counter))?;
    count_in(&found.value)
}
