//! `undo`: takes back the changes of some revisions, with ordinary reads and transactions.
//!
//! 1. `scope` replays the revisions, to learn which keys to look at.
//! 2. `plan` compares those keys (`pairs`) before the revisions, after them, and now. It stores its `steps`, so that
//!    from the first write on, a compaction takes away no value that is still needed.
//! 3. `write` has the cluster check the permissions, and then takes the steps. Each is conditional on the state that the
//!    revisions have left behind. `deletions` finds the later changes that no condition can detect.
//!
//! docs/adr/0040-undo.md has the reasons.

mod deletions;
mod pairs;
mod plan;
mod report;
mod scope;
mod steps;
mod write;

use std::{os::unix::ffi::OsStringExt, process::ExitCode};

use quorate_client::recipes::leave;
use quorate_types::{Error, FIRST_REVISION, KeyRange, Refusal};
use tokio::time::Instant;

use self::{
    deletions::LaterDeletions,
    report::{Outcome, Report},
    scope::Scope,
    steps::Steps,
    write::{Writer, check_permissions},
};
use super::Kept;
use crate::{
    Context, Failure,
    args::{Revisions, UndoArgs},
    exit_code, output,
};

pub async fn undo(context: &mut Context<'_>, args: UndoArgs) -> Result<ExitCode, Failure> {
    let UndoArgs { revisions, prefix, dry_run, .. } = args;
    if revisions.first != revisions.last && prefix.is_none() {
        return Err(Failure::usage(
            "a range of revisions also has the writes of other clients: add a PREFIX, or \"\" for all keys",
        ));
    }
    let keys = KeyRange::prefix(prefix.unwrap_or_default().into_vec());

    let mut report = Report::new(dry_run);
    let undone = take_back(context, revisions, &keys, &mut report).await;
    // A session that stays open expires by itself.
    leave(Instant::now(), context.client.close_session()).await;

    match undone {
        Ok(()) => Ok(report.finish(context, revisions)?),
        Err(failure) => Err(report.stopped_by(failure)),
    }
}

async fn take_back(
    context: &mut Context<'_>,
    revisions: Revisions,
    keys: &KeyRange,
    report: &mut Report,
) -> Result<(), Failure> {
    let unreadable = |error| unreadable(error, keys);
    let kept = Kept::read(context, keys).await.map_err(unreadable)?;
    check_kept(revisions, &kept)?;

    let Some(scope) = Scope::read(context, revisions, keys, report).await.map_err(unreadable)? else {
        let place =
            if *keys == KeyRange::all() { String::new() } else { format!(" with {}", output::keys(keys)) };
        return Err(Failure::new(exit_code::NEGATIVE, format!("{revisions} changed no key{place}")));
    };

    let now = kept.header.revision;
    let mut deletions = LaterDeletions::new(context, scope.deleted(), revisions.last);
    deletions.read_until(now).await?;
    let mut steps = plan::plan(context, revisions, now, scope.ranges(), &deletions, report).await?;

    // A user who may only read still sees what would change.
    if report.is_dry_run {
        show(context, &mut steps, report)?;
    }
    check_permissions(context, &mut steps, report).await?;
    if report.is_dry_run {
        return Ok(());
    }

    // Planning has taken time.
    deletions.read_until(Kept::read(context, keys).await?.header.revision).await?;
    Writer { context, deletions, report, txn_ops_max: None }.write_all(&mut steps).await
}

fn check_kept(revisions: Revisions, kept: &Kept) -> Result<(), Failure> {
    let (oldest, newest) = (kept.oldest, kept.header.revision);
    if revisions.last > newest {
        return Err(Failure::usage(format!(
            "revision {} does not exist: the newest is {newest}",
            revisions.last
        )));
    }
    if revisions.first == FIRST_REVISION {
        return Err(Failure::usage("revision 1 is the empty store: the first change has revision 2"));
    }
    if revisions.first > oldest {
        return Ok(());
    }

    let message = format!(
        "the keys from before revision {} are compacted: only the revisions after {oldest} can be undone. A backup may \
         still have them",
        revisions.first
    );
    Err(Failure { message, ..Error::Compacted { requested: revisions.first - 1, compacted: oldest }.into() })
}

/// Tells a user who may not read all keys to name a prefix.
fn unreadable(error: Error, keys: &KeyRange) -> Failure {
    if error.refusal() != Some(Refusal::PermissionDenied) || *keys != KeyRange::all() {
        return error.into();
    }

    let message =
        "permission denied: this user may not read all keys, so add a PREFIX, as in `quorate undo 57 app/`";
    Failure { message: message.to_owned(), ..error.into() }
}

fn show(context: &mut Context<'_>, steps: &mut Steps, report: &mut Report) -> Result<(), Failure> {
    for batch in steps.batches()? {
        for step in batch? {
            report.add(context, &step.key, Outcome::of(&step))?;
        }
    }
    Ok(())
}
