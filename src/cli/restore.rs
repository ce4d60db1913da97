//! `restore`: prepares the first member of a new cluster from a backup.

use std::{
    io::Write,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_client::env::blocking;
use quorate_commands::{Failure, OutputForm, note, output};
use quorate_store::state::snapshot::ENDED_LEASE_TTL_MS;

use super::{
    args::RestoreArgs,
    backup::{print, time},
};
use crate::node::{RestorePoint, RestoredCluster, restore};

/// Prepares a data directory from a backup, and prints the revision, keys and leases of the new cluster.
pub(super) async fn run(
    args: RestoreArgs,
    form: OutputForm,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let config = args.config.load().map_err(Failure::usage)?;
    let has_others = config.members.len() > 1;
    let point = match (args.revision, args.time) {
        (Some(revision), _) => RestorePoint::Revision(revision),
        (_, Some(time)) => RestorePoint::Time(since_epoch(time).as_millis() as u64),
        _ => RestorePoint::Newest,
    };
    let restoring = blocking(move || restore(&config, &args.file, point)).await;
    let restored = restoring.map_err(|panic| Failure::new(3, panic))??;
    match form {
        OutputForm::Json => output::json(out, &restored)?,
        _ => print(out, form, &restored.begins_with)?,
    }
    if !matches!(point, RestorePoint::Newest) {
        note(describe_point(&restored));
    }
    note_deleted_locks(&restored);
    if has_others {
        note("now start all members with `quorate serve`; the other members need empty data directories");
    }
    Ok(ExitCode::SUCCESS)
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Describes the restore point, and how many leases had to be granted again because they ended after it.
fn describe_point(restored: &RestoredCluster) -> String {
    let RestoredCluster { restored_revision, restored_time_ms, leases_granted_again, .. } = restored;
    let time = restored_time_ms.map_or(String::new(), |unix_ms| format!(", reached at {}", time(unix_ms)));
    let ttl = Duration::from_millis(ENDED_LEASE_TTL_MS);
    let leases = match leases_granted_again {
        0 => String::new(),
        1 => format!("; 1 lease had ended since then, and was granted again for {ttl:?}"),
        count => format!("; {count} leases had ended since then, and were granted again for {ttl:?}"),
    };
    format!("restored the keys as of revision {restored_revision}{time}{leases}")
}

pub(super) fn note_deleted_locks(restored: &RestoredCluster) {
    if restored.lock_entries_deleted > 0 {
        note(format!(
            "deleted the holders and waiters of locks and elections ({}), because their grants may have ended",
            restored.lock_entries_deleted
        ));
    }
}
