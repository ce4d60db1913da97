//! Fails if a public call has no row.

use std::{collections::BTreeSet, fs};

use quorate::{Client, Node};

use super::rows::Handle;
use crate::support::repository::{files, report, root};

/// The files and folders that declare the methods of `Node` and `Client`, and of what those return.
const SOURCES: [&str; 10] = [
    "src/node",
    "crates/client/src/api.rs",
    "crates/client/src/lib.rs",
    "crates/client/src/rpc",
    "crates/client/src/mirror/mod.rs",
    "crates/client/src/requests/methods.rs",
    "crates/client/src/requests/lock.rs",
    "crates/client/src/recipes/methods.rs",
    "crates/client/src/recipes/guard.rs",
    "crates/client/src/recipes/tenure.rs",
];

/// The calls that have no row, each with the reason.
const EXEMPT: [(&str, &str); 4] = [
    ("start try_start shutdown leave", "they change the member's state"),
    ("status readyz livez failed watches_closed wait_until_out_of_touch", "they report the member's state"),
    ("members_changed", "it reports an outage as a change of the leader"),
    ("transfer_leadership", "only the leader can make it"),
];

/// Returns the names of the public methods in `source` that return a future or a request.
fn calls_in(source: &str, with_hidden: bool) -> Vec<String> {
    let mut calls = Vec::new();
    let mut is_in_public_trait = false;
    let (mut is_in_hidden_block, mut is_hidden) = (false, false);

    let lines: Vec<_> = source.lines().collect();
    for (number, line) in lines.iter().enumerate() {
        if line.starts_with(char::is_alphabetic) {
            is_in_public_trait = line.starts_with("pub trait");
            is_in_hidden_block = lines[..number].ends_with(&["#[doc(hidden)]"]);
        }
        is_hidden = *line == "    #[doc(hidden)]" || (is_hidden && !line.is_empty());

        let Some((before, after)) = line.split_once("fn ") else { continue };
        let is_method = before.starts_with(' ') && !before.contains("//");
        let is_public = is_in_public_trait || before.contains("pub ") || before.contains("$public");
        let signature = lines[number..].join("\n");
        let signature = signature.split('{').next().unwrap().split(";\n").next().unwrap();
        let is_call = ["async ", "Future<", "AsyncResult<", "Request<", "Typed<"]
            .iter()
            .any(|it| signature.contains(it));

        if is_method && is_public && is_call && (with_hidden || !(is_hidden || is_in_hidden_block)) {
            calls.push(after.split(['(', '<']).next().unwrap().to_owned());
        }
    }
    calls
}

#[test_tag::tag(slow)]
#[test]
fn every_call_has_a_row() {
    let paths = SOURCES.iter().map(|path| root().join(path));
    let paths = paths.flat_map(|path| if path.is_dir() { files(&path, "rs") } else { vec![path] });
    let sources = Vec::from_iter(paths.map(|path| fs::read_to_string(path).unwrap()));
    let [documented, calls] = [false, true].map(|with_hidden| {
        BTreeSet::from_iter(sources.iter().flat_map(|source| calls_in(source, with_hidden)))
    });

    let mut names = Vec::from_iter(EXEMPT.map(|(names, _)| names));
    names.extend(Node::rows().iter().map(|row| row.name));
    names.extend(Client::rows().iter().map(|row| row.name));
    let covered: BTreeSet<_> = names
        .iter()
        .flat_map(|name| name.split('(').next().unwrap().split_whitespace())
        .map(str::to_owned)
        .collect();

    let missing = documented.difference(&covered).map(|name| format!("`{name}` has no row"));
    let unknown = covered.difference(&calls).map(|name| format!("`{name}` has a row, but is no call"));
    report(missing.chain(unknown).collect());
}
