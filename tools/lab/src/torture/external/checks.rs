//! The tier `client`. The checker needs revisions to find a repeated write or a missing guard, and the answers of
//! the user's clients have none. These checks use the keys' final versions and real time instead.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_check::{
    Findings, History, Verdict,
    coverage::Guarantee,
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
    let late_writes = check_guards(history, findings);
    if fleet.store.is_none() {
        // In other runs, only the locks that the run has moved itself count, which is the harder test.
        findings.coverage_mut().add(Guarantee::Fencing, late_writes);
    }

    let clues = Clues {
        is_other_store: fleet.store.is_none(),
        has_written_elsewhere: has_written_elsewhere(history),
        has_lost_own_lease: findings.violations.iter().any(|violation| violation.anomaly == "lease-early"),
    };
    for violation in &mut findings.violations {
        explain(violation, history, &fleet.sessions.lock(), &clues);
    }
}

/// What the run knows about who is at fault.
#[derive(Default)]
struct Clues {
    is_other_store: bool,
    has_written_elsewhere: bool,
    /// Whether the store has ended one of the leases that the run renews itself.
    has_lost_own_lease: bool,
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
fn explain(violation: &mut Violation, history: &History, sessions: &BTreeMap<u64, usize>, clues: &Clues) {
    let Some((standard, cause)) = diagnose(violation.anomaly, clues) else { return };
    let involved =
        history.operations.iter().filter(|operation| violation.operations.contains(&operation.index));
    let clients: BTreeSet<_> = involved.filter_map(|operation| sessions.get(&operation.session)).collect();
    let clients: String = clients.iter().map(|number| format!("client {number}, ")).collect();
    violation.why += &format!(" ({clients}standard: {standard}). Likely cause: {cause}");
}

/// Returns the standard that an anomaly violates, and its likely cause.
fn diagnose(anomaly: &str, clues: &Clues) -> Option<(&'static str, &'static str)> {
    Some(match anomaly {
        "broken-client" | "diverged" => return None,
        _ if anomaly.starts_with("lease-") => ("leases", "the store, because this lease is the test's own"),
        "split-brain-lock" if clues.has_lost_own_lease => {
            ("mutual exclusion", "the store, which also ended the test's own leases early")
        }
        "split-brain-lock" => (
            "mutual exclusion",
            "`held` trusts a flag or a failed renewal instead of the lease's deadline, `release` ends another \
             holder's lock, or the store ended the lock early",
        ),
        "stale-token-write" => (
            "fencing",
            "the write has no guard, the lock is checked in a separate request, or the store ignored the guard",
        ),
        "token-reuse" | "token-order" => {
            ("fencing", "the token is not made together with the grant, or the store lost a grant")
        }
        "applied-twice" => ("at most once", "a write of unknown outcome is repeated, or reported as `fail`"),
        "aborted-read" => {
            ("linearizability", "a timeout is reported as `fail` or `swapped: false`, instead of `info`")
        }
        "no-recovery" => (
            "recovery",
            "the client does not reconnect, a dead holder's lock never expires, or --client-timeout is too short",
        ),
        _ if clues.is_other_store => (
            "linearizability",
            "the store lost a write or answered from an outdated copy, unless the client caches or repeats requests",
        ),
        _ if clues.has_written_elsewhere => (
            "linearizability",
            "the store under test has none of the keys, so the client ignores QUORATE_ENDPOINTS or changes the keys",
        ),
        "lost-write" => (
            "linearizability",
            "a write is acknowledged before the store has applied it, a read uses a cache or a weaker level, or the \
             store lost the write",
        ),
        _ => (
            "linearizability",
            "a read uses a cache or a weaker level, a `cas` is not atomic, or a write is repeated. If a run without \
             --client fails too, the store is at fault",
        ),
    })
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
            void(
                findings,
                format!(
                    "no `{name}` succeeded (the first error: {error}): fix that, or choose a --workload without it"
                ),
            );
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
/// Returns how many writes came that late, whether or not they were applied.
fn check_guards(history: &History, findings: &mut Findings) -> u64 {
    let mut late_writes = 0;
    let mut grants: HashMap<&str, BTreeMap<u64, &Operation>> = HashMap::new();
    for operation in &history.operations {
        match &operation.action {
            Action::Acquire { lock, token: Some(token), .. } => {
                grants.entry(lock).or_default().entry(*token).or_insert(operation);
            }
            Action::Guarded { lock, token, done: Some(done), .. } => {
                let mut later = grants.entry(lock).or_default().range(token..);
                let moved = later.find(|(other, grant)| *other > token && grant.ret < operation.call);
                late_writes += u64::from(moved.is_some());
                if let Some((higher, grant)) = moved.filter(|_| *done) {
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
    late_writes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_ends_leases_early_is_blamed_for_two_holders() {
        let cause = |has_lost_own_lease| {
            diagnose("split-brain-lock", &Clues { has_lost_own_lease, ..Clues::default() }).unwrap().1
        };
        assert!(cause(true).starts_with("the store") && !cause(true).contains("`held`"));
        assert!(cause(false).contains("the store") && cause(false).contains("`held`"));
    }
}
