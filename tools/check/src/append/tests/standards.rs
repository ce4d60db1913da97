//! Tests which standard forbids each anomaly, which one comes first, and when an element counts as lost.

use std::time::Duration;

use super::{history, judge};
use crate::{
    Findings, Options,
    Standard::{self, *},
    Verdict,
};

const WRITE_SKEW: &str = "0 0 9 ok x= y+1 \n 1 0 9 ok y= x+2";

fn names(findings: &Findings) -> Vec<&'static str> {
    findings.gravest().iter().map(|violation| violation.anomaly).collect()
}

/// Asserts the gravest anomaly and the strongest standard, and that exactly the stronger standards fail.
#[track_caller]
fn assert_judged(lines: &str, gravest: Option<&str>, strongest: Option<Standard>) {
    let history = history(lines);
    assert_eq!(names(&judge(&history, StrictSerializability)).first().copied(), gravest, "{lines}");

    // The verdict must not depend on the time that is left to search for short cycles.
    for standard in Standard::ALL {
        let verdict = if Some(standard) <= strongest { Verdict::Ok } else { Verdict::Violated };
        let hurried = Options { standard, deadline: Duration::ZERO, ..Options::default() };
        let hurried = (!standard.is_strict()).then(|| crate::check(&history, &hurried));

        for findings in [judge(&history, standard)].into_iter().chain(hurried) {
            let found = (findings.verdict(), findings.isolation().strongest());
            assert_eq!(found, (verdict, strongest), "{standard}: {lines}");
        }
    }
}

#[test]
fn each_anomaly_rules_out_the_standards_that_forbid_it() {
    let forbidden_by_all = [
        ("G0", "0 0 9 ok x+1 y+1 \n 1 0 9 ok x+2 y+2 \n 2 20 30 ok x=12 y=21"),
        ("G1a", "0 0 9 fail x+1 \n 1 20 30 ok x=1"),
        ("G1b", "0 0 9 ok x+1 x+2 \n 1 0 9 ok x=1"),
        ("G1c", "0 0 9 ok x+1 y=2 \n 1 0 9 ok y+2 x=1"),
        ("internal", "0 0 9 ok x+1 x= \n 1 0 9 ok x="),
        ("torn-write", "0 0 9 ok x+1 x+2 \n 1 0 9 ok x=2"),
        ("torn-write", "0 0 9 ok x+1 x+2 \n 1 0 9 ok x=21"),
        ("torn-write", "0 0 9 ok x+1 x+2 \n 1 0 9 ok x+3 \n 2 0 9 ok x=13"),
        ("future-read", "0 0 9 ok x=1 \n 1 20 30 ok x+1"),
        // The second read of a list counts too.
        ("G1b", "0 0 9 ok x+1 x+2 \n 1 0 9 ok x= x=1"),
    ];
    for (anomaly, lines) in forbidden_by_all {
        assert_judged(lines, Some(anomaly), None);
    }

    for (anomaly, strongest, lines) in [
        ("lost-update", ReadCommitted, "0 0 9 ok x= x+1 \n 1 0 9 ok x= x+2 \n 2 20 30 ok x=12"),
        ("non-repeatable-read", ReadCommitted, "0 0 9 ok x+1 \n 1 0 9 ok x= x=1"),
        ("G-single", ReadCommitted, "0 0 9 ok x+1 y+1 \n 1 0 9 ok x=1 y="),
        ("long-fork", ReadCommitted, "0 0 9 ok x+1 \n 1 0 9 ok y+1 \n 2 0 9 ok x=1 y= \n 3 0 9 ok x= y=1"),
        ("write-conflict", ReadCommitted, "0 0 9 ok x= y+1 z+1 \n 1 0 9 ok y= x+2 z+2 \n 2 0 9 ok x="),
        ("write-skew", SnapshotIsolation, &format!("{WRITE_SKEW} \n 2 20 30 ok x=2 y=1")),
        // The read-only anomaly of Fekete, O'Neil and O'Neil.
        ("G2", SnapshotIsolation, "0 0 9 ok y= x+1 \n 1 0 9 ok y+1 \n 2 0 9 ok x= y=1"),
        ("G-single-process", Serializability, "0 0 9 ok x+1 \n 0 10 15 ok x="),
        ("G-single-realtime", Serializability, "0 0 9 ok x+1 \n 1 10 15 ok x="),
    ] {
        assert_judged(lines, Some(anomaly), Some(strongest));
    }
    assert_judged("0 0 9 ok x+1 \n 1 10 15 ok x=1", None, Some(StrictSerializability));
}

#[test]
fn a_write_skew_hides_nothing_in_its_component() {
    let found =
        |others: &str| names(&judge(&history(&format!("{WRITE_SKEW} \n {others}")), StrictSerializability));

    let long_fork = "2 0 9 ok x=2 y= \n 3 0 9 ok x= y=1";
    assert_eq!(found(long_fork), ["long-fork", "write-skew", "G2"]);

    let stale_read = "2 20 30 ok x= \n 3 40 50 ok x=2 y=1";
    assert_eq!(found(stale_read)[..2], ["write-skew", "G-single-realtime"]);
}

