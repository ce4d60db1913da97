//! Tests that written histories can be read, and that errors are precise.

use quorate_types::{Level, Mechanism, MemberRole};

use super::*;
use crate::history::{
    About, Action, Condition, Delivery, DeliveryKind, Event, Expected, Fault, FaultKind, FinalState, Found,
    Leadership, Operation, Outcome, Seen, Step, Text,
};

fn text(text: &str) -> Text {
    text.into()
}

fn found(value: &str) -> Found {
    Found { value: text(value), mod_revision: 17, create_revision: 4, version: 2 }
}

fn actions() -> Vec<Action> {
    let (key, value, lock) = (text("a\"ä"), text("3.17"), text("l"));
    let steps = vec![
        Step::Read(text("x"), Some(None)),
        Step::Write(text("x"), text("1")),
        Step::List(text("y"), Some(vec![text("1"), text("2")])),
        Step::Append(text("y"), text("3")),
    ];
    let when = vec![
        Condition { key: text("x"), expected: Expected::Value(None) },
        Condition { key: text("y"), expected: Expected::Value(Some(text("1"))) },
        Condition { key: text("z"), expected: Expected::ModRevision(0) },
    ];
    vec![
        Action::Read { key: key.clone(), found: Some(Some(found("3.17"))) },
        Action::Read { key: key.clone(), found: Some(None) },
        Action::Write { key: key.clone(), value: value.clone() },
        Action::Delete { key: key.clone(), existed: Some(true) },
        Action::Cas { key: key.clone(), old: None, new: value.clone(), swapped: Some(false) },
        Action::Range {
            prefix: text(""),
            found: Some(vec![(text("a"), found("1")), (text("b"), found("2"))]),
        },
        Action::Txn { when, steps, applied: Some(true) },
        Action::Acquire { lock: lock.clone(), token: Some(4), sure_until: Some(99) },
        Action::Renew { lock: lock.clone(), token: 4, sure_until: Some(199) },
        Action::Release { lock: lock.clone(), token: 4 },
        Action::Guarded { lock, token: 4, key: key.clone(), value: value.clone(), done: Some(true) },
        Action::Grant { ttl: 5, lease: Some(7) },
        Action::KeepAlive { lease: 7, ttl: Some(0) },
        Action::Revoke { lease: 7 },
        Action::Attach { lease: 7, key, value },
    ]
}

fn operation(index: u64, action: Action) -> Operation {
    let (call, ret) = (index * 10, index * 10 + 5);
    let (outcome, level, seen) = (Outcome::Ok, None, None);
    Operation { index, process: 1, session: 2, part: None, call, ret, action, outcome, level, seen }
}

fn full() -> History {
    let mut operations: Vec<_> = (0..).zip(actions()).map(|(at, action)| operation(at, action)).collect();
    operations[0].level = Some(Level::Bounded { max_age: std::time::Duration::from_micros(1_500) });
    operations[0].part = Some(text("register"));
    operations[0].seen = Some(Seen {
        node: 2,
        term: 4,
        revision: 18,
        applied: 33,
        role: Some(MemberRole::Follower),
        mechanism: Some(Mechanism::StalenessBound),
        served: operations[0].level,
        staleness_bound: Some(98_000_000),
        stored: false,
    });
    operations[1].level = Some(Level::Session { min_revision: 17 });
    let read = Action::Read { key: text("a"), found: None };
    operations.push(Operation { outcome: Outcome::Unknown(text("deadline")), ..operation(90, read.clone()) });
    operations.push(Operation { outcome: Outcome::Fail(text("no_leader")), ..operation(91, read) });
    let event = Event {
        key: text("w/a"),
        value: None,
        revision: 8,
        create_revision: 3,
        version: 0,
        previous: Some(Some(text("1"))),
    };
    let kinds = [
        DeliveryKind::Opened { from: 7 },
        DeliveryKind::Events(vec![event]),
        DeliveryKind::Progress { revision: 9 },
        DeliveryKind::Cancelled { why: text("compacted"), compacted: Some(12) },
    ];
    let delivery = |(at, kind)| Delivery { watch: 5, prefix: text("w/"), at, node: 2, kind };
    History {
        about: About { quorate_history: 1, title: "t".into(), seed: Some(3), ..About::default() },
        operations,
        deliveries: (1..).zip(kinds).map(delivery).collect(),
        faults: vec![Fault {
            kind: FaultKind::OneWay,
            what: "n1 → n2".into(),
            nodes: vec![1, 2],
            from: 5,
            to: Some(9),
            landed: true,
            breaks: None,
        }],
        leaders: vec![Leadership { at: 3, leader: 1, term: 4 }],
        finals: vec![FinalState { node: 1, revision: 90, hash: "ab".into() }],
    }
}

