//! `backup save` and `backup inspect`.

use std::{
    io::{self, Write},
    process::ExitCode,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use futures::StreamExt;
use quorate_backup::{Location, SaveError, Sink, save};
use quorate_client::{BackupAnswer, BackupStream};
use quorate_commands::{
    Context, Failure, OutputForm, evidence, output, progress::Progress, signals::Signals,
};
use quorate_common::env::blocking;
use quorate_node::inspect_backup;
use quorate_store::state::snapshot::backup::{self, BackupSummary};
use quorate_types::{Consistency, Evidence};

use super::args::BackupCommand;

/// The interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

fn failure(error: SaveError) -> Failure {
    match error {
        SaveError::Receive(error) => error.into(),
        SaveError::Unsuitable { .. } => Failure::usage(error),
        error => Failure::other(error),
    }
}

pub(super) async fn run(context: &mut Context<'_>, command: BackupCommand) -> Result<ExitCode, Failure> {
    match command {
        BackupCommand::Save { file } => save_to(context, &file).await?,
        BackupCommand::Inspect { file } => {
            let inspected = blocking(move || inspect_backup(&file)).await;
            let backup = inspected.map_err(Failure::other)??;
            print(context.out, context.global.output, &backup.summary)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn save_to(context: &mut Context<'_>, location: &Location) -> Result<(), Failure> {
    let consistency = context.global.consistency().map_err(Failure::usage)?;
    // Catch signals from here on, so that an interruption leaves no partial file behind.
    let mut signals = Signals::all().map_err(Failure::other)?;
    let sink = unless_interrupted(&mut signals, Sink::open(location)).await.map_err(failure)?;
    let takes_output = sink.is_standard_output();
    let (summary, evidence) = match receive(context, consistency, sink, &mut signals).await {
        Ok(saved) => saved,
        // With `-o json`, the failure's object would be appended to the backup.
        Err(error) if takes_output => return Err(Failure { object: None, ..failure(error) }),
        Err(error) => return Err(failure(error)),
    };
    let out: &mut dyn Write = if takes_output { &mut io::stderr() } else { context.out };
    print(out, context.global.output, &summary)?;
    if context.global.evidence && context.global.output != OutputForm::Json {
        writeln!(out, "{}", output::comment(&evidence::describe_read(&evidence)))?;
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

pub(super) fn time(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

pub(super) fn print(out: &mut dyn Write, form: OutputForm, summary: &BackupSummary) -> io::Result<()> {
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
