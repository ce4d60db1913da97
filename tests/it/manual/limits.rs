//! Tests docs/limits.md against the default configuration, the constants, and the names that errors report.
//!
//! The page has only the limits that a user can meet in an error (the tables "limit"), or must plan for (the tables
//! "plan for"). A hidden comment after each value names its constant.

use std::{collections::BTreeSet, fs, path::Path};

use quorate_types::{Capacity, Limit};

use super::{
    constant,
    quantity::Quantity,
    settings::{self, check_default},
    table::{Row, Table},
};
use crate::support::repository::{files, member_sources, report, root};

const PAGE: &str = "docs/limits.md";
const NAMES: &str = "name in the error";
const NO_CONSTANT: &str = "name the constant after the value, as <!-- FILE:NAME -->";

/// Only a cluster with the log format of 0.1.0 reports this limit, so [`UPGRADE_PAGE`] describes it.
const OLD_LIMIT: Limit = Limit::PrevKvAnswerBytes;
const UPGRADE_PAGE: &str = "docs/upgrade-from-0.1.0.md";

/// The errors in which a user can meet a limit, as the page spells them.
const ERRORS: [&str; 8] = [
    "too_large",
    "overloaded",
    "invalid",
    "deadline",
    "compacted",
    "unknown_outcome",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
];

/// The code outside of the member whose errors can name a limit.
const SOURCES: [&str; 4] =
    ["crates/types/src", "crates/common/src", "crates/client/src", "crates/commands/src"];

/// The errors that name a limit with a string, and what precedes that string in the code.
const REFUSALS: [&str; 2] = ["Error::Overloaded {", "Rejection::TooMany {"];
const BEFORE_NAME: [&str; 3] = ["what: \"", "what = \"", "check_below(\""];

/// What precedes the name of a limit that is chosen in one file, and reported by another.
const BEFORE_PASSED_NAME: [&str; 2] = ["Gate::new(\"", "bytes_name: \""];

/// The limit that a client reports without asking a member.
const CLIENT_LIMIT: &str = "writes in progress in this client's session";

#[test_tag::tag(slow)]
#[test]
fn every_configurable_limit_has_its_default() {
    let (table, mut defaults) = (Table::read(PAGE, "setting"), settings::defaults());
    defaults.retain(|key, _| key.starts_with("limits.") || table.has(key));
    report(table.compare(&defaults, |row, default| {
        vec![check_default(row, default.as_ref()), row.require_filled("beyond it")]
    }));
}

#[test_tag::tag(slow)]
#[test]
fn every_fixed_limit_has_the_value_of_its_constant() {
    let with_error = Table::read(PAGE, "limit");
    let planned = Table::read(PAGE, "plan for");

    let rows = with_error.rows.iter().chain(&planned.rows);
    report(rows.filter_map(check_value).collect());
}

#[test_tag::tag(slow)]
#[test]
fn every_fixed_limit_causes_an_error_or_needs_planning() {
    let mut findings: Vec<String> = Vec::new();

    for row in &Table::read(PAGE, "limit").rows {
        let has_error = row.names_in("beyond it").any(|name| ERRORS.contains(&name));
        let expected = "which error the user gets. If there is none, move the row to a table of limits to plan for, or remove it";
        findings.extend(row.require("beyond it", has_error, expected));
    }

    for row in &Table::read(PAGE, "plan for").rows {
        findings.extend(row.require_filled("beyond it"));
        findings.extend(row.require_filled("what to do"));
    }

    report(findings);
}

#[test_tag::tag(slow)]
#[test]
fn every_limit_of_too_large_has_a_row() {
    let (settings, fixed) = (Table::read(PAGE, "setting"), Table::read(PAGE, "limit"));
    let upgrade = fs::read_to_string(root().join(UPGRADE_PAGE)).expect("the page on upgrades");

    let is_fixed = |name: &str| fixed.rows.iter().any(|row| row.names_in(NAMES).any(|listed| listed == name));
    let is_old = |name: &str| OLD_LIMIT.name() == name && upgrade.contains(&format!("`{name}`"));

    let names = Limit::ALL.iter().map(|limit| limit.name());
    report(
        names.filter(|name| !settings.has(name) && !is_fixed(name) && !is_old(name)).map(missing).collect(),
    );
}

