//! Tests leases that expire early, late or non-atomically, or that are extended after expiring.

use std::ops::Range;

use super::*;
use crate::format::{self, Format};

fn history(rows: &[String]) -> History {
    let file = format!("{{\"quorate_history\":1}}\n{}", rows.join("\n"));
    format::read(file.as_bytes(), Format::Jsonl).expect("the rows are valid")
}

fn row(index: u64, times: Range<u64>, rest: &str) -> String {
    let (call, ret) = (times.start, times.end);
    format!(
        "{{\"index\":{index},\"process\":{index},\"call\":{call},\"ret\":{ret},\"outcome\":\"ok\",\
         \"term\":3,{rest}}}"
    )
}

fn grant(ttl: u64) -> String {
    row(1, 0..10, &format!("\"f\":\"grant\",\"ttl\":{ttl},\"lease\":7"))
}

fn attach(index: u64, key: &str) -> String {
    row(
        index,
        10..20,
        &format!("\"f\":\"attach\",\"lease\":7,\"key\":\"{key}\",\"value\":\"v\",\"revision\":5"),
    )
}

fn keep_alive(index: u64, times: Range<u64>, ttl: u64) -> String {
    row(index, times, &format!("\"f\":\"keep-alive\",\"lease\":7,\"ttl\":{ttl}"))
}

fn read(index: u64, times: Range<u64>, found: bool) -> String {
    let found = if found { "{\"value\":\"v\"}" } else { "null" };
    row(index, times, &format!("\"f\":\"read\",\"key\":\"a\",\"found\":{found},\"revision\":9"))
}

fn deleted(at: u64, key: &str, revision: u64) -> String {
    format!(
        "{{\"watch\":1,\"prefix\":\"\",\"at\":{at},\
         \"events\":[{{\"key\":\"{key}\",\"revision\":{revision}}}]}}"
    )
}

fn names(rows: &[String]) -> Vec<&'static str> {
    let mut findings = Findings::default();
    check(&history(rows), &mut findings);
    findings.violations.iter().map(|violation| violation.anomaly).collect()
}

#[test]
fn early_expiry_is_reported() {
    let at = |ret: u64| [grant(100), attach(2, "a"), read(3, 90..ret, false)];
    assert_eq!(names(&at(100)), [""; 0]);
    assert_eq!(names(&at(99)), ["lease-early"]);
    let watched = |at: u64| [grant(100), attach(2, "a"), deleted(at, "a", 9)];
    assert_eq!(names(&watched(100)), [""; 0]);
    assert_eq!(names(&watched(99)), ["lease-early"]);
    let extended = [grant(100), attach(2, "a"), keep_alive(3, 50..60, 100), read(4, 90..149, false)];
    assert_eq!(names(&extended), ["lease-early"]);
    let ended = [grant(100), keep_alive(3, 50..60, 0)];
    assert_eq!(names(&ended), ["lease-early"]);
}

#[test]
fn a_revocation_or_a_deletion_explains_a_missing_key() {
    let gone = || vec![grant(100), attach(2, "a"), read(3, 80..90, false)];
    let revoke = row(4, 30..40, "\"f\":\"revoke\",\"lease\":7").replace("\"ok\"", "\"info\"");
    assert_eq!(names(&[gone(), vec![revoke]].concat()), [""; 0]);
    let delete = row(4, 30..40, "\"f\":\"delete\",\"key\":\"a\"").replace("\"ok\"", "\"info\"");
    assert_eq!(names(&[gone(), vec![delete]].concat()), [""; 0]);
    // The read saw a revision from before the key was attached, so it proves nothing about the lease.
    let before = read(3, 80..90, false).replace("\"revision\":9", "\"revision\":4");
    assert_eq!(names(&[grant(100), attach(2, "a"), before]), [""; 0]);
}

#[test]
fn extending_an_expired_lease_is_reported() {
    let back = [grant(100), keep_alive(2, 150..160, 0), keep_alive(3, 161..170, 100)];
    assert_eq!(names(&back), ["lease-early", "lease-revived"]);
}

#[test]
fn late_expiry_is_reported_unless_something_explains_it() {
    let over = 110 + LATE_MAX;
    let late = |call: u64| vec![grant(100), attach(2, "a"), read(3, call..call + 5, true)];
    assert_eq!(names(&late(over)), [""; 0]);
    assert_eq!(names(&late(over + 1)), ["lease-late"]);
    let fault = "{\"fault\":{\"kind\":\"kill\",\"from\":50,\"to\":60}}".to_owned();
    assert_eq!(names(&[late(over + 1), vec![fault]].concat()), [""; 0]);
    let unknown = keep_alive(4, 30..40, 1).replace(",\"ttl\":1", "").replace("\"ok\"", "\"info\"");
    assert_eq!(names(&[late(over + 1), vec![unknown]].concat()), [""; 0]);
    let next_term = read(3, over + 1..over + 9, true).replace("\"term\":3", "\"term\":4");
    assert_eq!(names(&[grant(100), attach(2, "a"), next_term]), [""; 0]);
}

#[test]
fn after_a_fault_a_lease_must_expire_while_the_cluster_serves() {
    const SECOND: u64 = 1_000_000_000;
    let found_at = |seconds: &[u64], fault_ends: u64| {
        let fault =
            format!("{{\"fault\":{{\"kind\":\"kill\",\"from\":50,\"to\":{}}}}}", fault_ends * SECOND - 1);
        let reads = seconds.iter().map(|at| read(10 + at, at * SECOND..at * SECOND + 5, true));
        names(&Vec::from_iter([grant(2 * SECOND), attach(2, "a"), fault].into_iter().chain(reads)))
    };
    assert_eq!(found_at(&Vec::from_iter(1..=19), 10), ["lease-late"]);
    assert_eq!(found_at(&Vec::from_iter(1..=18), 10), [""; 0]);
    // Nothing shows that the cluster served between these reads.
    assert_eq!(found_at(&[10, 60], 10), [""; 0]);
}

#[test]
fn a_keep_alive_with_an_unknown_outcome_extends_a_lease_only_once() {
    const SECOND: u64 = 1_000_000_000;
    let found_until = |last: u64| {
        let unknown = keep_alive(3, 30..40, 1).replace(",\"ttl\":1", "").replace("\"ok\"", "\"info\"");
        let reads = (1..=last).map(|at| read(10 + at, at * SECOND..at * SECOND + 5, true));
        names(&Vec::from_iter([grant(2 * SECOND), attach(2, "a"), unknown].into_iter().chain(reads)))
    };
    assert_eq!(found_until(12), [""; 0]);
    assert_eq!(found_until(13), ["lease-late"]);
}

#[test]
fn a_key_that_outlives_the_revocation_of_its_lease_is_reported() {
    let revoked = |ret| {
        [grant(100), attach(2, "a"), row(3, 30..ret, "\"f\":\"revoke\",\"lease\":7"), read(4, 50..60, true)]
    };
    assert_eq!(names(&revoked(40)), ["lease-not-revoked"]);
    assert_eq!(names(&revoked(55)), [""; 0]);
}

#[test]
fn all_keys_are_deleted_in_one_revision() {
    let two = |second: u64| {
        let keys = [grant(100), attach(2, "a"), attach(3, "b").replace(":5", ":6")];
        [keys.to_vec(), vec![deleted(200, "a", 9), deleted(201, "b", second)]].concat()
    };
    assert_eq!(names(&two(9)), [""; 0]);
    assert_eq!(names(&two(10)), ["lease-split"]);
}
