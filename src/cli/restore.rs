//! `restore`: prepares the first member of a new cluster from a backup.

use std::{
    io::Write,
    num::NonZeroU64,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_commands::{
    Failure, OutputForm, note, output,
    times::{Selection, Timeline, TypedTime, utc},
};
use quorate_common::env::blocking;
use quorate_node::{PreparedRestore, RESTORE_REVISION_GAP, RestorePoint, RestoredCluster};
use quorate_store::state::snapshot::{ENDED_LEASE_TTL_MS, backup::VerifiedBackup};
use quorate_types::input::unquote;

use super::{
    args::RestoreArgs,
    backup::{print, time},
};

/// The largest `--bump-revision`. It keeps revisions below 2^53, which JavaScript and jq hold exactly.
const BUMP_MAX: u64 = 1_000_000_000_000_000;

/// Prepares a data directory from a backup, and prints the revision, keys and leases of the new cluster.
pub(super) async fn run(
    args: RestoreArgs,
    form: OutputForm,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    super::variable_warnings().into_iter().for_each(note);
    let config = args.config.load().map_err(Failure::usage)?;
    let has_others = config.members.len() > 1;
    let has_replicas = config.peers.len() > 1;
    let data_dir = config.data_dir.clone();

    let preparing = blocking(move || PreparedRestore::new(&config, &args.file));
    let prepared = preparing.await.map_err(Failure::other)??;
    let last_time_ms = prepared.backup().summary.last_time_ms;

    let selection = args.time.map(|time| select(prepared.backup(), time)).transpose()?;
    let revision = args.revision.or(selection.as_ref().map(|selection| selection.revision));
    let point = revision.map_or(RestorePoint::Newest, RestorePoint::Revision);

    let bump = args.bump.bump_revision;
    let mut restored = blocking(move || prepared.run(point, bump)).await.map_err(Failure::other)??;
    restored.restored_time_ms = selection.as_ref().map(|selection| selection.reached_ms);

    match form {
        OutputForm::Json => output::json(out, &restored)?,
        _ => print(out, form, &restored.begins_with)?,
    }
    if revision.is_some() {
        note(describe_point(&restored));
    }
    if let Some(selection) = &selection {
        note_missing_writes(selection, last_time_ms);
    }
    note_unknown_ttls(&restored.keys_with_unknown_ttl);
    note_deleted_locks(&restored);
    warn_of_repeats(restored.begins_with.revision, bump);
    super::owner::note_if_roots(&data_dir);
    if has_others {
        note("now start all members with `quorate serve`; the other members need empty data directories");
    }
    if has_replicas {
        note(
            "unlike with etcd, restore on one replica only: run `quorate set-aside` on the others, and then start all \
             with `quorate serve`",
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses the value of `--bump-revision`.
pub(super) fn parse_bump(text: &str) -> Result<NonZeroU64, String> {
    let bump = unquote(text).parse::<NonZeroU64>().ok().filter(|bump| bump.get() <= BUMP_MAX);
    bump.ok_or_else(|| format!("expected a whole number from 1 to {BUMP_MAX}, such as 1000000000"))
}

/// Selects the backup's revision for a time.
fn select(backup: &VerifiedBackup, time: TypedTime) -> Result<Selection, Failure> {
    if backup.times.first().is_none() {
        return Err(Failure::usage("the backup has no recorded times: select a revision instead"));
    }

    let times = backup.times.as_slice().iter().map(|time| (time.revision, time.unix_ms));
    let now_ms = since_epoch(SystemTime::now()).as_millis() as u64;
    Timeline::new(times, backup.summary.revision, now_ms).select(time).map_err(Failure::usage)
}

/// Names the writes that may be earlier than the requested time, but are not restored.
fn note_missing_writes(selection: &Selection, last_time_ms: Option<u64>) {
    if let Some(left_out) = selection.left_out() {
        note(left_out);
    }

    // A backup does not say when it was saved.
    if let Some(last_ms) = last_time_ms.filter(|last_ms| *last_ms < selection.unix_ms) {
        note(format_args!(
            "the backup's times end at {}. If it was saved before {}, the writes since it was saved are missing",
            utc(last_ms),
            utc(selection.unix_ms)
        ));
    }
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Describes the restore point, and how many leases had to be granted again because they ended after it.
fn describe_point(restored: &RestoredCluster) -> String {
    let RestoredCluster { restored_revision, restored_time_ms, leases_granted_again, .. } = restored;
    let time = restored_time_ms.map_or(String::new(), |unix_ms| format!(", reached by {}", time(unix_ms)));
    let leases = match leases_granted_again {
        0 => String::new(),
        1 => "; 1 lease had ended since then, and was granted again".to_owned(),
        count => format!("; {count} leases had ended since then, and were granted again"),
    };
    format!("restored the keys as of revision {restored_revision}{time}{leases}")
}

/// Warns if the clock cannot order this restore and the next one, or an earlier one of the same backup.
fn warn_of_repeats(first_revision: u64, bump: Option<NonZeroU64>) {
    let bump = bump.map_or(RESTORE_REVISION_GAP, NonZeroU64::get);
    let without_bump = first_revision.saturating_sub(bump) + RESTORE_REVISION_GAP;
    let highest = first_revision.max(without_bump);
    if Duration::from_micros(highest) <= since_epoch(SystemTime::now()) {
        return;
    }

    let safe_bump = bump.max(RESTORE_REVISION_GAP).saturating_add(RESTORE_REVISION_GAP);
    if bump < 2 * RESTORE_REVISION_GAP {
        note(format!(
            "warning: this restore is safe only if the backup was not restored before. If it was, repeat this restore with \
             --bump-revision {safe_bump}"
        ));
    }
    note(format!(
        "warning: before the next restore, wait until {}, or restore the same backup with --bump-revision {safe_bump}. \
         Otherwise it can repeat this cluster's fencing tokens",
        time(highest.div_ceil(1_000_000) * 1000)
    ));
}

fn note_unknown_ttls(keys: &[String]) {
    if !keys.is_empty() {
        note(format!(
            "the time to live of these keys ({}) is unknown. Unless you put them again, they expire {:?} after the start:\n  {}",
            keys.len(),
            Duration::from_millis(ENDED_LEASE_TTL_MS),
            keys.join("\n  ")
        ));
    }
}

pub(super) fn note_deleted_locks(restored: &RestoredCluster) {
    if restored.lock_entries_deleted > 0 {
        note(format!(
            "deleted the holders and waiters of locks and elections ({}), because their grants may have ended:\n  {}",
            restored.lock_entries_deleted,
            restored.deleted_keys.join("\n  ")
        ));
    }
}