#[test_tag::tag(slow)]
#[test]
fn every_limit_of_overloaded_is_on_the_page() {
    let page = fs::read_to_string(root().join(PAGE)).expect("the page");
    let names = names_in_refusals();
    report(
        names.iter().filter(|name| !page.contains(&format!("`{name}`"))).map(|name| missing(name)).collect(),
    );
}

#[test_tag::tag(slow)]
#[test]
fn every_limit_of_overloaded_has_a_kind() {
    let mut names = names_in_refusals();
    names.extend(names_after(&BEFORE_PASSED_NAME, &sources().collect::<String>()));
    names.retain(|name| name != CLIENT_LIMIT && Capacity::named(name).is_none());

    report(names.iter().map(|name| format!("add `{name}` to crates/types/src/capacity.rs")).collect());
}

/// A limit that is renamed where it is reported would silently count as load.
#[test_tag::tag(slow)]
#[test]
fn every_limit_with_a_kind_is_reported_by_the_member() {
    let code: String = sources().filter(|text| !text.contains("macro_rules! capacities")).collect();
    let is_used = |capacity: &Capacity| {
        code.contains(&format!("\"{}\"", capacity.name()))
            || code.contains(&format!("Capacity::{capacity:?}.name()"))
    };

    let unused = Capacity::ALL.iter().filter(|capacity| !is_used(capacity));
    report(unused.map(|capacity| format!("no error has the name `{}`", capacity.name())).collect());
}

#[test_tag::tag(slow)]
#[test]
fn every_name_on_the_page_is_in_the_code() {
    let (table, code) = (Table::read(PAGE, "limit"), sources().collect::<String>());
    // `…` stands for the part of a name that varies.
    let literal =
        |name: &str| name.strip_suffix('…').map_or(format!("\"{name}\""), |start| format!("\"{start}"));
    let obsolete = |row: &Row| {
        let name = row.names_in(NAMES).find(|name| !code.contains(&literal(name)))?;
        Some(row.finding(format!("no error has the name `{name}`")))
    };
    report(table.rows.iter().filter_map(obsolete).collect());
}

/// Returns the names that the code gives to limits where it refuses a request.
fn names_in_refusals() -> BTreeSet<String> {
    let code: String =
        sources().filter(|text| REFUSALS.iter().any(|refusal| text.contains(refusal))).collect();
    let names = names_after(&BEFORE_NAME, &code);
    assert!(names.contains("raised alarms"), "the names of limits were not found: {names:?}");
    names
}

fn names_after(starts: &[&str], code: &str) -> BTreeSet<String> {
    let rests = starts.iter().flat_map(|&start| code.split(start).skip(1));
    rests.filter_map(|rest| rest.split('"').next()).map(str::to_owned).collect()
}

fn missing(name: &str) -> String {
    format!("{PAGE}: add a row with `{name}` in the column \"{NAMES}\"")
}

fn check_value(row: &Row) -> Option<String> {
    let Some((stated, comment)) = row.cell("value").split_once(" <!-- ") else {
        return Some(row.finding(NO_CONSTANT));
    };

    match constant_in(comment) {
        Ok(value) => row.require("value", Quantity::parse(stated) == value, value),
        Err(problem) => Some(row.finding(problem)),
    }
}

/// Returns the value of the constant that a hidden comment names.
fn constant_in(comment: &str) -> Result<Quantity, String> {
    let place = comment.strip_suffix(" -->").ok_or(NO_CONSTANT)?;
    let (file, name) = place.split_once(':').ok_or(NO_CONSTANT)?;

    let source = fs::read_to_string(root().join(file)).map_err(|error| format!("{file}: {error}"))?;
    constant::value(&source, name).map_err(|problem| format!("{file}: {problem}"))
}

/// Returns the member's files and those in [`SOURCES`], without their tests, which invent names.
fn sources() -> impl Iterator<Item = String> {
    let is_test = |path: &Path| {
        path.strip_prefix(root()).unwrap().iter().any(|part| part == "tests" || part == "tests.rs")
    };
    let paths = SOURCES
        .iter()
        .flat_map(|dir| files(&root().join(dir), "rs"))
        .chain(member_sources())
        .filter(move |path| !is_test(path));
    let texts = paths.map(|path| fs::read_to_string(path).expect("a source file"));
    texts.map(|text| text.split("\nmod tests {").next().unwrap_or_default().to_owned())
}
