//! `serve`: runs a member of a cluster.

pub mod args;
pub mod exit_timer;
mod systemd;

use std::{
    fs::File,
    io::{self, Write},
    os::fd::AsFd,
    process::ExitCode,
    thread,
};

use futures::FutureExt;
use quorate_commands::{Failure, exit_code, note, signals};
use quorate_common::env;
use quorate_config::Config;
use quorate_node::{StartCause, StartLink};
use quorate_types::Error;
use tokio::sync::oneshot;
use tracing::level_filters::LevelFilter;

use self::{args::ServeArgs, exit_timer::ExitTimer};
use crate::{
    server::{self, ServerError},
    telemetry::logs,
};

/// The first endpoint that clients try without `--endpoints`.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:7401";

/// Runs `serve` until a signal arrives.
pub(super) async fn serve(args: ServeArgs, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    let mut doubts = super::variable_warnings();
    let config = load(&args, &mut doubts);
    // Without a running member, there is no log.
    if config.is_err() || args.print_config {
        doubts.iter().for_each(note);
    }
    let config = config?;
    if args.print_config {
        let text = toml::to_string(&config).map_err(Failure::usage)?;
        out.write_all(text.as_bytes())?;

        // Invalid settings are printed too, because that shows where the mistake is.
        check_printed(config)?;
        return Ok(ExitCode::SUCCESS);
    }
    signals::survive_file_size_limit()?;
    logs::init(args.log_format, Some(&args.log_level)).map_err(Failure::usage)?;
    logs::log_panics();
    doubts.iter().for_each(|doubt| tracing::warn!("{doubt}"));
    let config = quorate_node::admit(config).map_err(Failure::usage)?;
    follow_test_hooks();
    server::raise_descriptor_limit();
    let ExitTimer { shutdown, failure, exit: _exit } = ExitTimer::start(config.shutdown_timeout)?;
    if config.members.len() == 1 && config.join.is_empty() && config.client_tls().is_none() {
        print_first_steps(&config);
    }

    let link = StartLink::default();
    let activity = link.activity.subscribe();
    let (started, member) = oneshot::channel();
    let mut start_cause = None;
    let running = server::run_observed(config, shutdown.cancelled_owned(), link, |outcome| match outcome {
        Ok(node) => {
            // The send cannot fail, because the exit timer runs until the process exits.
            let _ = failure.send(node.failed().boxed());
            let _ = started.send(node.inner.clone());
        }
        Err(failed) => start_cause = Some(failed.cause()),
    });

    // Both run in one task, so the report cannot announce the member before its client port is open.
    let ended = tokio::select! {
        biased;
        ended = running => ended,
        never = systemd::report(activity, member) => match never {},
    };
    ended.map(|()| ExitCode::SUCCESS).map_err(|error| explain(&error, start_cause))
}

/// Lets a test disturb the disk and the clock. The warnings expose a variable that was left set by mistake.
fn follow_test_hooks() {
    if let Some(file) = std::env::var_os(env::DISK_VARIABLE) {
        tracing::warn!(?file, "a test hook can slow this member's disk: unset {}", env::DISK_VARIABLE);
        env::follow_disk_file(file.into());
    }
    if let Some(file) = std::env::var_os(env::CLOCK_VARIABLE) {
        tracing::warn!(?file, "a test hook can change this member's clock: unset {}", env::CLOCK_VARIABLE);
        env::follow_clock_file(file.into());
    }
}

/// Fails if a member would refuse the settings. A template, to which each member adds its own, only gets a warning.
fn check_printed(config: Config) -> Result<(), Failure> {
    let names_member = config.id != 0 || !config.advertise_peer.is_empty();
    let is_template = !names_member || config.data_dir.as_os_str().is_empty();

    match quorate_node::admit(config) {
        Ok(_) => {}
        Err(error) if is_template => {
            note(format_args!("a member cannot start with these settings alone: {error}"))
        }
        Err(error) => return Err(Failure::usage(error)),
    }
    Ok(())
}

/// Chooses the exit code. systemd does not restart the member after `USAGE` or `REMOVED`.
fn explain(error: &ServerError, start_cause: Option<StartCause>) -> Failure {
    let code = match (error, start_cause) {
        (ServerError::Config(_), _) | (_, Some(StartCause::Settings)) => exit_code::USAGE,
        // Scripts rely on `FAILED` for this cause, but systemd would restart the member forever.
        (_, Some(StartCause::DataDir)) if std::env::var_os("NOTIFY_SOCKET").is_some() => exit_code::USAGE,
        (ServerError::Removed(_), _) | (_, Some(StartCause::Removed)) => exit_code::REMOVED,
        _ => exit_code::FAILED,
    };

    if let ServerError::Start(Error::MemberNotFound(_)) = error {
        let advice = "set replace to the id that `quorate members` shows for the lost member, or omit it to add a member";
        return Failure::new(code, format!("{error}: {advice}"));
    }
    Failure::new(code, error)
}

/// Loads the configuration, and adds the warnings about it to `doubts`.
fn load(args: &ServeArgs, doubts: &mut Vec<String>) -> Result<Config, Failure> {
    let (config, more) = args.config.load_with_doubts().map_err(Failure::usage)?;
    doubts.extend(more);
    if config.client_tls().is_none()
        && std::env::var_os("QUORATE_CLIENT_TLS_CERT").is_some_and(|path| !path.is_empty())
    {
        doubts.push(
            "this member serves without TLS: QUORATE_CLIENT_TLS_CERT is only for clients, so set QUORATE_TLS_CERT and \
             QUORATE_TLS_KEY".to_owned(),
        );
    }
    // A filter that is one word names a module, unless it is a level. An unknown module turns all logs off.
    let level = &args.log_level;
    let is_module = level.contains([':', '=', ',', '_']) || ["quorate", "openraft"].contains(&&**level);
    if !is_module && level.parse::<LevelFilter>().is_err() {
        note(format_args!(
            "{level:?} is not a log level, so little is logged: use error, warn, info, debug or trace"
        ));
    }
    if !args.print_config {
        config.validate().map_err(Failure::usage)?;
    }
    Ok(config)
}

/// Prints example commands, since a single-member cluster usually means a first-time user.
///
/// A separate thread prints them, so that the member starts even if standard output is closed or not read.
/// The thread uses its own descriptor, because the process's stdout handle is locked.
fn print_first_steps(config: &Config) {
    let client = config.members.values().map(|member| &member.client).next().filter(|addr| !addr.is_empty());
    let Some(client) = client else { return };
    let endpoint = if client == DEFAULT_ENDPOINT { String::new() } else { format!(" --endpoints {client}") };
    let dir = config.data_dir.display();
    let text = format!(
        "Running a single-member cluster, with its data in {dir}. In another terminal, try:\n  \
         quorate{endpoint} put greeting hello\n  quorate{endpoint} get greeting --evidence\n"
    );
    let Ok(stdout) = io::stdout().as_fd().try_clone_to_owned() else { return };
    let print = move || File::from(stdout).write_all(text.as_bytes());
    // The member starts even if nothing can be printed.
    let _ = thread::Builder::new().name("first-steps".into()).spawn(print);
}
