//! Adds the clients, the standard and the possible causes to each violation.
//!
//! One cause is called likely only with evidence from the same place and time. Otherwise, each possible one is listed.

use std::collections::{BTreeSet, HashMap};

use quorate_check::{
    History, Isolation,
    history::{Action, Nanos, Operation, nanos},
    servers,
    verdict::Violation,
};

use super::Fleet;

pub(super) fn explain(history: &History, fleet: &Fleet, isolation: &Isolation, violations: &mut [Violation]) {
    let by_index: HashMap<u64, &Operation> = history.operations.iter().map(|one| (one.index, one)).collect();
    let involved = |violation: &Violation| -> Vec<&Operation> {
        violation.operations.iter().filter_map(|index| by_index.get(index).copied()).collect()
    };
    let early_ends = violations.iter().filter(|violation| violation.anomaly == "lease-early");
    let early_ends: Vec<_> = early_ends.map(involved).collect();
    let lacks_all_keys = lacks_all_keys(history);
    let has_lost_write = violations.iter().any(|violation| violation.anomaly == "lost-write");

    for violation in violations {
        let operations = involved(violation);
        let clues = Clues {
            is_other_store: fleet.store.is_none(),
            is_on_lists: operations.iter().any(|operation| matches!(operation.action, Action::Txn { .. })),
            may_be_loss: has_lost_write,
            is_of_server: violation.tier == servers::TIER,
            lacks_all_keys,
            has_lost_own_lease: early_ends.iter().any(|end| coincides(end, &operations, nanos(fleet.ttl()))),
        };
        let Some((standard, causes)) = diagnose(violation.anomaly, &clues) else { continue };
        let standard = match isolation.standard_of(violation).filter(|_| clues.is_on_lists) {
            // A weaker standard may allow what a loss looks like, but it does not allow the loss.
            Some(_) if clues.may_be_loss && violation.anomaly != "lost-write" => {
                isolation.standard().to_string()
            }
            Some(of_transactions) => of_transactions,
            None => standard.to_owned(),
        };

        // A server's condition is seen only by its final read, which comes first. The others are writes.
        let witnesses = if clues.is_of_server { &operations[..1] } else { &operations[..] };
        let sessions: BTreeSet<u64> = witnesses.iter().map(|operation| operation.session).collect();
        let clients = Vec::from_iter(sessions.into_iter().filter_map(|session| fleet.describe(session)));
        if !clients.is_empty() {
            violation.why += &format!(". Seen by {}", clients.join(", "));
        }
        violation.why += &format!(". Standard: {standard}. {causes}");
    }
}

/// What the run knows about one violation.
#[derive(Default)]
struct Clues {
    is_other_store: bool,
    is_on_lists: bool,
    /// Whether the run has found a lost write.
    may_be_loss: bool,
    /// Whether the violation is the final condition of a server.
    is_of_server: bool,
    lacks_all_keys: bool,
    /// Whether the store ended one of the leases that the run renews itself, just when a lock passed on.
    has_lost_own_lease: bool,
}

/// Returns whether the run's own reads, after the clients have ended, found none of the keys that those wrote.
fn lacks_all_keys(history: &History) -> bool {
    let mut final_reads = history.operations.iter().filter_map(|operation| match &operation.action {
        Action::Range { found: Some(found), .. } => Some(found),
        _ => None,
    });
    final_reads.clone().next().is_some() && final_reads.all(Vec::is_empty)
}

/// Returns whether the last grant among `on_lock` came within `slack` of the operations that show a lease's `early_end`.
fn coincides(early_end: &[&Operation], on_lock: &[&Operation], slack: Nanos) -> bool {
    let grants = on_lock.iter().filter(|operation| matches!(operation.action, Action::Acquire { .. }));
    let Some(granted) = grants.map(|grant| grant.ret).max() else { return false };

    let has_begun = early_end.iter().any(|operation| operation.call <= granted.saturating_add(slack));
    has_begun && early_end.iter().any(|operation| operation.ret.saturating_add(slack) >= granted)
}

