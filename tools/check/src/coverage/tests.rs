//! Each test has a history with a chance, and the nearest one without.

use super::Guarantee;
use crate::{
    Options, Verdict,
    format::{self, Format},
};

/// Checks a valid history, and returns the chances of a guarantee. Each row has a process and its fields, and takes
/// ten nanoseconds. A row of process 0 is a fault.
fn chances(guarantee: Guarantee, rows: &[(u64, &str)]) -> u64 {
    let mut file = "{\"quorate_history\":1}\n".to_owned();
    for (index, (process, rest)) in rows.iter().enumerate() {
        let (call, ret) = (index * 10, index * 10 + 5);
        let outcome = if rest.contains("outcome") { "" } else { r#""outcome":"ok","# };
        file += &match process {
            0 => format!("{{\"fault\":{{\"from\":{call},\"to\":{ret},{rest}}}}}\n"),
            _ => format!(
                "{{\"index\":{index},\"process\":{process},\"call\":{call},\"ret\":{ret},{outcome}{rest}}}\n"
            ),
        };
    }
    let findings =
        crate::check(&format::read(file.as_bytes(), Format::Jsonl).expect(&file), &Options::default());
    assert_eq!(findings.verdict(), Verdict::Ok, "{findings:?}");

    let count =
        findings.coverage().checked().find(|(other, _)| *other == guarantee).map_or(0, |(_, count)| count);
    let mut coverage = findings.coverage().clone();
    coverage.ignore_missing_fields();
    let is_named = coverage.not_checked().iter().any(|what| what.starts_with(guarantee.name()));
    assert_eq!(is_named, count == 0, "{findings:?}");
    count
}

const WRITE_1: &str = r#""f":"write","key":"a","value":"1""#;
const WRITE_2: &str = r#""f":"write","key":"a","value":"2""#;
const READ_1: &str = r#""f":"read","key":"a","found":{"value":"1"}"#;
const READ_2: &str = r#""f":"read","key":"a","found":{"value":"2"}"#;

#[test]
fn only_a_read_after_another_clients_write_tests_linearizability() {
    assert_eq!(chances(Guarantee::Linearizability, &[(1, WRITE_1), (2, READ_1)]), 1);
    assert_eq!(chances(Guarantee::Linearizability, &[(1, WRITE_1), (1, READ_1)]), 0);
}

#[test]
fn a_client_that_writes_between_its_reads_could_cache_them() {
    assert_eq!(chances(Guarantee::Freshness, &[(1, WRITE_1), (2, READ_1), (1, WRITE_2), (2, READ_2)]), 1);
    let own = r#""f":"write","key":"a","value":"own""#;
    assert_eq!(
        chances(Guarantee::Freshness, &[(1, WRITE_1), (2, READ_1), (2, own), (1, WRITE_2), (2, READ_2)]),
        0
    );
}

#[test]
fn only_a_lost_answer_tests_that_a_write_is_not_repeated() {
    let lost = format!(r#""outcome":"info",{WRITE_2}"#);
    assert_eq!(chances(Guarantee::AtMostOnce, &[(1, WRITE_1), (1, &lost), (2, READ_2)]), 1);
    assert_eq!(chances(Guarantee::AtMostOnce, &[(1, WRITE_1), (1, WRITE_2), (2, READ_2)]), 0);
}

#[test]
fn a_condition_is_tested_only_by_another_clients_write() {
    let refused = r#""f":"cas","key":"a","old":"1","new":"3","swapped":false"#;
    assert_eq!(chances(Guarantee::Conditions, &[(1, WRITE_1), (2, WRITE_2), (1, refused)]), 1);
    let swapped = r#""f":"cas","key":"a","old":"1","new":"3","swapped":true"#;
    assert_eq!(chances(Guarantee::Conditions, &[(1, WRITE_1), (1, swapped)]), 0);
}

#[test]
fn a_write_that_is_overwritten_before_any_read_tests_no_crash() {
    let kill = (0, r#""kind":"kill","landed":true"#);
    assert_eq!(chances(Guarantee::Crashes, &[(1, WRITE_1), kill, (2, READ_1), (1, WRITE_2)]), 1);
    assert_eq!(chances(Guarantee::Crashes, &[(1, WRITE_1), kill, (1, WRITE_2), (2, READ_2)]), 0);
}

#[test]
fn a_kill_tests_crashes_but_not_durability() {
    let kill = (0, r#""kind":"kill","landed":true"#);
    assert_eq!(chances(Guarantee::Crashes, &[(1, WRITE_1), kill, (2, READ_1)]), 1);
    assert_eq!(chances(Guarantee::Crashes, &[(1, WRITE_1), (2, READ_1), kill]), 0);
    assert_eq!(chances(Guarantee::Crashes, &[(1, WRITE_1), (0, r#""kind":"kill""#), (2, READ_1)]), 0);
    assert_eq!(chances(Guarantee::Durability, &[(1, WRITE_1), kill, (2, READ_1)]), 0);

    let cut = (0, r#""kind":"kill-all","what":"power-cut: n1 n2 n3","landed":true"#);
    assert_eq!(chances(Guarantee::Durability, &[(1, WRITE_1), cut, (2, READ_1)]), 1);
}
