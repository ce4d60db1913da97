//! `undo`: reverts the changes that the named revisions have made to the selected keys, with ordinary reads and
//! transactions.
//!
//! 1. `changes` replays the history, to learn which keys to look at, and whether other revisions have changed them too.
//! 2. `plan` compares those keys (`pairs`) before the revisions and now. It stores its `steps`, so that from here on a
//!    compaction takes away no value that is still needed, and temporary errors are waited out (`patience`).
//!    Both steps read scattered keys one by one (`waste`).
//! 3. After a check of the `permissions`, `write` takes the steps. Each is conditional on the state that the plan has seen.
//!    `deletions` finds the later changes that no condition can detect, and `leases` the keys that would have expired.
//! 4. `obstacles` explains the conflicts.
//!
//! `one_key` applies the same rules to a single key, for the console.
//!
//! docs/adr/0040-undo.md has the reasons.

mod changes;
mod deletions;
mod key_id;
mod leases;
mod lost_write;
mod obstacles;
mod one_key;
mod pairs;
mod patience;
mod permissions;
mod plan;
mod report;
mod steps;
mod waste;
mod write;

use std::{process::ExitCode, time::Duration};

use quorate_client::recipes::leave;
use quorate_types::{Error, FIRST_REVISION, KeyRange, Refusal};
use tokio::time::Instant;

use self::{
    changes::Changes, deletions::LaterDeletions, leases::Leases, obstacles::Obstacles, patience::Patience,
    report::Report, steps::Steps, write::Writer,
};
pub use self::{
    lost_write::Fate,
    one_key::{KeyWrite, Unwritten},
};
use super::Kept;
use crate::{
    Context, Failure,
    args::{RevisionsArg, UndoArgs},
    exit_code,
    interrupt::Interrupt,
    kv::read_stdin,
    output,
    progress::Progress,
    revisions::Revisions,
};

/// The interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

const HOW_TO_SELECT: &str = "add KEY, PREFIX --prefix, or KEY --range-end END";

/// Everything that the writes need from the history.
struct Plan {
    /// The selected keys, or the only key that the revisions have changed.
    keys: KeyRange,
    steps: Steps,
    deletions: LaterDeletions,
}

pub async fn undo(context: &mut Context<'_>, args: UndoArgs) -> Result<ExitCode, Failure> {
    let selection = args.keys().map(|keys| keys.range());
    let named = match args.revisions {
        RevisionsArg::Listed(revisions) => revisions,
        RevisionsArg::Stdin => {
            let parsed = String::from_utf8_lossy(&read_stdin()?).parse();
            parsed.map_err(|why: String| Failure::usage(format!("standard input: {why}")))?
        }
    };

    let progress = Progress::new(PROGRESS_INTERVAL);
    let mut report = Report::new(args.dry_run, &progress);
    let interrupt = Interrupt::default();
    let patience = Patience::new(&interrupt, &progress, args.dry_run);

    let undone = match make_plan(context, &named, selection, &progress, &mut report).await {
        // A dry run has written nothing, so a signal can simply end it.
        Ok(plan) if args.dry_run => carry_out(context, plan, &named, &patience, &mut report).await,
        Ok(plan) => interrupt.run(carry_out(context, plan, &named, &patience, &mut report)).await,
        Err(failure) => Err(failure),
    };
    // A session that stays open expires by itself.
    leave(Instant::now(), context.client.close_session()).await;

    match undone {
        Ok(()) => Ok(report.finish(context)?),
        Err(failure) => Err(report.stopped_by(context, failure)),
    }
}

