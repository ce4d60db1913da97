//! The tier `client`. The checker needs revisions to find a repeated write, and the answers of the user's clients have
//! none. This tier uses the keys' final versions instead, and also checks that the clients and servers kept answering.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_check::{
    Findings, History, Verdict,
    history::{Action, Nanos, Operation, Outcome},
    servers::Condition,
    verdict::Violation,
};

use super::{Breach, Fleet, causes};

const TIER: &str = "client";

pub(super) fn check(history: &History, fleet: &Fleet, findings: &mut Findings) {
    findings.tier(TIER).checked = history.operations.len() as u64;
    check_coverage(history, findings);
    if let Some(why) = fleet.failed_start.get() {
        void(findings, why.clone());
    }
    if let Some(Breach { why, operation }) = fleet.breach.get() {
        findings.violated(violation("broken-client", why.clone(), Vec::from_iter(*operation)));
    }
    check_silent_servers(history, fleet, findings);
    check_versions(history, findings);

    let isolation = findings.isolation().clone();
    causes::explain(history, fleet, &isolation, &mut findings.violations);
}

pub(super) fn violation(anomaly: &'static str, why: String, operations: Vec<u64>) -> Violation {
    Violation { tier: TIER, anomaly, level: None, why, operations }
}

/// Makes the tier void, unless a client has already violated it.
fn void(findings: &mut Findings, why: String) {
    let tier = findings.tier(TIER);
    if tier.verdict != Verdict::Violated {
        tier.verdict = Verdict::Void;
    }
    tier.add_note(why);
}

/// Makes the run void if some kind of request never succeeded. Only guarded writes are optional.
fn check_coverage(history: &History, findings: &mut Findings) {
    let mut outcomes: BTreeMap<&str, &Outcome> = BTreeMap::new();
    for operation in &history.operations {
        let name = match operation.action {
            Action::Read { .. } => "read",
            Action::Write { .. } => "write",
            Action::Cas { .. } => "cas",
            Action::Txn { .. } => "txn",
            Action::Acquire { .. } => "acquire",
            Action::Renew { .. } => "held",
            Action::Release { .. } => "release",
            _ => continue,
        };

        // A success replaces an error, but an error replaces nothing, so the first one is reported.
        if operation.is_ok() || !outcomes.contains_key(name) {
            outcomes.insert(name, &operation.outcome);
        }
    }

    for (name, outcome) in outcomes {
        if let Outcome::Fail(error) | Outcome::Unknown(error) = outcome {
            let why = format!(
                "no `{name}` succeeded (the first error: {error}): fix that, or choose a --workload without it"
            );
            void(findings, why);
        }
    }
}

/// Declares the servers broken that answered reads before the first fault, but not at the end.
fn check_silent_servers(history: &History, fleet: &Fleet, findings: &mut Findings) {
    let first_fault = history.faults.iter().map(|fault| fault.from).min().unwrap_or(Nanos::MAX);
    let is_early_read = |read: &&Operation| {
        let is_read =
            matches!(read.action, Action::Read { .. } | Action::Txn { .. }) && read.written_keys().is_empty();
        is_read && read.is_ok() && read.ret < first_fault
    };
    let reads = history.operations.iter().filter(is_early_read);
    let early: BTreeSet<u64> = reads.filter_map(|read| fleet.member_of(read.session)).collect();

    let members = findings.servers().iter().filter_map(|server| Some((server.member?, server.condition)));
    let (silent, answering): (Vec<_>, Vec<_>) =
        members.partition(|(_, condition)| *condition == Condition::NotChecked);

    // If only the leader answers reads, a former leader is right to refuse them once another server has taken over.
    if answering.iter().all(|(member, _)| early.contains(member)) {
        for (member, _) in silent.into_iter().filter(|(member, _)| early.contains(member)) {
            findings.declare_broken(member);
        }
    }
}

/// Reports the keys that were changed more often than their writes can explain.
fn check_versions(history: &History, findings: &mut Findings) {
    let mut writes: HashMap<&str, Vec<&Operation>> = HashMap::new();
    for operation in &history.operations {
        match &operation.action {
            _ if matches!(operation.outcome, Outcome::Fail(_)) => {}
            Action::Write { key, .. }
            | Action::Cas { key, swapped: Some(true) | None, .. }
            | Action::Guarded { key, done: Some(true) | None, .. } => {
                writes.entry(key).or_default().push(operation)
            }
            // These are the run's own reads, after the clients have ended.
            Action::Range { found: Some(pairs), .. } => {
                for (key, found) in pairs {
                    // The writes are removed, so that a key which is read again is reported only once.
                    let Some(writes) = writes.remove(&**key) else { continue };
                    if let Some(violation) = excess(key, found.version, &writes, operation) {
                        findings.violated(violation);
                    }
                }
            }
            _ => {}
        }
    }
}

fn excess(key: &str, version: u64, writes: &[&Operation], read: &Operation) -> Option<Violation> {
    match writes {
        _ if version <= writes.len() as u64 => None,
        [write] => {
            let why = format!("operation {} wrote {key} once, but was applied {version} times", write.index);
            Some(violation("applied-twice", why, vec![write.index, read.index]))
        }
        _ => {
            let why = format!(
                "{key} was changed {version} times by at most {} writes: one was applied twice, or was reported as \
                 not applied",
                writes.len()
            );
            let operations = vec![writes.first()?.index, writes.last()?.index, read.index];
            Some(violation("applied-twice", why, operations))
        }
    }
}
