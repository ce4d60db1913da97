//! The `quorate` command line.
//!
//! `args` and `client_options` parse the arguments. The client commands (`kv_commands`, `watch_command`,
//! `lease_commands`, `lock_commands`, `cluster_commands`, `backup_commands`) call the cluster through
//! [`quorate_client`]; `serve` runs a member. `output` prints the answer as text, JSON or a table.
//!
//! Exit codes: 0 success, 1 negative answer (not found, compare failed), 2 usage error, 3 server or
//! network error, 4 the member was removed from its cluster. A failure prints one line on standard
//! error; with `-o json`, it also prints an object on standard output.

mod args;
mod backup_commands;
mod byte_size;
mod cert_command;
mod child;
mod client_options;
mod cluster_commands;
mod descendants;
mod evidence;
mod help;
mod import;
mod kv_commands;
#[cfg(feature = "lab")]
mod lab;
mod lease_commands;
mod lock_commands;
mod member_commands;
mod output;
mod progress;
mod serve;
mod serve_args;
mod signals;
mod supervisor;
mod terminal;
mod txn;
mod usage_error;
mod watch_command;
mod watchdog;

use std::{
    ffi::OsString,
    fmt::Display,
    io::{self, BufWriter, Write},
    num::NonZero,
    process::ExitCode,
    thread,
};

use futures::future::LocalBoxFuture;
use tokio::{
    runtime::{Builder, Runtime},
    time::timeout,
};

pub use self::args::Cli;
use self::{
    args::{Command, GlobalArgs, GuardArgs, OutputForm},
    output::{AnswerObject, ErrorObject, FailureObject},
};
use crate::{discovery::discover, telemetry};
use quorate_client::{Client, ClientBuilder};
use quorate_types::{CallOptions, Error, KeyValue, MemberChange, WriteAnswer};
use serde::Serialize;

/// Upper bound on a member's default number of threads. More would not help, because Raft runs in a
/// single task.
const SERVER_THREADS_MAX: usize = 8;

/// The failure of a command, as the user sees it.
#[derive(Debug)]
struct Failure {
    code: u8,
    /// The line for standard error.
    message: String,
    /// The object for `-o json`, if the failure concerns a request.
    object: Option<ErrorObject>,
}

impl Failure {
    /// Creates a failure that does not concern a request.
    fn new(code: u8, error: impl ToString) -> Failure {
        Failure { code, message: error.to_string(), object: None }
    }

    /// Creates a usage error.
    fn usage(why: impl ToString) -> Failure {
        Error::Invalid(why.to_string()).into()
    }

    /// Reports a failed call that must not be retried, even if its error is retryable in general.
    fn not_retryable(error: &Error) -> Failure {
        let mut object = ErrorObject::new(error);
        object.retryable = false;
        Failure { object: Some(object), ..Failure::new(3, error) }
    }

    /// Reports that a lock was lost, or was about to expire, while a command relied on it.
    fn lock_lost(error: &Error) -> Failure {
        let message = format!("{error}; another client may have held it at the same time");
        Failure { message, ..Failure::not_retryable(error) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let code = match error {
            Error::LockLost { .. } | Error::LeaseNotFound(_) | Error::MemberNotFound(_) => 1,
            Error::Invalid(_) | Error::TooLarge { .. } => 2,
            _ => 3,
        };
        Failure { object: Some(ErrorObject::new(&error)), ..Failure::new(code, error) }
    }
}

/// Converts an I/O error that occurred while printing the answer. A closed pipe is not an error: the reader
/// has seen enough.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        let code = if error.kind() == io::ErrorKind::BrokenPipe { 0 } else { 3 };
        Failure::new(code, format!("cannot print the answer: {error}"))
    }
}

/// Prints a note on standard error. Errors are ignored.
fn note(message: impl Display) {
    let _ = writeln!(io::stderr(), "quorate: {message}");
}

/// Returns exit code 1 for a negative answer, such as a missing key or a failed compare.
fn success_if(positive: bool) -> ExitCode {
    if positive { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The environment of a client command.
struct Context<'a> {
    client: Client,
    global: GlobalArgs,
    out: &'a mut dyn Write,
}

impl Context<'_> {
    fn options(&self) -> CallOptions {
        let request_id = self.global.request_id.clone();
        CallOptions { timeout: Some(self.global.timeout), request_id, ..CallOptions::default() }
    }

    /// Returns the call options of a write with fencing guards.
    fn guarded(&self, guards: GuardArgs) -> CallOptions {
        CallOptions { guards: guards.guards, ..self.options() }
    }

    /// Prints the answer to a write. For JSON output, `object` supplies the fields. Otherwise `text` prints
    /// the answer, and the evidence follows if it was requested.
    fn print_write<T, O: Serialize>(
        &mut self,
        answer: WriteAnswer<T>,
        object: impl FnOnce(T) -> O,
        text: impl FnOnce(&mut Self, &WriteAnswer<T>) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.global.output == OutputForm::Json {
            return output::json(self.out, &AnswerObject::write(answer, object));
        }
        text(self, &answer)?;
        self.print_evidence(&evidence::describe_write(&answer.header, &answer.write))
    }

    fn print_evidence(&mut self, description: &str) -> io::Result<()> {
        if self.global.evidence { writeln!(self.out, "# {description}") } else { Ok(()) }
    }

    fn print_pairs(&mut self, kvs: &[KeyValue], keys_only: bool) -> io::Result<()> {
        match self.global.output {
            OutputForm::Table if !kvs.is_empty() => writeln!(self.out, "{}", output::pair_table(kvs)),
            OutputForm::Table => Ok(()),
            _ => output::pairs(self.out, kvs, keys_only),
        }
    }

    /// Prints rows as a table, or as lines with tabs between the cells.
    fn print_rows(&mut self, head: &[&str], mut rows: impl Iterator<Item = Vec<String>>) -> io::Result<()> {
        match self.global.output {
            OutputForm::Table => writeln!(self.out, "{}", output::table(head, rows)),
            _ => rows.try_for_each(|row| writeln!(self.out, "{}", row.join("\t"))),
        }
    }
}