async fn make_plan(
    context: &Context<'_>,
    named: &Revisions,
    selection: Option<KeyRange>,
    progress: &Progress,
    report: &mut Report<'_>,
) -> Result<Plan, Failure> {
    let unreadable = |error| unreadable(error, selection.is_some());
    let searched = selection.clone().unwrap_or_else(KeyRange::all);
    let source = &context.source();
    let kept = Kept::read(source, &searched).await.map_err(unreadable)?;
    check_kept(named, &kept)?;

    let mut changes = Changes::read(source, named, &searched, progress).await.map_err(unreadable)?;
    let keys = selected_keys(named, selection, &changes)?;

    let now = kept.header.revision;
    let deletions = LaterDeletions::watch(source, changes.deleted(), now).await?;
    changes.read_later(source, named, now, progress).await?;

    let steps = plan::plan(context, &changes, named.first() - 1, now, report).await?;
    Ok(Plan { keys, steps, deletions })
}

async fn carry_out<'p>(
    context: &mut Context<'_>,
    Plan { keys, mut steps, deletions }: Plan,
    named: &Revisions,
    patience: &Patience<'p>,
    report: &mut Report<'p>,
) -> Result<(), Failure> {
    // A user who may only read still sees what would change.
    if report.is_dry_run {
        show(context, &mut steps, patience, report).await?;
    }
    permissions::check(context, &mut steps, patience, report).await?;

    if !report.is_dry_run {
        let source = &context.source();
        let newest = patience.retry(|| Kept::read(source, &keys)).await??.header.revision;
        Writer::new(context, report, patience, deletions, newest).write_all(&mut steps).await?;
    }

    if report.conflicts.count() > 0 {
        report.obstacles = Some(Obstacles::find(context, named, &keys, report).await);
    }
    Ok(())
}

fn check_kept(named: &Revisions, kept: &Kept) -> Result<(), Failure> {
    let (first, last) = (named.first(), named.last());
    let (oldest, newest) = (kept.oldest, kept.header.revision);
    if last > newest {
        return Err(Failure::usage(format!("revision {last} does not exist: the newest is {newest}")));
    }
    if first == FIRST_REVISION {
        return Err(Failure::usage("revision 1 is the empty store: the first change has revision 2"));
    }
    if first > oldest {
        return Ok(());
    }

    let message = format!(
        "the keys from before revision {first} are compacted: only the revisions after {oldest} can be undone. A backup \
         may still have them"
    );
    Err(Failure { message, ..Error::Compacted { requested: first - 1, compacted: oldest }.into() })
}

/// Fails if the revisions have changed no selected key, or several keys without a selection.
fn selected_keys(
    named: &Revisions,
    selection: Option<KeyRange>,
    changes: &Changes,
) -> Result<KeyRange, Failure> {
    let no_change = |details: &str| Failure::new(exit_code::NEGATIVE, format!("{named} {details}"));
    match (selection, changes.bounds()) {
        (Some(keys), Some(_)) => Ok(keys),
        (None, Some((lowest, highest))) if lowest == highest => Ok(KeyRange::key(lowest.clone())),
        (None, Some((lowest, highest))) => Err(Failure::usage(format!(
            "{named} changed {} keys, from {} to {}, so select those to undo: {HOW_TO_SELECT}",
            changes.count(),
            output::bytes(lowest),
            output::bytes(highest),
        ))),
        (Some(keys), None) if keys.single().is_some() => Err(no_change(&format!(
            "did not change the {}; for the keys that start with it, add --prefix",
            output::keys(&keys)
        ))),
        (Some(keys), None) if keys != KeyRange::all() => {
            Err(no_change(&format!("changed no key with {}", output::keys(&keys))))
        }
        (_, None) => Err(no_change("changed no key")),
    }
}

/// Tells a user who may not read all keys to select some.
fn unreadable(error: Error, has_selection: bool) -> Failure {
    if has_selection || error.refusal() != Some(Refusal::PermissionDenied) {
        return error.into();
    }

    let message = format!("permission denied: this user may not read all keys, so {HOW_TO_SELECT}");
    Failure { message, ..error.into() }
}

async fn show(
    context: &mut Context<'_>,
    steps: &mut Steps,
    patience: &Patience<'_>,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let mut leases = Leases::default();
    for batch in steps.batches()? {
        let mut batch = batch?;
        leases.check(context, patience, &mut batch).await?;
        for step in &batch {
            report.add(context, step)?;
        }
    }
    Ok(())
}
