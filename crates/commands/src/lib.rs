//! The client commands of `quorate`, such as `get`, `watch`, `lock` and `status`.
//!
//! They reach a cluster only through [`quorate_client`], so this crate needs neither openraft nor sled.
//! `args` defines their arguments, and [`ClientCommand::run`] dispatches them. [`output`] prints the
//! answers as text, JSON or a table. The root package adds `serve` and the other commands in `src/cli`.

mod args;
mod child;
mod cluster_commands;
mod context;
mod descendants;
pub mod evidence;
mod failure;
mod help;
mod import;
mod kv_commands;
mod lease_commands;
mod leftovers;
mod lock_commands;
mod member_commands;
pub mod output;
mod process;
pub mod progress;
pub mod signals;
pub mod supervisor;
mod terminal;
mod txn;
mod watch_command;

use std::{
    fmt::Display,
    io::{self, Write},
    process::ExitCode,
};

use quorate_types::MemberChange;

pub use self::{
    args::{ClientCommand, GlobalArgs, GuardLockedArgs, MemberCommand, OutputForm, RunLockedArgs},
    context::Context,
    failure::Failure,
};

impl ClientCommand {
    /// Runs the command, prints its answer to `out`, and returns the exit code.
    ///
    /// # Errors
    /// Fails if the arguments contradict each other, a call fails, or the answer cannot be printed.
    pub async fn run(self, global: GlobalArgs, out: &mut dyn Write) -> Result<ExitCode, Failure> {
        // Opening a session costs more than a single write, so most commands do without one. A write with an
        // unknown outcome is then reported as `maybe_committed` instead of being retried.
        let needs_session = matches!(&self, Self::Lock(_) | Self::Elect(_) | Self::Import(_));
        let context = &mut Context::new(global, out, needs_session)?;
        match self {
            Self::Get(args) => kv_commands::get(context, args).await,
            Self::Put(args) => kv_commands::put(context, args).await,
            Self::Del(args) => kv_commands::del(context, args).await,
            Self::Txn(args) => kv_commands::txn(context, args).await,
            Self::Watch(args) => watch_command::watch(context, args).await,
            Self::Lease(command) => lease_commands::run(context, command).await,
            Self::Lock(args) => lock_commands::lock(context, args).await,
            Self::Elect(args) => lock_commands::elect(context, args).await,
            Self::Observe { name, after } => lock_commands::observe(context, name, after).await,
            Self::Scan(args) => kv_commands::scan(context, args).await,
            Self::Compact { revision } => kv_commands::compact(context, revision).await,
            Self::Import(args) => import::run(context, args).await,
            Self::Status { stages } => cluster_commands::status(context, stages).await,
            Self::Members => cluster_commands::members(context).await,
            Self::Member(command) => member_commands::run(context, command).await,
            Self::TransferLeader { id } => {
                member_commands::change(context, MemberChange::Lead(id), false).await
            }
            Self::Upgrade => member_commands::upgrade(context).await,
            Self::Hash { revision } => cluster_commands::hash(context, revision).await,
        }
    }
}

/// Prints a note on standard error. Errors are ignored.
pub fn note(message: impl Display) {
    let _ = writeln!(io::stderr(), "quorate: {message}");
}

/// Returns exit code 1 for a negative answer, such as a missing key or a failed compare.
pub fn success_if(positive: bool) -> ExitCode {
    if positive { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
