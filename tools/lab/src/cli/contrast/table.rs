//! Prints the results of `contrast` for people. The table fits 80 columns.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    time::Duration,
};

use quorate_commands::output;
use quorate_types::NodeId;

use crate::bench::contrast::{Contrast, Roles, Row};

const HEAD: [&str; 6] = ["READ", "LATENCY", "MECHANISM", "STALE", "BY", "ASSUMES"];

const LEGEND: &str = "\
LATENCY is the median. A STALE answer lacks a write that was acknowledged before
the read began, and BY is the longest time that an answer had been out of date.";

pub(super) fn print(contrast: &Contrast, out: &mut dyn Write) -> io::Result<()> {
    let Contrast { roles, writes, duration_s, reads, .. } = contrast;
    writeln!(out, "{} Writes: {writes} in {duration_s} s.\n", describe(roles))?;
    writeln!(out, "{}\n\n{LEGEND}", output::table(&HEAD, reads.iter().map(cells)))?;

    let notes = notes(contrast);
    if !notes.is_empty() {
        writeln!(out, "\n{}", notes.join("\n"))?;
    }
    Ok(())
}

/// Lists the members by role: `Leader: 2. Followers: 3. Cut off: 1.`
fn describe(roles: &Roles) -> String {
    let Roles { leader, followers, cut_off, .. } = roles;
    let cut_off = if cut_off.is_empty() { String::new() } else { format!(" Cut off: {}.", list(cut_off)) };
    format!("Leader: {leader}. Followers: {}.{cut_off}", list(followers))
}

fn list(members: &[NodeId]) -> String {
    let ids: Vec<_> = members.iter().map(NodeId::to_string).collect();
    if ids.is_empty() { "none".to_owned() } else { ids.join(", ") }
}

/// Formats a row. If it has no answers, its most frequent error takes the place of the latency and the mechanism.
fn cells(row: &Row) -> Vec<String> {
    let commonest_error = row.errors.iter().max_by_key(|(_, count)| **count).map(|(kind, _)| *kind);
    let [latency, mechanism, stale] = match commonest_error.filter(|_| row.answers == 0) {
        Some(kind @ ("deadline" | "connection")) => ["failed", kind, "-"].map(str::to_owned),
        Some(kind) => ["refused", kind, "-"].map(str::to_owned),
        None => [
            time(row.p50_ms),
            Vec::from_iter(row.mechanisms.iter().copied()).join(", "),
            format!("{} of {}", row.stale, row.answers),
        ],
    };
    vec![row.read.clone(), latency, mechanism, stale, time(row.stale_max_ms), row.assumes.to_owned()]
}

fn time(ms: Option<f64>) -> String {
    ms.map_or("-".to_owned(), |ms| output::duration(Duration::from_secs_f64(ms / 1e3)))
}

/// Returns a line for everything that the table does not show.
fn notes(contrast: &Contrast) -> Vec<String> {
    let mut notes = Vec::new();
    for row in contrast.reads.iter().filter(|row| row.answers > 0 && !row.errors.is_empty()) {
        notes.push(format!("Failed reads of \"{}\": {}.", row.read, counts(&row.errors)));
    }
    if !contrast.write_errors.is_empty() {
        notes.push(format!("Failed writes: {}.", counts(&contrast.write_errors)));
    }
    if contrast.had_election {
        notes.push("There was an election during the run, so the roles may have changed.".to_owned());
    }
    for member in &contrast.roles.unreachable {
        notes.push(format!("Member {member} was left out, because it did not report its status."));
    }
    notes
}

fn counts(errors: &BTreeMap<&str, u64>) -> String {
    errors.iter().map(|(kind, count)| format!("{count} with {kind}")).collect::<Vec<_>>().join(", ")
}
