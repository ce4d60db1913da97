//! Prints the tables of `--details`.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use quorate_check::{
    Findings,
    coverage::{Guarantee, Status},
    report::tier_meaning,
    verdict::GuaranteeCounts,
};
use quorate_commands::output;
use quorate_types::Level;

use crate::cli::chances;

/// Prints the status of each guarantee, the result of each tier, and what each level delivered.
pub(super) fn print(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out)?;
    chances::print(findings.coverage(), findings.verdict(), out)?;
    print_tiers(findings, out)?;
    print_levels(findings, out)
}

fn print_tiers(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    let tiers = findings.tiers.iter().map(|(name, tier)| {
        let meaning = tier_meaning(name);
        let note = tier.note.as_ref().map_or(meaning.to_owned(), |note| format!("{meaning} ({note})"));
        let verdict = format!("{:?}", tier.verdict).to_lowercase();
        vec![(*name).to_owned(), verdict, tier.checked.to_string(), tier.violations.to_string(), note]
    });
    writeln!(out, "{}", output::table(&["TIER", "VERDICT", "CHECKED", "VIOLATIONS", "NOTE"], tiers))
}

/// Prints, for each level and property, how many operations lacked the property and how many were tested.
fn print_levels(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    let levels = Level::ALL.into_iter().map(Level::name);
    let levels = Vec::from_iter(levels.filter_map(|level| findings.guarantees.get_key_value(level)));
    if levels.is_empty() {
        return Ok(());
    }

    let properties: BTreeSet<&str> = levels.iter().flat_map(|(_, counts)| counts.keys().copied()).collect();
    let head: Vec<&str> = ["MISSED/TESTED"].into_iter().chain(properties.iter().copied()).collect();
    let rows = levels.iter().map(|(level, counts)| {
        let cells = properties.iter().map(|property| {
            let status = Guarantee::of_level(level, property).map(|guarantee| findings.status(guarantee));
            counts.get(property).map_or("-".to_owned(), |counts| cell(counts, status))
        });
        [(**level).to_owned()].into_iter().chain(cells).collect()
    });
    writeln!(out, "\n{}", output::table(&head, rows))?;

    writeln!(
        out,
        "\nCounts in parentheses are allowed, because the level does not promise that property. The table compares \
         revisions, so it also counts reads that missed only writes to other keys. Those reads are not stale."
    )
}

fn cell(counts: &GuaranteeCounts, status: Option<Status>) -> String {
    let GuaranteeCounts { promised, checked, violations, excused, .. } = *counts;
    if !promised {
        format!("({violations}/{checked})")
    } else if status == Some(Status::NotChecked) {
        Status::NotChecked.name().to_owned()
    } else if excused > 0 {
        format!("{violations}/{checked}, {excused} excused")
    } else {
        format!("{violations}/{checked}")
    }
}
