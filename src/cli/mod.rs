//! The `quorate` command line.
//!
//! `args` and `client_options` parse the arguments. This module holds the commands that need the server code
//! or local files, one file for each. The client commands are in [`quorate_commands`], and `check`, `torture`,
//! `bench` and `contrast` are in the crate `quorate-lab`.
//!
//! A failure prints one line on standard error; with `-o json`, it also prints an object on standard output.
//! [`exit_code`] names the exit codes.

mod args;
mod backup;
#[cfg(feature = "lab")]
mod bench_embedded;
mod cert;
mod client_options;
mod cluster;
mod help;
mod manual;
mod mistakes;
mod no_cluster;
mod owner;
mod recover;
mod reset_root;
mod restore;
mod serve;
mod set_aside;
mod usage_error;

use std::{
    ffi::OsString,
    io::{self, BufWriter, Write},
    num::NonZero,
    process::ExitCode,
    thread,
};

use clap::CommandFactory;
use futures::future::LocalBoxFuture;
use quorate_commands::{
    ClientCommand, Context, Failure, OutputForm, exit_code, note,
    output::{self, FailureObject},
    watchdog,
};
use tokio::runtime::{Builder, Runtime};

pub use self::args::Cli;
pub use self::serve::args::config_from_json;
use self::{
    args::{BackupCommand, Command},
    mistakes::variables::Variables,
};
use crate::telemetry::logs;

/// Upper bound on a member's default number of threads. More would not help, because Raft runs in a
/// single task.
const SERVER_THREADS_MAX: usize = 8;

/// Parses the arguments. The first one is the binary name.
///
/// # Errors
/// If the arguments are invalid or ask for help, prints a message and returns the exit code.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, ExitCode> {
    let args: Vec<_> = args.into_iter().collect();
    client_options::parse(args.iter().cloned()).map_err(|error| usage_error::report(error, &args))
}

/// If root runs a command on another user's data directory, makes it write as that user. Call this before
/// [`runtime`], because it changes only the calling thread and those that it starts later.
///
/// # Errors
/// If that is impossible, prints a message and returns the exit code.
pub fn adopt_owner(cli: &Cli) -> Result<(), ExitCode> {
    if matches!(&cli.command, Command::Cluster(args) if args.is_run()) {
        return Ok(());
    }
    owner::adopt(&cli.command).map_err(|failure| fail(failure, cli.global.output, &mut io::stdout()))
}

/// Whether the command can start a program that the user names.
pub fn runs_users_command(cli: &Cli) -> bool {
    match &cli.command {
        Command::Client(command) => {
            matches!(command, ClientCommand::Lock(_) | ClientCommand::Elect(_) | ClientCommand::Watch(_))
        }
        Command::Cluster(args) => args.is_run(),
        command => matches!(command, Command::RunLocked(_) | Command::RunHealthCheck(_)),
    }
}

/// Creates the runtime for a command.
///
/// # Errors
/// Fails if the operating system cannot create threads or an event queue.
pub fn runtime(cli: &Cli) -> io::Result<Runtime> {
    let threads = match &cli.command {
        Command::Serve(args) => args.threads.map_or_else(server_threads, usize::from),
        #[cfg(feature = "lab")]
        Command::Lab(command) if command.is_server() => server_threads(),
        Command::Cluster(_) => 1,
        Command::RunLocked(_) | Command::GuardLocked(_) | Command::RunHealthCheck(_) => 1,
        _ => processors(),
    };
    // A single-threaded runtime polls tasks in the order they became ready. Responses therefore accumulate in
    // each connection's buffer and are written together, whereas a thread pool would write them one by one.
    let mut runtime = match threads {
        1 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    runtime.worker_threads(threads).enable_all().build()
}

fn server_threads() -> usize {
    (processors() / 2).clamp(1, SERVER_THREADS_MAX)
}

fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Runs a command inside a tokio runtime, and returns the exit code.
///
/// The future is boxed so that the binary does not compile its own copy of the library's async code.
pub fn run(cli: Cli) -> LocalBoxFuture<'static, ExitCode> {
    Box::pin(async move {
        let form = cli.global.output;
        let expects_local_cluster = cli.global.endpoints_defaulted && calls_cluster(&cli.command);
        let endpoints = cli.global.endpoints.clone();

        let mut out = BufWriter::new(io::stdout().lock());
        let result = match dispatch(cli, &mut out).await {
            Ok(code) => output::unless_closed(out.flush()).map(|()| code).map_err(Failure::from),
            Err(failure) if expects_local_cluster => {
                Err(no_cluster::suggest_start(failure, &endpoints).await)
            }
            Err(failure) => Err(failure),
        };
        result.unwrap_or_else(|failure| fail(failure, form, &mut out))
    })
}