#[test]
fn a_written_history_is_read_back() {
    let history = full();
    let mut bytes = Vec::new();
    jsonl::write(&history, &mut bytes).expect("writing to a Vec cannot fail");
    let read = read(&bytes[..], Format::Jsonl).expect("a valid history");
    assert_eq!(read.about, history.about);
    assert_eq!(read.operations, history.operations);
    assert_eq!(read.deliveries, history.deliveries);
    assert_eq!(read.faults, history.faults);
    assert_eq!((read.leaders, read.finals), (history.leaders, history.finals));
}

#[test]
fn rows_are_sorted() {
    let mut history = full();
    history.operations.reverse();
    let mut bytes = Vec::new();
    jsonl::write(&history, &mut bytes).expect("writing to a Vec cannot fail");
    let read = read(&bytes[..], Format::Jsonl).expect("a valid history");
    assert_eq!(read.operations, full().operations);
}

/// Returns the error from reading a file that consists of a valid header followed by `line`.
fn refused(line: &str) -> String {
    let file = format!("{{\"quorate_history\":1}}\n{line}\n");
    read(file.as_bytes(), Format::Jsonl).expect_err(line).to_string()
}

/// A valid row that the tests modify.
const ROW: &str =
    r#"{"index":1,"process":1,"call":5,"ret":9,"outcome":"ok","f":"write","key":"k","value":"v"}"#;

#[test]
fn a_level_can_have_its_alias_and_a_foreign_one_gets_a_tip() {
    let at = |level: &str| ROW.replace("\"v\"}", &format!("\"v\",\"level\":\"{level}\"}}"));
    let file = format!("{{\"quorate_history\":1}}\n{}\n", at("leader-lease"));
    assert_eq!(read(file.as_bytes(), Format::Jsonl).unwrap().operations[0].level, Some(Level::Lease));
    assert!(refused(&at("stale")).contains("use eventual, which may return stale data"));
}

