//! Tests each condition of a server, on each kind of key and under each standard.

use super::Condition::{self, *};
use crate::{
    Findings, Options, Standard, Verdict,
    format::{self, Format},
};

#[derive(Clone, Copy, Debug)]
enum Kind {
    Set,
    Lists,
    Registers,
}

const KINDS: [Kind; 3] = [Kind::Set, Kind::Lists, Kind::Registers];

impl Kind {
    /// Returns the fields of the operations that put "new" into the keys a, b and c, in this order.
    fn writes(self) -> Vec<String> {
        let write = |prefix, value| {
            ["a", "b", "c"].map(|key| format!("'f':'write','key':'{prefix}{key}','value':'{value}'"))
        };
        let append = |key| format!("'f':'txn','done':true,'steps':[{{'append':'{key}','element':'new'}}]");

        match self {
            Kind::Set => write("set/", "new").to_vec(),
            Kind::Lists => ["a", "b", "c"].map(append).to_vec(),
            Kind::Registers => [write("", "old"), write("", "new")].concat(),
        }
    }

    fn read(self, key: char, is_found: bool) -> String {
        match (self, is_found) {
            (Kind::Set, true) => format!("'f':'read','key':'set/{key}','found':{{'value':'new'}}"),
            (Kind::Set, false) => format!("'f':'read','key':'set/{key}','found':null"),
            (Kind::Lists, _) => {
                let elements = if is_found { "'new'" } else { "" };
                format!("'f':'txn','done':true,'steps':[{{'list':'{key}','elements':[{elements}]}}]")
            }
            (Kind::Registers, _) => {
                format!(
                    "'f':'read','key':'{key}','found':{{'value':'{}'}}",
                    if is_found { "new" } else { "old" }
                )
            }
        }
    }
}

/// Each string has one member's final reads. A key is in capitals if its newest write was found.
fn check(kind: Kind, standard: Standard, members: &[&str]) -> Findings {
    let mut rows = Vec::from_iter(kind.writes().into_iter().map(|write| (0, write)));
    for (member, reads) in (1..).zip(members) {
        for key in reads.chars() {
            let read = kind.read(key.to_ascii_lowercase(), key.is_uppercase());
            rows.push((member, format!("{read},'part':'last','node':{member}")));
        }
    }

    let mut file = format!("{{'quorate_history':1,'nodes':{}}}\n", members.len());
    for (index, (process, fields)) in (1..).zip(rows) {
        let times = format!("'call':{index}000000000,'ret':{index}100000000");
        file += &format!("{{'index':{index},'process':{process},{times},'outcome':'ok',{fields}}}\n");
    }
    let history = format::read(file.replace('\'', "\"").as_bytes(), Format::Jsonl).unwrap();
    crate::check(&history, &Options { standard, ..Options::default() })
}

#[test]
fn only_a_server_that_is_missing_writes_is_accused_of_a_loss() {
    let table: [(&str, [&str; 3], [Condition; 3]); 8] = [
        ("nothing is lacking", ["ABC", "ABC", "ABC"], [Complete; 3]),
        ("a replica catches up", ["ABC", "ABC", "ABccC"], [Complete; 3]),
        ("a replica stays behind", ["ABC", "ABC", "Abcbc"], [Complete, Complete, Behind]),
        ("a replica moves on between two reads", ["ABC", "ABC", "abcaB"], [Complete, Complete, Behind]),
        ("a replica has a hole", ["ABC", "ABC", "aBCa"], [Complete, Complete, MissingWrites]),
        ("every server lacks the newest write", ["ABcc", "ABcc", "ABcc"], [MissingWrites; 3]),
        ("a follower refuses reads", ["ABC", "ABC", ""], [Complete, Complete, NotChecked]),
        ("only the silent primary can have a write", ["", "ABcc", "ABcc"], [NotChecked, Behind, Behind]),
    ];

    for (what, reads, expected) in table {
        for (kind, standard) in
            KINDS.into_iter().flat_map(|kind| Standard::ALL.map(|standard| (kind, standard)))
        {
            let findings = check(kind, standard, &reads);
            let case = format!("{what}, {kind:?}, {standard}: {:?}", findings.violations);

            let conditions = Vec::from_iter(findings.servers().iter().map(|server| server.condition));
            assert_eq!(conditions, expected, "{case}");
            let has_loss = findings.violations.iter().any(|violation| violation.anomaly == "lost-write");
            assert_eq!(has_loss, expected.contains(&MissingWrites), "{case}");

            let is_stale = reads.concat().contains(char::is_lowercase);
            let may_be_stale = !standard.is_strict() && !matches!(kind, Kind::Registers);
            let verdict = if has_loss || (is_stale && !may_be_stale) {
                Verdict::Violated
            } else if expected.contains(&Behind) {
                Verdict::Void
            } else {
                Verdict::Ok
            };
            assert_eq!(findings.verdict(), verdict, "{case}");
        }
    }
}

#[test]
fn a_finding_names_the_server_and_the_count_once() {
    let findings = check(Kind::Set, Standard::default(), &["ABC", "ABC", "abCabab"]);
    let [loss] = &findings.violations[..] else { panic!("{:?}", findings.violations) };
    assert_eq!(
        loss.why,
        "member 3 lacks 2 of 3 writes that members 1 and 2 have, although it has later ones. The oldest is \"new\" in \
         \"set/a\""
    );

    let first = |reads| check(Kind::Lists, Standard::default(), reads).witness().unwrap().why.clone();
    assert!(first(&["ABcc", "ABcc"]).starts_with("members 1 and 2 all lack 1 of 3 writes."));

    let behind = check(Kind::Lists, Standard::SnapshotIsolation, &["ABC", "Abcbc"]);
    let why = "member 2 is behind: it lacks the newest 2 of 3 writes that member 1 has";
    assert!(behind.inconclusive().unwrap().starts_with(why), "{behind:?}");
}

#[test]
fn a_broken_server_makes_a_pass_void() {
    let mut findings = check(Kind::Set, Standard::default(), &["ABC", ""]);
    findings.declare_broken(2);
    assert_eq!((findings.verdict(), findings.servers()[1].condition), (Verdict::Void, Broken));
}
