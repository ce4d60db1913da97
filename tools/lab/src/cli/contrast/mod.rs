//! `contrast`: compares the kinds of read on a cluster.

mod table;

use std::{io::Write, process::ExitCode, time::Duration};

use clap::Args;
use quorate_commands::{
    Failure, GlobalArgs, OutputForm, exit_code, note, output, progress::Progress, signals::Signals,
    success_if,
};
use quorate_types::{Error, Refusal};

use super::duration_from;
use crate::bench::contrast::{self, Read, Writer};

#[derive(Debug, Args)]
pub struct ContrastArgs {
    /// Compare all eight levels.
    #[arg(long)]
    all: bool,
    /// Length of the measurement.
    #[arg(long, default_value = "8s", value_name = "TIME")]
    #[arg(value_parser = duration_from(Duration::from_millis(100)))]
    duration: Duration,
    /// Prefix of the one key that is written.
    #[arg(long, default_value = "contrast/")]
    prefix: String,
}

pub(super) async fn contrast(
    args: ContrastArgs,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let reads = if args.all { [&Read::MAIN[..], &Read::OTHERS].concat() } else { Read::MAIN.to_vec() };
    let client = global.client()?.build()?;
    let writer = Writer::new(client, &args.prefix, args.duration).await.map_err(cannot_start)?;

    // From here on, a signal must not end the process before the key is removed.
    let mut signals =
        Signals::all().map_err(|error| Failure::other(format!("cannot handle signals: {error}")))?;
    let progress = Progress::new(Duration::MAX);
    progress.print(&format!("Comparing the reads for {}…", output::duration(args.duration)), false);
    let measurement =
        async { contrast::measure(&writer, global, &reads, args.duration).await.map_err(cannot_start) };
    let measured = unless_interrupted(&mut signals, measurement).await;

    let removal = async { writer.remove_key().await.map_err(Failure::from) };
    let removed = unless_interrupted(&mut signals, removal).await;
    progress.clear();
    if let Err(failure) = &removed {
        note(format!("the key {} may remain until its lease expires: {}", writer.key(), failure.message));
    }

    let contrast = measured?;
    output::unless_closed(match global.output {
        OutputForm::Json => output::json(out, &contrast),
        _ => table::print(&contrast, out),
    })?;
    Ok(match removed {
        Ok(()) => success_if(contrast.reads.iter().any(|row| row.answers > 0)),
        Err(failure) => ExitCode::from(failure.code),
    })
}

async fn unless_interrupted<T>(
    signals: &mut Signals,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        outcome = work => outcome,
        _ = signals.next() => Err(Failure::new(exit_code::INTERRUPTED, "interrupted")),
    }
}

/// Adds advice to an error that has prevented the measurement.
fn cannot_start(error: Error) -> Failure {
    let advice = match &error {
        Error::NoLeader
        | Error::NoQuorum
        | Error::NotLeader { .. }
        | Error::Deadline { .. }
        | Error::UnknownOutcome(_) => "; contrast needs a quorum, because it finds stale reads by writing",
        _ if error.refusal() == Some(Refusal::PermissionDenied) => {
            "; choose a --prefix that you may read and write"
        }
        _ => "",
    };

    let mut failure = Failure::from(error);
    failure.message += advice;
    failure
}
