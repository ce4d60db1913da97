//! Tests simultaneous holders, tokens out of order, and guarded writes after the lock was lost.

use std::ops::Range;

use super::*;
use crate::{
    format::{self, Format},
    history::{Fault, FaultKind},
};

fn history(rows: &str) -> History {
    let file = format!("{{\"quorate_history\":1}}\n{rows}");
    format::read(file.as_bytes(), Format::Jsonl).expect("the rows are valid")
}

fn row(index: u64, times: Range<u64>, rest: &str) -> String {
    let (call, ret) = (times.start, times.end);
    format!(
        "{{\"index\":{index},\"process\":{index},\"call\":{call},\"ret\":{ret},\"outcome\":\"ok\",\
         \"lock\":\"l\",{rest}}}\n"
    )
}

fn acquire(index: u64, times: Range<u64>, token: u64, sure_until: u64) -> String {
    row(index, times, &format!("\"f\":\"acquire\",\"token\":{token},\"sure_until\":{sure_until}"))
}

fn release(index: u64, times: Range<u64>, token: u64) -> String {
    row(index, times, &format!("\"f\":\"release\",\"token\":{token}"))
}

fn guarded(index: u64, times: Range<u64>, token: u64, revision: u64, done: bool) -> String {
    let rest = format!(
        "\"f\":\"guarded\",\"token\":{token},\"key\":\"k\",\"value\":\"{index}\",\
         \"done\":{done},\"revision\":{revision}"
    );
    row(index, times, &rest)
}

fn names(history: &History) -> Vec<&'static str> {
    let mut findings = Findings::default();
    check(history, &Job::default(), &mut findings);
    findings.violations.iter().map(|violation| violation.anomaly).collect()
}

#[test]
fn two_simultaneous_holders_are_reported() {
    let one_after_the_other = acquire(1, 0..10, 5, 100) + &acquire(2, 0..100, 6, 200);
    assert_eq!(names(&history(&one_after_the_other)), [""; 0]);
    let both = acquire(1, 0..10, 5, 101) + &acquire(2, 0..100, 6, 200);
    assert_eq!(names(&history(&both)), ["split-brain-lock"]);
    let released = both.clone() + &release(3, 90..150, 5);
    assert_eq!(names(&history(&released)), [""; 0]);
    let renewal = row(3, 50..60, "\"f\":\"renew\",\"token\":5,\"sure_until\":170");
    let renewed = one_after_the_other + &renewal;
    assert_eq!(names(&history(&renewed)), ["split-brain-lock"]);
}

#[test]
fn excessive_clock_drift_excuses_a_violation() {
    let mut history = history(&(acquire(1, 0..10, 5, 101) + &acquire(2, 0..100, 6, 200)));
    history.faults.push(Fault {
        kind: FaultKind::Clock,
        what: String::new(),
        nodes: vec![1],
        from: 50,
        to: Some(60),
        landed: true,
        breaks: Some("clock rates within 5 %".into()),
    });
    assert_eq!(names(&history), [""; 0]);
    let mut findings = Findings::default();
    check(&history, &Job::default(), &mut findings);
    let counts = findings.counts("locks", "mutual-exclusion");
    assert_eq!((counts.violations, counts.excused), (1, 1));
    assert!(counts.assumption.is_some() && counts.worst.is_some());
}

#[test]
fn tokens_are_unique_and_increase() {
    let reuse = acquire(1, 0..10, 5, 20) + &acquire(2, 30..40, 5, 50);
    assert_eq!(names(&history(&reuse)), ["token-reuse"]);
    let falls = acquire(1, 0..10, 5, 20) + &acquire(2, 30..40, 4, 50);
    assert_eq!(names(&history(&falls)), ["token-order"]);
    let concurrent = acquire(1, 0..40, 5, 20) + &acquire(2, 30..35, 4, 40);
    assert_eq!(names(&history(&concurrent)), [""; 0]);
}

