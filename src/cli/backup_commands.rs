//! The `backup`, `restore` and `recover` commands.

use std::{
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::StreamExt;
use quorate_client::{BackupAnswer, BackupStream, env::blocking};
use quorate_commands::{
    Context, Failure, OutputForm, evidence, note, output, progress::Progress, signals::Signals,
};
use quorate_store::state::snapshot::{
    ENDED_LEASE_TTL_MS,
    backup::{self, BackupSummary},
};
use quorate_types::{Consistency, Error, Evidence};

use super::args::{BackupCommand, RestoreArgs};
use crate::{
    backup::{Location, SaveError, Sink, save},
    node::{RestorePoint, RestoredCluster, Survivor, inspect_backup, restore},
};

/// The interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

impl From<SaveError> for Failure {
    fn from(error: SaveError) -> Failure {
        match error {
            SaveError::Receive(error) => error.into(),
            SaveError::Unsuitable { .. } => Failure::usage(error),
            error => Failure::new(3, error),
        }
    }
}

pub(super) async fn run(context: &mut Context<'_>, command: BackupCommand) -> Result<ExitCode, Failure> {
    match command {
        BackupCommand::Save { file } => save_to(context, &file).await?,
        BackupCommand::Inspect { file } => {
            let inspected = blocking(move || inspect_backup(&file)).await;
            let backup = inspected.map_err(|panic| Failure::new(3, panic))??;
            print(context.out, context.global.output, &backup.summary)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn save_to(context: &mut Context<'_>, location: &Location) -> Result<(), Failure> {
    let consistency = context.global.consistency().map_err(Failure::usage)?;
    // Catch signals from here on, so that an interruption leaves no partial file behind.
    let mut signals = Signals::all().map_err(|error| Failure::new(3, error))?;
    let sink = unless_interrupted(&mut signals, Sink::open(location)).await?;
    let takes_output = sink.is_standard_output();
    let (summary, evidence) = match receive(context, consistency, sink, &mut signals).await {
        Ok(saved) => saved,
        // With `-o json`, the failure's object would be appended to the backup.
        Err(error) if takes_output => return Err(Failure { object: None, ..error.into() }),
        Err(error) => return Err(error.into()),
    };
    let out: &mut dyn Write = if takes_output { &mut io::stderr() } else { context.out };
    print(out, context.global.output, &summary)?;
    if context.global.evidence && context.global.output != OutputForm::Json {
        writeln!(out, "# {}", evidence::describe_read(&evidence))?;
    }
    Ok(())
}

/// Asks a member for a backup, and writes it to `sink`.
async fn receive(
    context: &Context<'_>,
    consistency: Consistency,
    sink: Sink,
    signals: &mut Signals,
) -> Result<(BackupSummary, Evidence), SaveError> {
    let asking = context.client.backup(consistency, context.options());
    let BackupAnswer { evidence, parts, .. } = match unless_interrupted(signals, asking).await {
        Ok(answer) => answer,
        Err(error) => {
            sink.abort().await;
            return Err(error);
        }
    };
    let stop = async { signals.next().await.to_string() };
    let progress = Arc::new(Progress::new(PROGRESS_INTERVAL));
    let saved = save(with_progress(parts, progress.clone()), sink, backup::inspect, stop).await;
    progress.clear();
    Ok((saved?.summary, evidence))
}

async fn unless_interrupted<T>(
    signals: &mut Signals,
    work: impl Future<Output = Result<T, impl Into<SaveError>>>,
) -> Result<T, SaveError> {
    tokio::select! {
        result = work => result.map_err(Into::into),
        signal = signals.next() => Err(SaveError::Stopped(signal.to_string())),
    }
}

/// Prints how many bytes have been received, until the stream ends.
fn with_progress(parts: BackupStream, progress: Arc<Progress>) -> BackupStream {
    let mut bytes = 0;
    Box::pin(parts.inspect(move |part| {
        bytes += part.as_ref().map_or(0, |part| part.len() as u64);
        let line = match bytes {
            0 => "the member is preparing the backup".to_owned(),
            _ => format!("{} received", output::size(bytes)),
        };
        progress.print(&line, false);
    }))
}

/// Prepares a data directory from a backup, and prints the revision, keys and leases of the new cluster.
pub(super) async fn run_restore(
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

/// Creates a new cluster from the data of a surviving member, once the user has confirmed it.
pub(super) async fn run_recover(
    data_dir: PathBuf,
    is_confirmed: bool,
    form: OutputForm,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let shown = data_dir.display().to_string();
    let recovering = blocking(move || {
        let survivor = Survivor::open(&data_dir)?;
        let id = survivor.id();
        if !is_confirmed && !confirm(&survivor) {
            return Ok(None);
        }
        survivor.found_cluster().map(|(restored, own)| Some((id, restored, own)))
    });
    let recovered: Result<_, Error> = recovering.await.map_err(|panic| Failure::new(3, panic))?;
    let Some((id, restored, own)) = recovered? else {
        return Err(Failure::usage("not confirmed: nothing was changed"));
    };
    match form {
        OutputForm::Json => output::json(out, &restored)?,
        _ => print(out, form, &restored.begins_with)?,
    }
    note_deleted_locks(&restored);
    note(format_args!(
        "now start the member: quorate serve --id {id} --data-dir {shown} --member {id}={},{}",
        own.peer, own.client
    ));
    Ok(ExitCode::SUCCESS)
}

/// Prints the position of the member's last log entry and what may be lost. Returns whether the user answers
/// yes.
fn confirm(survivor: &Survivor) -> bool {
    let log = survivor.last_entry().map_or("is empty".to_owned(), |last| format!("ends with {last}"));
    note(format_args!(
        "member {} of cluster {} will become the only member of a new cluster. Its log {log}: later writes \
         will be lost. No other member of the old cluster may ever run again. Type yes to continue:",
        survivor.id(),
        survivor.cluster_id()
    ));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes"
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

fn note_deleted_locks(restored: &RestoredCluster) {
    if restored.lock_entries_deleted > 0 {
        note(format!(
            "deleted the holders and waiters of locks and elections ({}), because their grants may have ended",
            restored.lock_entries_deleted
        ));
    }
}

fn time(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

fn print(out: &mut dyn Write, form: OutputForm, summary: &BackupSummary) -> io::Result<()> {
    if form == OutputForm::Json {
        return output::json(out, summary);
    }
    let BackupSummary { cluster_id, revision, compact_revision, keys, leases, bytes, .. } = summary;
    let numbers = [cluster_id, revision, compact_revision, keys, leases].map(u64::to_string);
    let times = [summary.first_time_ms, summary.last_time_ms];
    let times = times.map(|unix_ms| unix_ms.map_or("-".to_owned(), time));
    let row = numbers.into_iter().chain([output::size(*bytes)]).chain(times).collect();
    let head = ["CLUSTER", "REVISION", "COMPACTED", "KEYS", "LEASES", "SIZE", "FROM", "TO"];
    writeln!(out, "{}", output::table(&head, [row].into_iter()))
}