/// Returns the standard that an anomaly violates, unless that is the one of transactions, and a sentence about its cause.
fn diagnose(anomaly: &str, clues: &Clues) -> Option<(&'static str, &'static str)> {
    Some(match anomaly {
        "broken-client" | "diverged" => return None,
        "no-recovery" => (
            "recovery",
            "Possible causes: the client does not reconnect, a dead holder's lock never expires, or --client-timeout is \
             too short",
        ),
        _ if anomaly.starts_with("lease-") => {
            ("leases", "Likely cause: the store, because this lease is the test's own")
        }
        "split-brain-lock" if clues.has_lost_own_lease => (
            "mutual exclusion",
            "Likely cause: the store, which ended one of the test's own leases early at the same time",
        ),
        "split-brain-lock" => (
            "mutual exclusion",
            "Possible causes: the client's `held` trusts a flag or a failed renewal instead of the lease's deadline, its \
             `release` ends another holder's lock, or the store ended the lock early",
        ),
        "stale-token-write" => (
            "fencing",
            "Possible causes: the write has no guard, the lock is checked in a separate request, or the store ignored \
             the guard",
        ),
        "token-reuse" | "token-order" => (
            "fencing",
            "Possible causes: the token is not made together with the grant, or the store lost a grant",
        ),
        "applied-twice" => (
            "at most once",
            "Possible causes: the client repeats a write of unknown outcome or reports it as `fail`, or the store \
             applied it twice",
        ),
        "phantom-read" | "phantom" => (
            "linearizability",
            "Possible causes: the client or the store changes a value, for example its encoding, or mixes up keys",
        ),
        "stale-read" if clues.is_of_server => (
            "linearizability",
            "Possible causes: the server needs longer than --client-timeout to catch up, or has stopped replicating",
        ),
        _ if clues.is_on_lists => ("isolation", causes_on_lists(anomaly, clues)),
        _ => ("linearizability", causes_on_keys(anomaly, clues)),
    })
}

fn causes_on_keys(anomaly: &str, clues: &Clues) -> &'static str {
    match anomaly {
        "aborted-read" => {
            "Possible causes: the client reports a timeout as `fail` or `swapped: false` instead of `info`, or the store \
             applied a write that it had refused"
        }
        _ if clues.lacks_all_keys => {
            "The store under test has none of the keys. Possible causes: the client ignores QUORATE_ENDPOINTS or changes \
             the keys, or the store lost them all"
        }
        "lost-update" => {
            "Possible causes: the `cas` is not atomic, in the client or in the store, or the store lost the first write"
        }
        "lost-write" => {
            "Possible causes: the store lost a write, the client answers before the store has, or a read uses a cache or \
             an outdated copy"
        }
        _ if clues.is_other_store => {
            "Possible causes: the store lost a write or answered from an outdated copy, the client caches or repeats \
             requests, or a `cas` is not atomic"
        }
        _ => {
            "Possible causes: a read uses a cache or a weaker level, a `cas` is not atomic, or a write is repeated. If a \
             run without --client fails too, the store is at fault"
        }
    }
}

fn causes_on_lists(anomaly: &str, clues: &Clues) -> &'static str {
    match anomaly {
        "G1a" | "aborted-read" => {
            "Possible causes: the client reports an unknown outcome as `fail`, or the store shows what it has rolled back"
        }
        "duplicate-elements" => {
            "Possible causes: the client repeats a transaction, or the store applied it twice"
        }
        "lost-write" => {
            "Possible causes: the store lost a committed transaction, or the client answers before the commit"
        }
        _ if clues.may_be_loss => {
            "Possible causes: a server lost committed transactions or answered from an outdated copy, or the store \
             isolates transactions less"
        }
        _ => {
            "Possible causes: the store isolates transactions less or answered from an outdated copy, or the client does \
             not run the steps in one transaction"
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_check::format::{self, Format};

    use super::*;

    #[test]
    fn a_store_that_ends_leases_early_is_blamed_for_two_holders() {
        let cause = |has_lost_own_lease| {
            diagnose("split-brain-lock", &Clues { has_lost_own_lease, ..Clues::default() }).unwrap().1
        };
        assert!(cause(true).starts_with("Likely cause: the store") && !cause(true).contains("`held`"));
        assert!(cause(false).contains("the store") && cause(false).contains("`held`"));
    }

    #[test]
    fn a_lease_that_ends_early_at_another_time_is_no_evidence() {
        let rows = r#"{"quorate_history":1}
{"index":0,"process":0,"call":1,"ret":2,"f":"acquire","lock":"a","token":1,"outcome":"ok"}
{"index":1,"process":1,"call":3,"ret":50,"f":"acquire","lock":"a","token":2,"outcome":"ok"}
{"index":2,"process":2,"call":10,"ret":11,"f":"write","key":"before","value":"1","outcome":"ok"}
{"index":3,"process":2,"call":52,"ret":53,"f":"write","key":"near","value":"2","outcome":"ok"}
{"index":4,"process":2,"call":70,"ret":71,"f":"write","key":"after","value":"3","outcome":"ok"}
"#;
        let history = format::read(rows.as_bytes(), Format::Jsonl).unwrap();
        let [first, second, before, near, after] = &history.operations[..] else { panic!() };

        assert!(coincides(&[near], &[first, second], 5) && coincides(&[before, after], &[first, second], 5));
        assert!(!coincides(&[before], &[first, second], 5) && !coincides(&[after], &[first, second], 5));
    }

    #[test]
    fn a_lost_update_names_the_cas_on_every_store() {
        for is_other_store in [false, true] {
            let (_, causes) = diagnose("lost-update", &Clues { is_other_store, ..Clues::default() }).unwrap();
            assert!(causes.contains("`cas` is not atomic"));
        }
    }
}