#[test]
fn guarded_writes_are_applied_only_with_the_current_token() {
    let good = guarded(1, 0..10, 5, 7, true) + &guarded(2, 0..10, 6, 8, true);
    assert_eq!(names(&history(&good)), [""; 0]);
    let late = guarded(1, 0..10, 5, 8, true) + &guarded(2, 0..10, 6, 7, true);
    assert_eq!(names(&history(&late)), ["stale-token-write"]);
    let refused = guarded(1, 0..10, 5, 8, false) + &guarded(2, 0..10, 6, 7, true);
    assert_eq!(names(&history(&refused)), [""; 0]);
    let after = acquire(1, 0..10, 5, 99) + &release(2, 20..30, 5) + &guarded(3, 31..40, 5, 9, true);
    assert_eq!(names(&history(&after)), ["guard-after-release"]);
    let lost = acquire(1, 0..10, 5, 99) + &guarded(3, 31..40, 5, 9, false);
    assert_eq!(names(&history(&lost)), ["lock-lost-early"]);
    let over = acquire(1, 0..10, 5, 39) + &guarded(3, 31..40, 5, 9, false);
    assert_eq!(names(&history(&over)), [""; 0]);
}

/// Parses calls to a lock without tokens: `+0` is an acquisition by process 0, `-0` its release,
/// `!-0` a release that failed, and `?-0` one with an unknown outcome.
fn mutex(calls: &str) -> History {
    let mut rows = String::new();
    for call in calls.split(' ') {
        let end = if call.starts_with('!') {
            "fail"
        } else if call.starts_with('?') {
            "info"
        } else {
            "ok"
        };
        let f = if call.contains('+') { "acquire" } else { "release" };
        let process = call.trim_start_matches(['!', '?', '+', '-']);
        for kind in ["invoke", end] {
            rows += &format!("{{:process {process} :type :{kind} :f :{f}}}\n");
        }
    }
    format::read(rows.as_bytes(), Format::Edn).expect("the calls are valid")
}

#[test]
fn a_lock_without_tokens_is_held_until_a_release_succeeds() {
    for (calls, expected) in [
        ("+0 -0 +1 -1", None),
        ("+0 +1", Some("split-brain-lock")),
        ("+0 !-0 +1", Some("split-brain-lock")),
        ("+0 ?-0 +1", None),
        ("+0 ?-0 +1 +2", Some("split-brain-lock")),
        ("?+0 +1 -1", None),
        // After an unknown outcome, the same client continues as another process.
        ("+0 ?+0 -5 +1", None),
        ("+0 -0 -1", Some("release-without-lock")),
        ("!+0 -1", Some("release-without-lock")),
    ] {
        assert_eq!(names(&mutex(calls)), Vec::from_iter(expected), "{calls}");
    }
}

#[test]
fn a_client_that_releases_a_lock_stops_relying_on_its_lease() {
    let both = acquire(1, 0..10, 5, 101) + &acquire(2, 0..100, 6, 200);
    let failed = release(3, 90..150, 5).replace("\"ok\"", "\"fail\"");
    assert_eq!(names(&history(&(both + &failed))), [""; 0]);
}

#[test]
fn a_waiter_that_overtakes_an_earlier_one_is_reported() {
    let holder = acquire(1, 0..10, 5, 100) + &guarded(9, 11..12, 5, 8, true);
    let served = |first: u64, second: u64, sure_until: u64| {
        history(
            &(holder.clone() + &acquire(2, 20..100, first, 200) + &acquire(3, 20..200, second, sure_until)),
        )
    };
    assert_eq!(names(&served(6, 7, 300)), [""; 0]);
    assert_eq!(names(&served(7, 6, 300)), ["waiter-order"]);
    // The earlier waiter's grant may have been delayed until its lease had run out.
    assert_eq!(names(&served(7, 6, 90)), [""; 0]);
}

#[test]
fn a_write_after_the_next_grant_is_reported_even_if_the_next_holder_never_writes() {
    let written =
        |call| acquire(1, 0..10, 5, 50) + &acquire(2, 0..100, 6, 200) + &guarded(3, call..120, 5, 9, true);
    assert_eq!(names(&history(&written(110))), ["stale-token-write"]);
    assert_eq!(names(&history(&written(40))), [""; 0]);
}
