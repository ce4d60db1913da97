//! Prints the result of a run. The verdict comes last, so that it stays on the screen.

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use quorate_check::headline::{Headline, Label};
use quorate_commands::output;
use quorate_types::Level;

use crate::{
    cli::chances,
    torture::{HostileImpact, LevelCounts, Outcome, Store, Summary, external::LockCounts},
};

pub(super) fn print(summary: &Summary, store: Store, has_logs: bool, out: &mut dyn Write) -> io::Result<()> {
    // In any other run, most guarantees are undecided.
    if summary.verdict == Outcome::Ok {
        chances::print(&summary.chances, summary.conclusion.verdict, out)?;
    }
    print_levels(summary, out)?;
    print_counts(summary, out)?;
    print_observations(summary, store, out)?;

    let dir = summary.out.display();
    let logs = if has_logs { format!(" · members' logs: {dir}/node-*/log") } else { String::new() };
    writeln!(out, "report: {dir}/report.html · history: {dir}/history.jsonl{logs}\n")?;
    print_verdict(summary, out)
}

fn print_verdict(summary: &Summary, out: &mut dyn Write) -> io::Result<()> {
    let Summary { not_checked, chances, .. } = summary;
    for reason in &summary.reasons {
        writeln!(out, "{reason}")?;
    }
    if matches!(summary.verdict, Outcome::Ok | Outcome::Unknown) {
        for what in not_checked {
            writeln!(out, "not checked: {what}")?;
        }
    }
    if summary.verdict == Outcome::Void && summary.falls_short {
        writeln!(
            out,
            "if this machine is busy or slow, stop other work, use a release build, or pass a longer --duration"
        )?;
    }

    if let Some(words) = summary.isolation.in_words(chances).filter(|_| summary.verdict != Outcome::Void) {
        writeln!(out, "{words}")?;
    }

    let verdict = match summary.conclusion.headline() {
        Headline { label: Label::Ok, text } => format!("passed: {text}; {}, and held", chances.in_words()),
        Headline { label, text } => format!("{}: {text}", label.name()),
    };
    writeln!(out, "{verdict} (seed {})", summary.seed)
}

fn print_levels(summary: &Summary, out: &mut dyn Write) -> io::Result<()> {
    let rows = summary.levels.iter().map(|(level, counts)| {
        let LevelCounts { ok, failed, stale, violations, excused } = counts;
        let counts = [ok, failed, stale, violations, excused].map(|count| count.to_string());
        [vec![(*level).to_owned()], counts.to_vec()].concat()
    });

    let head = ["LEVEL", "OK", "FAILED", "STALE", "VIOLATIONS", "EXCUSED"];
    if !summary.levels.is_empty() {
        writeln!(out, "{}\n", output::table(&head, rows))?;
    }
    Ok(())
}

fn print_counts(summary: &Summary, out: &mut dyn Write) -> io::Result<()> {
    let Summary { operations, unknown, faults, faults_landed, violations, disturbed, replayed, .. } = summary;
    writeln!(out, "{operations} operations, {unknown} of unknown outcome, {violations} violations")?;
    if *replayed > 0 {
        writeln!(
            out,
            "{replayed} more requests of random shapes were replayed in the order of their revisions"
        )?;
    }
    if *faults == 0 {
        return writeln!(out, "no faults were injected");
    }

    let describe = |(kind, (injected, landed)): (&&str, &(u64, u64))| {
        if landed == injected { format!("{kind} {landed}") } else { format!("{kind} {landed} of {injected}") }
    };
    let kinds = summary.faults_by_kind.iter().map(describe);
    let kinds = kinds.collect::<Vec<_>>().join(", ");
    writeln!(out, "{faults_landed} of {faults} faults landed: {kinds}")?;
    writeln!(out, "{}", describe_disturbed(disturbed))
}

fn describe_disturbed(counts: &BTreeMap<&str, u64>) -> String {
    let kinds: Vec<_> = counts.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    match counts.values().sum::<u64>() {
        0 => "no fault disturbed a request on keys".to_owned(),
        sum => format!("faults disturbed {sum} requests on keys: {}", kinds.join(", ")),
    }
}

/// Prints the servers' conditions, and what else the run has seen.
fn print_observations(summary: &Summary, store: Store, out: &mut dyn Write) -> io::Result<()> {
    for server in &summary.servers {
        writeln!(out, "{}", server.summary)?;
    }

    if let Some(LockCounts { holders, acquired, lost_by_healthy_holders, lost_by_paused_holders }) =
        summary.locks
    {
        writeln!(
            out,
            "locks: {holders} holders at a time, {acquired} acquired, {lost_by_healthy_holders} lost by healthy \
             holders, {lost_by_paused_holders} lost by paused holders"
        )?;
    }

    if let Some(reads) = summary.levels.get(Level::Eventual.name()).filter(|_| store == Store::Etcd) {
        let LevelCounts { ok, stale, .. } = reads;
        writeln!(out, "{stale} of {ok} serializable reads (`eventual`) were stale, which etcd allows")?;
    }

    if let (Some(without), Some(with)) = (summary.lost_without_fencing, summary.lost_with_fencing) {
        writeln!(out, "updates lost under a lock: {without} without fencing, {with} with fencing")?;
    }

    if let Some(impact) = &summary.hostile {
        let HostileImpact { quiet_p99_ms, hostile_p99_ms, peak_mib } = impact;
        writeln!(
            out,
            "p99 of reads and writes: {quiet_p99_ms:.1} ms, with hostile clients {hostile_p99_ms:.1} ms; \
             a member used at most {peak_mib} MiB"
        )?;
    }
    Ok(())
}
