//! The client commands of `quorate`, such as `get`, `watch`, `lock` and `status`.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! They reach a cluster only through [`quorate_client`], so this crate needs neither openraft nor sled.
//! `args` defines their arguments, and [`ClientCommand::run`] dispatches them. [`output`] prints the
//! answers as text, JSON or a table. The root package adds `serve` and the other commands in `src/cli`.
//! [`launcher`] starts members on this machine, for the commands there and in the lab.

mod args;
mod auth;
pub mod byte_size;
mod cluster;
mod context;
mod credentials;
mod del;
pub mod evidence;
pub mod exit_code;
mod failure;
mod help;
pub mod history;
mod import;
mod interrupt;
mod kv;
pub mod launcher;
mod lease;
mod lock;
mod member;
pub mod output;
pub mod progress;
pub mod quorum;
mod revisions;
pub mod signals;
mod source;
pub mod times;
mod transfer;
mod txn;
mod watch;

use std::{
    fmt::Display,
    io::{self, Write},
    process::ExitCode,
};

use futures::future::LocalBoxFuture;
use quorate_types::{MemberChange, terminal};

use self::output::Escaping;
pub use self::{
    args::{
        AccessCommand, ClientCommand, GlobalArgs, GuardLockedArgs, MemberCommand, OutputForm,
        RunHealthCheckArgs, RunLockedArgs, parsers::duration,
    },
    cluster::Survey,
    context::Context,
    credentials::SECRET_VARIABLES,
    failure::Failure,
    lock::{health::run_health_check, job::watchdog, since::times_of_entries},
    source::Source,
};
pub use quorate_common::text_file;

impl ClientCommand {
    /// Runs the command, prints its answer to `out`, and returns the exit code.
    ///
    /// # Errors
    /// Fails if the arguments contradict each other, a call fails, or the answer cannot be printed.
    pub fn run(
        self,
        global: GlobalArgs,
        out: &mut dyn Write,
    ) -> LocalBoxFuture<'_, Result<ExitCode, Failure>> {
        // Boxed, so that the commands are compiled here and not again in the crate that awaits them.
        Box::pin(async move {
            // Opening a session costs more than a single write, so most commands do without one. A write with an
            // unknown outcome is then reported as `maybe_committed` instead of being retried.
            let needs_session = matches!(
                &self,
                Self::Lock(_) | Self::Elect(_) | Self::Import(_) | Self::Load { .. } | Self::Undo(_)
            );
            let needs_login = !matches!(self, Self::Health { local: true });
            let global = if needs_login { global } else { global.without_credentials() };

            let mut out = Escaping::on_terminal(out);
            let context = &mut Context::new(global, &mut out, needs_session)?;
            match self {
                Self::Get(args) => kv::get(context, args).await,
                Self::Put(args) => kv::put(context, args).await,
                Self::Del(args) => del::del(context, args).await,
                Self::Txn(args) => kv::txn(context, args).await,
                Self::Watch(args) => watch::watch(context, args).await,
                Self::History(args) => history::list(context, args).await,
                Self::Undo(args) => history::undo(context, args).await,
                Self::Lease(command) => lease::run(context, command).await,
                Self::Lock(args) => lock::lock(context, args).await,
                Self::Elect(args) => lock::elect(context, args).await,
                Self::Observe { name, after } => lock::observe(context, name, after).await,
                Self::Scan(args) => kv::scan(context, args).await,
                Self::Compact { revision } => kv::compact(context, revision).await,
                Self::Import(args) => import::run(context, args).await,
                Self::Status { stages } => cluster::status(context, stages).await,
                Self::Health { local: false } => cluster::health(context).await,
                Self::Health { local: true } => cluster::liveness(context).await,
                Self::Locks { prefix } => lock::list::list(context, prefix).await,
                Self::Export(args) => transfer::export(context, args).await,
                Self::Load { file, bytes_max, format } => {
                    transfer::load(context, &file, bytes_max, format).await
                }
                Self::Members => cluster::members(context).await,
                Self::Member(command) => member::run(context, command).await,
                Self::TransferLeader { id } => member::change(context, MemberChange::Lead(id), false).await,
                Self::Upgrade => member::change(context, MemberChange::Upgrade, false).await,
                Self::Hash { revision } => cluster::hash(context, revision).await,
            }
        })
    }
}

impl AccessCommand {
    /// Runs a command for users, roles or authentication, like [`ClientCommand::run`].
    ///
    /// # Errors
    /// Fails if a password cannot be read, a call fails, or the answer cannot be printed.
    pub fn run(
        self,
        global: GlobalArgs,
        out: &mut dyn Write,
    ) -> LocalBoxFuture<'_, Result<ExitCode, Failure>> {
        // Boxed, so that the commands are compiled here and not again in the crate that awaits them.
        Box::pin(async move {
            let mut out = Escaping::on_terminal(out);
            let context = &mut Context::new(global, &mut out, false)?;
            match self {
                Self::User(command) => auth::user::run(context, command).await,
                Self::Role(command) => auth::role::run(context, command).await,
                Self::Auth(command) => auth::run(context, command).await,
            }
        })
    }
}

/// Prints a note on standard error. Errors are ignored.
pub fn note(message: impl Display) {
    let _ = writeln!(io::stderr(), "quorate: {}", terminal::escape(message.to_string().as_bytes()));
}

/// Prints a note that only a person at a terminal needs.
pub fn hint(message: impl Display) {
    if output::is_terminal() {
        note(message);
    }
}

/// Returns exit code 1 for a negative answer, such as a missing key or a failed compare.
pub fn success_if(positive: bool) -> ExitCode {
    if positive { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