fn calls_cluster(command: &Command) -> bool {
    match command {
        #[cfg(feature = "lab")]
        Command::Lab(command) => matches!(command, quorate_lab::cli::LabCommand::Contrast(_)),
        command => matches!(command, Command::Client(_) | Command::Access(_) | Command::Backup(_)),
    }
}

async fn dispatch(cli: Cli, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    let mut global = cli.global;
    if global.uses_endpoints && calls_cluster(&cli.command) {
        let mut variables = Variables::of_process(&Cli::command(), false);
        // A user who names the endpoints on the command line does not count on etcdctl's variables.
        if global.endpoints_explicit {
            variables.ignore_etcdctl();
        }
        variables.warnings().into_iter().for_each(note);
    }
    if global.uses_endpoints {
        global.endpoints = global.plain_endpoints().map_err(Failure::usage)?;
    }
    if matches!(
        cli.command,
        Command::Serve(_) | Command::Restore(_) | Command::Recover { .. } | Command::SetAside { .. }
    ) {
        quorate_backup::private::restrict_new_files();
    }
    match cli.command {
        Command::Serve(args) => serve::serve(*args, out).await,
        Command::Cluster(args) => cluster::run(args, global, out).await,
        Command::Client(command) => command.run(global, out).await,
        Command::Access(command) => command.run(global, out).await,
        Command::Console(args) => quorate_console::console::run(args, global, out).await,
        #[cfg(feature = "lab")]
        Command::Playground(args) => quorate_console::playground::run(args, global, out).await,
        Command::Backup(command @ BackupCommand::Inspect { .. }) => {
            backup::run(&mut Context::new(global.without_credentials(), out, false)?, command).await
        }
        Command::Backup(command) => backup::run(&mut Context::new(global, out, false)?, command).await,
        Command::Restore(args) => restore::run(*args, global.output, out).await,
        Command::Recover { data_dir, bump, yes } => {
            recover::run(data_dir, bump, yes, global.output, out).await
        }
        Command::SetAside { data_dir } => set_aside::run(data_dir, global.output, out).await,
        Command::ResetRoot { data_dir } => reset_root::run(&data_dir, global.output, out).await,
        Command::Cert(command) => cert::run(command, out),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut client_options::definition(), "quorate", &mut script);
            out.write_all(&script)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Manual { dir } => manual::run(&dir),
        Command::RunLocked(args) => watchdog::run(args),
        Command::GuardLocked(args) => watchdog::guard(args).await,
        Command::RunHealthCheck(args) => quorate_commands::run_health_check(args, out).await,
        #[cfg(feature = "lab")]
        Command::Lab(quorate_lab::cli::LabCommand::Bench(args)) if let Some(run) = args.embedded(&global) => {
            bench_embedded::run(run, global.output, out).await
        }
        #[cfg(feature = "lab")]
        Command::Lab(command @ quorate_lab::cli::LabCommand::Contrast(_)) => command.run(&global, out).await,
        #[cfg(feature = "lab")]
        Command::Lab(command) => {
            if let Some(filter) = command.log_filter() {
                logs::init(logs::LogFormat::Human, Some(filter)).map_err(Failure::usage)?;
            }
            // `bench` and `torture` spread their own connections over the members.
            if global.uses_endpoints {
                global.endpoints = global.look_up_endpoints().await?;
                global.check_cluster().await?;
            }
            command.run(&global, out).await
        }
    }
}

/// Warns about the variables that a member would ignore or misread.
fn variable_warnings() -> Vec<String> {
    Variables::of_process(&Cli::command(), true).warnings()
}

/// Prints a failure and returns the exit code. Write errors are ignored: there is nowhere left to
/// report them.
fn fail(failure: Failure, form: OutputForm, out: &mut dyn Write) -> ExitCode {
    let Failure { code, message, object, .. } = failure;
    if code == exit_code::SUCCESS {
        return ExitCode::SUCCESS;
    }
    if let Some(error) = object.filter(|_| form == OutputForm::Json) {
        let _ = output::json(out, &FailureObject { error });
    }
    let _ = out.flush();
    let line = quorate_types::terminal::escape(message.replace('\n', " ").as_bytes());
    logs::print_error(&format!("quorate: {line}"));
    ExitCode::from(code)
}
