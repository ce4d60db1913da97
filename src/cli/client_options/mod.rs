//! Which client options each command accepts.
//!
//! The options are declared as global arguments in clap, so they may precede or follow the command. An option
//! that has no effect on a command is hidden from its help and rejected on the command line. The variable
//! `QUORATE_ENDPOINTS` is never rejected.

use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory, FromArgMatches, error::ErrorKind, parser::ValueSource};
use quorate_commands::{hint, note};

use super::{Cli, help::layout};

/// Returns true if a command accepts a client option, given by its clap id.
fn accepts(command: &str, option: &str) -> bool {
    let for_reads = matches!(option, "consistency" | "max_age" | "min_revision" | "route");
    let for_single_calls = matches!(option, "evidence" | "request_id");
    let for_tls = matches!(option, "tls_ca" | "tls_cert" | "tls_key");
    let for_login = matches!(option, "user" | "password_file" | "token_file");
    match command {
        // `serve` and `restore` define their own `--tls-cert` and `--tls-key`.
        "serve" => matches!(option, "tls_cert" | "tls_key"),
        "restore" => matches!(option, "output" | "tls_cert" | "tls_key"),
        "cert" | "completion" | "manual" | "guard-locked" | "run-health-check" => false,
        "check" | "recover" | "reset-root" | "run-locked" | "set-aside" => option == "output",
        "cluster" => option == "output" || for_login,
        "playground" => option == "output",
        "console" | "contrast" => {
            matches!(option, "endpoints" | "cluster_id" | "output" | "timeout") || for_tls || for_login
        }
        "torture" => matches!(option, "endpoints" | "cluster_id" | "output") || for_tls || for_login,
        "bench" => !for_single_calls,
        "get" | "scan" | "backup" => true,
        "user" | "role" | "auth" => !for_reads && option != "evidence",
        "watch" | "lock" | "elect" | "import" | "locks" | "health" | "export" | "load" | "history"
        | "undo" => !for_reads && !for_single_calls,
        _ => !for_reads,
    }
}

/// Returns true if a command connects to the endpoints. `given` says whether an option is on the command line.
fn uses_endpoints(command: &str, given: impl Fn(&str) -> bool) -> bool {
    match command {
        "torture" => given("endpoints"),
        "bench" => given("endpoints") || !(given("etcd") || given("embedded")),
        _ => accepts(command, "endpoints"),
    }
}

/// Returns the client options, which are the global arguments of `command`.
fn options(command: &Command) -> Vec<Arg> {
    command.get_arguments().filter(|arg| arg.is_global_set()).cloned().collect()
}

/// Returns the clap definition, hiding from each command the options that it rejects.
pub(super) fn definition() -> Command {
    let command = layout::grouped(Cli::command());
    let options = options(&command);
    command.mut_subcommands(|sub| {
        let rejected = options.iter().filter(|arg| !accepts(sub.get_name(), arg.get_id().as_str()));
        // An argument of the subcommand replaces the global one with the same id.
        let hidden: Vec<_> = rejected.map(|arg| arg.clone().hide(true)).collect();
        sub.args(hidden)
    })
}

/// Parses the arguments. The first one is the binary name.
///
/// # Errors
/// Returns clap's error. clap also reports `--help` and `--version` as errors.
pub(super) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let mut command = definition();
    let args = Vec::from_iter(args);
    let mut matches = command.try_get_matches_from_mut(&args).map_err(|error| {
        // clap takes any word that begins with -h as a request for help, and would exit with 0.
        let guessed = args.iter().filter_map(|arg| arg.to_str()).find(|arg| arg.starts_with("-http"));
        if let Some(option) = guessed.filter(|_| error.kind() == ErrorKind::DisplayHelp) {
            return command
                .error(ErrorKind::ArgumentConflict, format!("for Consul's {option}, use --endpoints"));
        }
        let is_short_help = error.kind() == ErrorKind::DisplayHelp && args.iter().any(|arg| arg == "-h");
        let short_help = || layout::shortened(definition()).try_get_matches_from(&args).err();
        is_short_help.then(short_help).flatten().unwrap_or(error)
    })?;
    if matches!(matches.subcommand_name(), Some("serve" | "restore")) {
        // clap would fill the member's `--tls-cert` and `--tls-key` from the variables of the client's options.
        matches = definition().mut_args(|option| option.env(None)).try_get_matches_from(&args)?;
    }
    let mut endpoints = None;
    if let Some((name, sub)) = matches.subcommand() {
        let given = |id: &str| sub.value_source(id) == Some(ValueSource::CommandLine);
        let options = options(&command);
        let mut ids = options.iter().map(|arg| arg.get_id().as_str());
        if let Some(id) = ids.find(|id| !accepts(name, id) && given(id)) {
            let why = format!("--{} does not apply to {name}", id.replace('_', "-"));
            return Err(command.error(ErrorKind::ArgumentConflict, why));
        }
        if matches!(name, "lock" | "elect") && sub.subcommand().is_none() {
            if !given("command") && args.last().is_some_and(|last| last == "--") {
                note("no command follows --, so the lock is held until you interrupt it");
            }
            if given("timeout") && !given("wait") {
                hint("--timeout does not limit the wait for the lock: use --wait for that");
            }
        }
        endpoints = sub.value_source("endpoints").filter(|_| uses_endpoints(name, given));
        if name == "torture"
            && !given("endpoints")
            && ["tls_ca", "tls_cert", "tls_key"].into_iter().any(given)
        {
            let why = "--tls-ca, --tls-cert and --tls-key need --endpoints; without it, use --tls";
            return Err(command.error(ErrorKind::ArgumentConflict, why));
        }
    }
    let mut cli = Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))?;
    cli.global.uses_endpoints = endpoints.is_some();
    cli.global.endpoints_explicit = endpoints == Some(ValueSource::CommandLine);
    cli.global.endpoints_defaulted = endpoints == Some(ValueSource::DefaultValue);
    Ok(cli)
}

#[cfg(test)]
mod tests;
