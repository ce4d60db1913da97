//! The tier `client`. The checker needs revisions to find a repeated write or a missing guard, and the answers of
//! the user's clients have none. These checks use the keys' final versions and real time instead.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_check::{
    Findings, History, Verdict,
    history::{Action, Operation, Outcome},
    verdict::Violation,
};

use super::{Breach, Fleet};

const TIER: &str = "client";

pub(super) fn check(history: &History, fleet: &Fleet, findings: &mut Findings) {
    findings.tier(TIER).checked = history.operations.len() as u64;
    check_coverage(history, findings);
    if let Some(why) = fleet.slow_start.get() {
        void(findings, why.clone());
    }
    if let Some(Breach { why, operation }) = fleet.breach.get() {
        findings.violated(violation("broken-client", why.clone(), Vec::from_iter(*operation)));
    }
    check_versions(history, findings);
    check_guards(history, findings);
    let sessions = fleet.sessions.lock();
    let is_elsewhere = has_written_elsewhere(history);
    findings.violations.iter_mut().for_each(|violation| explain(violation, history, &sessions, is_elsewhere));
}

/// Returns whether the run's own reads, after the clients have ended, found none of the keys that those wrote.
fn has_written_elsewhere(history: &History) -> bool {
    let mut final_reads = history.operations.iter().filter_map(|operation| match &operation.action {
        Action::Range { found: Some(found), .. } => Some(found),
        _ => None,
    });
    final_reads.clone().next().is_some() && final_reads.all(Vec::is_empty)
}

/// Adds the clients, the standard and the likely cause to a violation.
fn explain(
    violation: &mut Violation,
    history: &History,
    sessions: &BTreeMap<u64, usize>,
    is_elsewhere: bool,
) {
    let (standard, cause) = match violation.anomaly {
        "broken-client" | "diverged" => return,
        "split-brain-lock" => (
            "mutual exclusion",
            "`held` trusts a flag or a failed renewal instead of the lease's deadline, or `release` ends another holder's lock",
        ),
        "stale-token-write" => {
            ("fencing", "the write has no guard, or the lock is checked in a separate request")
        }
        "token-reuse" | "token-order" => ("fencing", "the token is not the revision of the lock's key"),
        "applied-twice" => ("at most once", "a write of unknown outcome is repeated, or reported as `fail`"),
        "aborted-read" => {
            ("linearizability", "a timeout is reported as `fail` or `swapped: false`, instead of `info`")
        }
        "no-recovery" => (
            "recovery",
            "the client does not reconnect, a dead holder's lock never expires, or --client-timeout is too short",
        ),
        _ if is_elsewhere => (
            "linearizability",
            "the store under test has none of the keys, so the client ignores QUORATE_ENDPOINTS or changes the keys",
        ),
        "lost-write" => (
            "linearizability",
            "a write is acknowledged before the store has applied it, or a read uses a cache or a weaker level",
        ),
        _ => (
            "linearizability",
            "a read uses a cache or a weaker level, a `cas` is not atomic, or a write is repeated",
        ),
    };
    let involved =
        history.operations.iter().filter(|operation| violation.operations.contains(&operation.index));
    let clients: BTreeSet<_> = involved.filter_map(|operation| sessions.get(&operation.session)).collect();
    let clients: String = clients.iter().map(|number| format!("client {number}, ")).collect();
    violation.why += &format!(" ({clients}standard: {standard}). Likely cause: {cause}");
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
            Action::Acquire { .. } => "acquire",
            Action::Renew { .. } => "held",
            Action::Release { .. } => "release",
            _ => continue,
        };
        if operation.is_ok() || !outcomes.contains_key(name) {
            outcomes.insert(name, &operation.outcome);
        }
    }
    for (name, outcome) in outcomes {
        if let Outcome::Fail(error) | Outcome::Unknown(error) = outcome {
            void(findings, format!("no `{name}` succeeded (the first error: {error})"));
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
                let excess = pairs.iter().filter_map(|(key, found)| {
                    excess(key, found.version, &writes.remove(&**key)?, operation)
                });
                excess.for_each(|violation| findings.violated(violation));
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
            Some(violation(
                "applied-twice",
                why,
                vec![writes.first()?.index, writes.last()?.index, read.index],
            ))
        }
    }
}

/// Reports guarded writes that were applied although the lock had passed to another client before they began.
fn check_guards(history: &History, findings: &mut Findings) {
    let mut grants: HashMap<&str, BTreeMap<u64, &Operation>> = HashMap::new();
    for operation in &history.operations {
        match &operation.action {
            Action::Acquire { lock, token: Some(token), .. } => {
                grants.entry(lock).or_default().entry(*token).or_insert(operation);
            }
            Action::Guarded { lock, token, done: Some(true), .. } => {
                let mut later = grants.entry(lock).or_default().range(token..);
                if let Some((higher, grant)) =
                    later.find(|(other, grant)| *other > token && grant.ret < operation.call)
                {
                    let why = format!(
                        "operation {} wrote with token {token} for {lock} after operation {} got token {higher}",
                        operation.index, grant.index
                    );
                    findings.violated(violation(
                        "stale-token-write",
                        why,
                        vec![grant.index, operation.index],
                    ));
                }
            }
            _ => {}
        }
    }
}
