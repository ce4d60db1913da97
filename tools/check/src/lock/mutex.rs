//! Locks without tokens or leases, such as Jepsen's mutex. They are held until they are released.

use super::queue;
use crate::{
    coverage::Guarantee,
    history::{Action, Nanos, Operation, Outcome},
    linear::mutex::{self, Answer},
    options::Job,
    promises::{Broken, Promises, TIER},
};

/// Returns true if no call on the lock carries a token or a lease deadline.
pub fn is_mutex(calls: &[&Operation]) -> bool {
    calls.iter().all(|call| {
        matches!(
            call.action,
            Action::Acquire { token: None, sure_until: None, .. } | Action::Release { token: 0, .. }
        )
    })
}

/// Checks that the lock was acquired only while it was free, and released only while it was held. A
/// failed release has no effect.
pub fn check(name: &str, mut calls: Vec<&Operation>, job: &Job, promises: &mut Promises) {
    // Failed requests show contention too, so they are counted before they are dropped.
    promises.chances(Guarantee::MutualExclusion, contested_holds(&calls));

    calls.retain(|call| !matches!(call.outcome, Outcome::Fail(_)));
    promises.checked("mutual-exclusion", calls.iter().filter(|call| call.is_ok()).count() as u64);

    match mutex::search(&calls, job) {
        Answer::Valid => {}
        Answer::Violation(call) => promises.broken("mutual-exclusion", broken(name, &calls, call)),
        Answer::Unknown(why) => {
            let note = format!("the search for an order of the calls to lock {name:?} did not finish: {why}");
            promises.findings.tier(TIER).undecided(note);
        }
    }
}

/// Counts the holds during which another client asked for the lock. A hold lasts until the next call of `release`.
fn contested_holds(calls: &[&Operation]) -> u64 {
    let (requests, releases): (Vec<&Operation>, Vec<&Operation>) =
        calls.iter().partition(|call| matches!(call.action, Action::Acquire { .. }));
    let periods = requests.iter().filter(|request| request.is_ok()).map(|grant| {
        let next = releases.partition_point(|release| release.call < grant.ret);
        (grant.ret, releases.get(next).map_or(Nanos::MAX, |release| release.call))
    });
    queue::contested(periods, &requests)
}

/// Explains why `call` cannot have succeeded. Cites the previous successful call of the same kind (acquire or
/// release), if there is one.
fn broken(name: &str, calls: &[&Operation], call: &Operation) -> Broken {
    let is_acquire = |call: &Operation| matches!(call.action, Action::Acquire { .. });
    let before = calls.iter().filter(|other| {
        let is_same_kind = is_acquire(other) == is_acquire(call);
        other.is_ok() && other.index != call.index && other.ret <= call.ret && is_same_kind
    });
    let before = before.max_by_key(|other| other.ret).map(|other| other.index);

    let index = call.index;
    let (anomaly, why) = match (is_acquire(call), before) {
        (true, before) => {
            let before = before.map_or("its holder".to_owned(), |before| format!("operation {before}"));
            ("split-brain-lock", format!("operation {index} acquired {name} before {before} had released it"))
        }
        (false, _) => {
            ("release-without-lock", format!("operation {index} released {name}, although it was not held"))
        }
    };

    let operations = before.into_iter().chain([index]).collect();
    Broken { anomaly, why, operations, clock: None }
}