#[test]
fn a_read_skew_hides_no_long_fork() {
    let lines = "0 0 9 ok x+1 z+1 \n 1 0 9 ok y+1 \n 2 0 9 ok x=1 y= z= \n 3 0 9 ok x= y=1";
    assert_eq!(names(&judge(&history(lines), SnapshotIsolation)), ["G-single", "long-fork"]);
}

#[test]
fn a_committed_element_that_is_gone_at_the_end_is_lost_under_every_standard() {
    for lines in [
        "0 0 9 ok x+1 \n 1 20 30 last x=",
        "0 0 9 ok x+1 \n 1 10 15 ok x=1 \n 2 20 30 last x= \n 3 40 50 last x=",
        // One server still lacks it when it is asked again, and has a later write.
        "0 0 9 ok x+1 \n 0 10 15 ok y+1 \n 1 20 30 last x= y=1 \n 1 40 50 last x= \n 2 60 70 last x=1 y=1",
        // A read has shown that the transaction committed.
        "0 0 9 info x+1 \n 1 10 15 ok x=1 \n 2 20 30 last x=",
        "0 0 9 info x+1 y+1 \n 1 10 15 ok y=1 \n 2 20 30 last x=",
        // Without a final read, a later element shows that the read is not merely old.
        "0 0 9 ok x+1 \n 1 10 15 ok x+2 \n 2 20 30 ok x=2",
        "0 0 9 ok x+1 \n 1 10 15 ok x+2 \n 2 20 30 ok x=2 \n 3 40 50 ok x=",
        // The loss comes before the anomalies with shorter proofs.
        "0 0 9 ok x+1 \n 1 10 15 ok x+2 \n 2 20 30 ok x=2 \n 3 0 9 ok y+1 y=",
    ] {
        assert_judged(lines, Some("lost-write"), None);
    }
}

#[test]
fn a_loss_is_not_reported_again_as_anomalies_that_some_standard_allows() {
    let lines = "0 0 9 ok x+1 \n 1 10 15 ok x=1 \n 2 20 25 ok x= x+2 \n 3 30 35 last x=2";
    assert_eq!(names(&judge(&history(lines), StrictSerializability)), ["lost-write", "incompatible-order"]);
}

#[test]
fn a_stale_read_is_no_loss() {
    for lines in [
        "0 0 9 ok x+1 \n 1 20 30 ok x=",
        "0 0 9 ok x+1 \n 1 10 15 ok x=1 \n 2 20 30 ok x=",
        "0 0 9 ok x+1 \n 1 20 30 ok x= \n 2 40 50 last x=1",
        // One server lags at the end.
        "0 0 9 ok x+1 \n 1 20 30 last x=1 \n 2 40 50 last x=",
        "0 0 9 ok x+1 \n 1 20 30 last x= \n 2 40 50 last x=1",
        "0 0 9 ok x+1 \n 1 20 30 last x= \n 1 40 50 last x= \n 1 60 70 last x=1",
        // The appends are out of real-time order, and the last read is stale.
        "0 0 9 ok x+1 \n 1 10 15 ok x+2 \n 2 20 30 ok x=21 \n 3 40 50 ok x=2",
    ] {
        let findings = judge(&history(lines), Serializability);
        assert_eq!(findings.verdict(), Verdict::Ok, "{lines}");
        assert_eq!(findings.isolation().strongest(), Some(Serializability), "{lines}");
    }

    // The append may not have committed, or not before the final read.
    assert_judged("0 0 9 info x+1 \n 1 20 30 last x= \n 2 0 9 ok y+1", None, Some(StrictSerializability));
    assert_judged("0 0 25 ok x+1 \n 1 20 30 last x=", None, Some(StrictSerializability));
}

#[test]
fn a_weak_standard_vouches_only_for_what_it_checks() {
    let findings = |lines| judge(&history(lines), SnapshotIsolation);
    let omissions = |lines| findings(lines).coverage().not_checked().join("\n");

    assert!(omissions("0 0 9 ok x+1 \n 1 20 30 ok x=").contains("no final read"));
    assert!(omissions("0 0 9 ok x+1 \n 1 20 30 last x=1 \n 2 40 50 last x=").contains("a single server"));

    assert!(!omissions("0 0 9 ok x+1 \n 1 20 30 last x= \n 1 40 50 last x=1").contains("a loss"));

    let whole = "0 0 9 ok x+1 y+1 \n 1 20 30 last x=1 y=1";
    assert!(!omissions(whole).contains("a loss"));
    let promises: Vec<_> =
        findings(whole).coverage().checked().map(|(checked, _)| checked.promise()).collect();
    assert_eq!(promises, ["Transactions have snapshot isolation."]);
}