#[test]
fn an_error_names_line_column_and_what_was_expected() {
    assert!(read(format!("{{\"quorate_history\":1}}\n{ROW}\n").as_bytes(), Format::Jsonl).is_ok());
    let with = |from: &str, to: &str| refused(&ROW.replace(from, to));
    for (error, expected) in [
        (
            with("\"write\"", "\"raed\""),
            "line 2, column 60: expected one of read, write, delete, cas, range, txn, acquire, renew, \
             release, guarded, grant, keep-alive, revoke or attach, found \"raed\"",
        ),
        (with("\"ret\":9", "\"ret\":4"), "line 2, column 39: expected 5 (the call time) or later, found 4"),
        (with("\"index\":1,", ""), "line 2, column 1: expected a field \"index\", found none"),
        (with("\"key\":\"k\",", ""), "line 2, column 1: expected a field \"key\", found none"),
        (
            with("\"ret\":9", "\"ret\":\"nine\""),
            "line 2, column 39: invalid value: string \"nine\", expected a non-negative integer",
        ),
        (
            with("\"v\"}", "\"v\",\"token\":3}"),
            "line 2, column 98: field \"token\" is not allowed in a row with \"f\": \"write\"",
        ),
        (
            with("\"v\"}", "\"v\",\"level\":\"bounded\"}"),
            "line 2, column 98: the level \"bounded\" requires \"max_age_ms\"",
        ),
        (with("\"v\"}", "\"v\""), "line 2, column 88: EOF while parsing an object"),
        (
            with("\"ok\"", "\"ok\",\"error\":\"x\""),
            "line 2, column 64: \"error\" is not allowed if the outcome is \"ok\"",
        ),
        (
            with("\"write\",\"key\":\"k\",\"value\":\"v\"", "\"read\",\"key\":\"k\""),
            "line 2, column 1: expected \
             a field \"found\", found none",
        ),
        (
            with(
                "\"ok\",\"f\":\"write\",\"key\":\"k\",\"value\":\"v\"",
                "\"info\",\"f\":\"read\",\"key\":\"k\",\"found\":null",
            ),
            "line 2, column 87: \"found\" is only allowed if the outcome of the read is \"ok\"",
        ),
        (refused(&format!("{ROW}\n{ROW}")), "line 3, column 1: index 1 is already used on line 2"),
        (
            refused(&format!("{ROW}\n{}", ROW.replace("\"index\":1", "\"index\":2").replace(":9", ":8"))),
            "line 3, column 1: process 1 began this operation at 5, but its operation 1 (line 2) did not end \
             until 9: a process runs one operation at a time",
        ),
        (
            refused(r#"{"watch":1,"prefix":"","at":3}"#),
            "line 2, column 10: expected exactly one of \"opened\", \"events\", \"progress\" or \"cancelled\"",
        ),
        (
            refused(r#"{"leader":{"at":3,"leader":1,"term":2,"x":1}}"#),
            "line 2, column 39: unknown field \"x\", \
             expected one of \"at\", \"leader\", \"term\"",
        ),
    ] {
        assert_eq!(error, expected);
    }
    let last = refused(r#"{"index":1,"f":"raed"}"#);
    assert!(last.starts_with("line 2, column 16: expected one of read, write"), "{last}");
}

#[test]
fn the_first_line_must_name_the_format() {
    let first = |file: &str| read(file.as_bytes(), Format::Jsonl).expect_err(file).to_string();
    assert_eq!(
        first(""),
        "line 1, column 1: expected a first line with \"quorate_history\": 1, found nothing"
    );
    assert_eq!(first(ROW), "line 1, column 1: expected a first line with \"quorate_history\": 1");
    assert_eq!(first("{\"quorate_history\":2}"), "line 1, column 20: expected version 1, found 2");
}

#[test]
fn the_format_is_detected_from_the_first_bytes() {
    let history = |text: &[u8]| read(text, None::<Format>).map(|history| history.operations.len());
    let edn = b"{:process 0, :type :invoke, :f :write, :value 1}";
    let jsonl = format!("{{ \"quorate_history\":1}}\r\n{ROW}\r\n");
    for text in [&edn[..], jsonl.as_bytes(), b"; a comment\n [{:process 0, :type :invoke, :f :write}]"] {
        assert_eq!(history(text).expect("a history"), 1);
        assert_eq!(history(&[b"\xef\xbb\xbf", text].concat()).expect("the BOM is skipped"), 1);
        let with_cr = text.iter().map(|byte| if *byte == b'\n' { b'\r' } else { *byte });
        let utf16: Vec<u8> = [0xff, 0xfe].into_iter().chain(with_cr.flat_map(|byte| [byte, 0])).collect();
        assert_eq!(history(&utf16).expect("UTF-16 is decoded"), 1);
        let unpaired = history(&[&utf16[..], b"\0\xd8 \0"].concat()).expect_err("half a surrogate pair");
        assert!(unpaired.to_string().contains("it begins as UTF-16"), "{unpaired}");
    }
    assert_eq!(history(format!("# a run\n\n{jsonl}// the end").as_bytes()).expect("comments are skipped"), 1);
    let array = history(b"[\n  {\n    \"quorate_history\": 1").expect_err("an array").to_string();
    assert!(array.contains("found a JSON array"), "{array}");
    for (text, expected) in [
        (&b"\x28\xb5\x2f\xfd"[..], "found a zstd archive: decompress it first"),
        (b"JEPSEN\0\0", "found Jepsen's binary format: use history.edn from the same run"),
    ] {
        let error = history(text).expect_err(expected).to_string();
        assert_eq!(error, format!("line 1, column 1: expected UTF-8 text, {expected}"));
    }
}

#[test]
fn a_duplicate_key_in_a_range_read_is_a_violation_not_a_parse_error() {
    let pair = r#"{"key":"a","value":"1"}"#;
    let row = format!(
        r#"{{"index":1,"process":1,"call":5,"ret":9,"outcome":"ok","f":"range","prefix":"","pairs":[{pair},{pair}]}}"#
    );
    let history =
        read(format!("{{\"quorate_history\":1}}\n{row}").as_bytes(), Format::Jsonl).expect("a history");
    let findings = crate::check(&history, &crate::Options::default());
    let found: Vec<_> = findings.violations.iter().map(|violation| violation.anomaly).collect();
    assert_eq!(found, ["duplicate-elements"]);
}