/// Parses the arguments. The first one is the binary name.
///
/// # Errors
/// If the arguments are invalid or ask for help, prints a message and returns the exit code.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, ExitCode> {
    let args: Vec<_> = args.into_iter().collect();
    client_options::parse(args.iter().cloned()).map_err(|error| usage_error::report(&error, &args))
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
        Command::RunLocked(_) | Command::GuardLocked(_) => 1,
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
        let mut out = BufWriter::new(io::stdout().lock());
        let result = match dispatch(cli, &mut out).await {
            Ok(code) => out.flush().map(|()| code).map_err(Failure::from),
            Err(failure) => Err(failure),
        };
        result.unwrap_or_else(|failure| fail(failure, form, &mut out))
    })
}

async fn dispatch(cli: Cli, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    let mut global = cli.global;
    if global.uses_endpoints {
        let late = |_| Error::deadline("the SRV records of the endpoints");
        global.endpoints = timeout(global.timeout, discover(&global.endpoints)).await.map_err(late)??;
    }
    match cli.command {
        Command::Serve(args) => serve::serve(*args, out).await,
        Command::Restore(args) => backup_commands::run_restore(*args, global.output, out).await,
        Command::Recover { data_dir, yes } => {
            backup_commands::run_recover(data_dir, yes, global.output, out).await
        }
        Command::Cert(command) => cert_command::run(command, out),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut client_options::definition(), "quorate", &mut script);
            out.write_all(&script)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::RunLocked(args) => supervisor::run(args),
        Command::GuardLocked(args) => supervisor::guard(args).await,
        #[cfg(feature = "lab")]
        Command::Lab(command) => command.run(&global, out).await,
        command => client_command(command, global, out).await,
    }
}

async fn client_command(
    command: Command,
    global: GlobalArgs,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    // Opening a session costs more than a single write, so most commands do without one. A write with an
    // unknown outcome is then reported as `maybe_committed` instead of being retried.
    let needs_session = matches!(&command, Command::Lock(_) | Command::Elect(_) | Command::Import(_));
    let client = ClientBuilder::new(global.endpoints.clone()).timeout(global.timeout);
    let client = client.tls(global.tls()).sessions(needs_session).build()?;
    let context = &mut Context { client, global, out };
    match command {
        Command::Get(args) => kv_commands::get(context, args).await,
        Command::Put(args) => kv_commands::put(context, args).await,
        Command::Del(args) => kv_commands::del(context, args).await,
        Command::Txn(args) => kv_commands::txn(context, args).await,
        Command::Watch(args) => watch_command::watch(context, args).await,
        Command::Lease(command) => lease_commands::run(context, command).await,
        Command::Lock(args) => lock_commands::lock(context, args).await,
        Command::Elect(args) => lock_commands::elect(context, args).await,
        Command::Observe { name, after } => lock_commands::observe(context, name, after).await,
        Command::Scan(args) => kv_commands::scan(context, args).await,
        Command::Compact { revision } => kv_commands::compact(context, revision).await,
        Command::Backup(command) => backup_commands::run(context, command).await,
        Command::Import(args) => import::run(context, args).await,
        Command::Status { stages } => cluster_commands::status(context, stages).await,
        Command::Members => cluster_commands::members(context).await,
        Command::Member(command) => member_commands::run(context, command).await,
        Command::TransferLeader { id } => {
            member_commands::change(context, MemberChange::Lead(id), false).await
        }
        Command::Upgrade => member_commands::change(context, MemberChange::Upgrade, false).await,
        Command::Hash { revision } => cluster_commands::hash(context, revision).await,
        #[cfg(feature = "lab")]
        Command::Lab(_) => Err(Failure::usage("not a client command")),
        Command::Serve(_)
        | Command::Restore(_)
        | Command::Recover { .. }
        | Command::Cert(_)
        | Command::Completion { .. }
        | Command::RunLocked(_)
        | Command::GuardLocked(_) => Err(Failure::usage("not a client command")),
    }
}

/// Prints a failure and returns the exit code. Write errors are ignored: there is nowhere left to
/// report them.
fn fail(failure: Failure, form: OutputForm, out: &mut dyn Write) -> ExitCode {
    let Failure { code, message, object } = failure;
    if code == 0 {
        return ExitCode::SUCCESS;
    }
    if let Some(error) = object.filter(|_| form == OutputForm::Json) {
        let _ = output::json(out, &FailureObject { error });
    }
    let _ = out.flush();
    telemetry::print_error(&format!("quorate: {}", message.replace('\n', " ")));
    ExitCode::from(code)
}

#[cfg(test)]
mod tests;
