//! Reads the RPCs and fields from the protobuf files of a source tree. `tidy` checks that the generated code
//! matches these files.

use std::{fs, path::Path};

use super::Names;
use crate::compatibility::release::files;

pub fn names(source: &Path) -> Names {
    let dirs = ["quorate/v1", "quorate/internal", "etcd"].map(|dir| source.join("proto").join(dir));
    let protos = dirs.iter().filter(|dir| dir.exists()).flat_map(|dir| files(dir, "proto"));
    protos.flat_map(|path| names_in(&fs::read_to_string(path).unwrap())).collect()
}

fn names_in(text: &str) -> Names {
    let code: Vec<_> = text.lines().filter_map(|line| line.split("//").next()).collect();
    let (mut names, mut scopes) = (Names::new(), Vec::new());
    for statement in code.join(" ").split_inclusive([';', '{', '}']) {
        let (statement, end) = statement.split_at(statement.len().saturating_sub(1));
        let words: Vec<_> = statement.split_whitespace().collect();
        let scope = scopes.join(".");
        match words[..] {
            ["package", name] => scopes.push(name.to_owned()),
            ["rpc", ..] => drop(names.insert(format!("rpc {scope}: {}", words[1..].join(" ")))),
            ["syntax" | "option", ..] => {}
            [.., "=", _] => drop(names.insert(format!("field {scope}: {}", words.join(" ")))),
            _ => {}
        }
        match end {
            "{" => scopes.push(words[1].to_owned()),
            "}" => drop(scopes.pop()),
            _ => {}
        }
    }
    names
}

#[test_tag::tag(slow)]
#[test]
fn nested_fields_and_rpcs_are_found() {
    let text = "syntax = \"proto3\"; package p; // x = 1;\nservice S { rpc Get(A) returns (stream A) {} }\n\
                message A { enum E { ONE = 1; } repeated E all = 2; }";
    let expected =
        ["field p.A.E: ONE = 1", "field p.A: repeated E all = 2", "rpc p.S: Get(A) returns (stream A)"];
    assert_eq!(Vec::from_iter(names_in(text)), expected);
}
