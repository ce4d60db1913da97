//! `check`: checks a recorded history for consistency violations.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::Args;
use quorate_check::{
    self as check, History, Model, Options, Progress, Recording, Verdict,
    format::{self, Format, Hints, jepsen},
};
use quorate_commands::{Failure, GlobalArgs, OutputForm, byte_size, exit_code, output};
use quorate_types::input::text::unreadable;

use self::progress::{Counted, with_progress};
pub(super) use self::standard::StandardArgs;
use super::wrap;

mod details;
mod progress;
mod standard;
mod verdict;

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The history to check, the directory of a run, or `-` for standard input. It may be compressed with gzip.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Format of the history [default: detected from its first bytes]
    #[arg(long, value_enum, value_name = "FORM")]
    pub format: Option<Format>,
    /// Data model of the history: kv, register, cas-register, counter, list-append, set or lock [default:
    /// inferred from its rows]
    #[arg(long, value_name = "MODEL")]
    pub model: Option<Model>,
    #[command(flatten)]
    standard: StandardArgs,
    /// The value that all keys, or one key, had before the history began. Can be repeated [default: keys are
    /// missing, and counters are 0]
    #[arg(long, value_name = "[KEY=]VALUE", allow_negative_numbers = true)]
    initial: Vec<String>,
    /// Skip this unknown field of Jepsen's rows, because it does not change their meaning. Can be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    ignore_field: Vec<String>,
    /// Time limit for the check, once the history is read. Anything undecided by then is reported as unknown.
    #[arg(long, value_parser = quorate_commands::duration, default_value = "60s", value_name = "TIME")]
    pub deadline: Duration,
    /// Memory limit for searches, such as 512MiB.
    #[arg(long, value_parser = byte_size::parse::<u64>, default_value = "2GiB", value_name = "SIZE")]
    pub memory: u64,
    /// Also print all assumptions, the status of each guarantee, and the counts of each tier and level.
    #[arg(long)]
    details: bool,
    /// Write an HTML report.
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Convert the history to this format and write it to --out, without checking it.
    #[arg(long, value_enum, value_name = "FORM", requires = "out")]
    pub export: Option<Format>,
    /// Export only this key, as a register; for edn [default: all list-append transactions]
    #[arg(long, value_name = "KEY", requires = "export")]
    pub key: Option<String>,
    /// Output file of --export.
    #[arg(long, value_name = "FILE", requires = "export")]
    pub out: Option<PathBuf>,
}

pub(super) fn check(args: &CheckArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    if matches!(args.export, Some(Format::Jsonl)) && args.key.is_some() {
        return Err(Failure::usage("--key needs --export edn"));
    }

    let bytes = Progress::default();
    let mut recording = with_progress(|| progress::reading(&bytes), || read(args, &bytes))?;
    recording.set_initial(&args.initial).map_err(|why| Failure::usage(format!("--initial: {why}")))?;

    if let (Some(format), Some(path)) = (args.export, &args.out) {
        let history = recording.into_history().map_err(|why| file_error(&args.file, &why))?;
        export(&history, format, args.key.as_deref(), path)?;
        return Ok(ExitCode::SUCCESS);
    }

    let options = Options {
        model: args.model,
        standard: args.standard.standard.or(recording.history().about.standard).unwrap_or_default(),
        deadline: args.deadline,
        memory_bytes_max: args.memory,
        ..Options::default()
    };

    let operations = Progress::default();
    let check = || recording.check_with_progress(&options, &operations);
    let findings = with_progress(|| progress::checking(&operations, options.deadline), check);

    let history = recording.history();
    let assumed = recording.assumptions(&findings);
    if let Some(path) = &args.report {
        let save = || check::report::save_assuming(history, &findings, &assumed, path);
        let written = with_progress(|| "writing the report".to_owned(), save);
        written.map_err(|error| file_error(path, &error))?;
    }

    output::unless_closed(match global.output {
        OutputForm::Json => output::json(out, &verdict::VerdictObject::new(history, &findings, &assumed)),
        _ => wrap::print(out, |out| verdict::print(history, &findings, &assumed, args.details, out)),
    })?;

    Ok(match findings.verdict() {
        Verdict::Ok => ExitCode::SUCCESS,
        Verdict::Violated => ExitCode::FAILURE,
        Verdict::Unknown | Verdict::Void => ExitCode::from(exit_code::INCONCLUSIVE),
    })
}

/// Buffer size for reading and writing histories, in bytes.
const BUFFER_BYTES: usize = 1 << 20;

/// What torture and Jepsen call the history in the directory of a run.
const HISTORY_NAMES: [&str; 4] = ["history.jsonl", "history.edn", "history.txt", "jepsen.log"];

fn read(args: &CheckArgs, bytes: &Progress) -> Result<Recording, Failure> {
    let mut hints = Hints::default();
    hints.format = args.format;
    hints.model = args.model;
    hints.ignored_fields = args.ignore_field.clone();

    let recording = match &*args.file.to_string_lossy() {
        "-" => format::load(io::stdin().lock(), &hints),
        _ => {
            let inside = HISTORY_NAMES.iter().map(|name| args.file.join(name)).find(|path| path.is_file());
            let file = File::open(inside.as_ref().unwrap_or(&args.file));
            let file = file.map_err(|error| file_error(&args.file, &unreadable(&args.file, &error)))?;

            bytes.expect(file.metadata().map_or(0, |metadata| metadata.len()));
            format::load(BufReader::with_capacity(BUFFER_BYTES, Counted { file, bytes }), &hints)
        }
    };
    recording.map_err(|error| file_error(&args.file, &error))
}

fn file_error(file: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure { code: exit_code::FAILED, ..Failure::usage(format!("{}: {error}", file.display())) }
}

fn export(history: &History, format: Format, key: Option<&str>, path: &Path) -> Result<(), Failure> {
    let file = File::create(path).map_err(|error| file_error(path, &error))?;
    let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
    let written = match (format, key) {
        (Format::Jsonl, _) => format::jsonl::write(history, &mut file).map_err(Into::into),
        (Format::Edn, Some(key)) => jepsen::write_register(history, key, &mut file),
        (Format::Edn, None) => jepsen::write_lists(history, &mut file),
    };
    written.map_err(|error| file_error(path, &error))?;
    file.flush().map_err(|error| file_error(path, &error))
}
