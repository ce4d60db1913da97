//! Reports usage errors, using clap's message by default. With `-o json`, it prints one line on standard error
//! and a JSON object on standard output, as for any other failure.

mod advice;

use std::{
    ffi::{OsStr, OsString},
    io,
    process::ExitCode,
};

use clap::error::ErrorKind;
use quorate_commands::{Failure, OutputForm, exit_code};

use super::fail;

/// Prints a parse error, or the help or version that was asked for. Returns the exit code.
pub(super) fn report(error: clap::Error, args: &[OsString]) -> ExitCode {
    let error = &advice::improve(error, args);
    if error.use_stderr() && wants_json(args) {
        return fail(Failure::usage(one_line(error)), OutputForm::Json, &mut io::stdout().lock());
    }
    // If standard error is closed, there is nowhere else to report to.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(exit_code::USAGE))
}

/// Returns true if the arguments contain `-o json`. Parsing has already failed, so this looks for
/// each spelling of the option.
fn wants_json(args: &[OsString]) -> bool {
    let options: Vec<_> = args.iter().take_while(|arg| *arg != "--").map(OsString::as_os_str).collect();
    let joined = |arg: &OsStr| arg == "--output=json" || arg == "-ojson" || arg == "-o=json";
    let apart = |pair: &[&OsStr]| (pair[0] == "-o" || pair[0] == "--output") && pair[1] == "json";
    options.iter().any(|arg| joined(arg)) || options.windows(2).any(apart)
}

/// Returns clap's message on one line, without the usage and the pointer to `--help`.
fn one_line(error: &clap::Error) -> String {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return "no command specified".to_owned();
    }
    let text = error.render().to_string();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let lines: Vec<_> = lines
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more "))
        .map(|line| line.strip_prefix("error: ").unwrap_or(line))
        .collect();
    lines.join(" ").replace(" tip:", "; tip:")
}

#[cfg(test)]
mod tests;
