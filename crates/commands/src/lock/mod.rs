//! `lock`, `locks`, `elect` and `observe`.
//!
//! `acquire` waits for a lock, and `holder` holds it while `job` runs the command. `health` runs the checks
//! of `--health`, `http` answers for `--http`, `last_run` describes a run of `--once-per`, and `hold_end` judges how a hold has ended.
//! `queue` shows the holders and waiters, and `since` finds their times.

mod acquire;
pub mod health;
mod hold_end;
mod holder;
mod http;
pub mod job;
pub mod last_run;
pub mod list;
pub mod queue;
pub mod since;

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::ffi::OsStringExt,
    process::ExitCode,
};

use futures::StreamExt;
use quorate_client::recipes::{
    LockOptions, election, lock,
    once::{self, JobAttempt},
};
use quorate_types::{ElectionLeader, Error, LockKey, LockMode, LockState, Revision};

use self::{
    holder::{Role, hold},
    http::LeaderEndpoint,
    last_run::LastRunObject,
    queue::TimedEntry,
};
use super::{
    Context, Failure,
    args::{ElectArgs, HoldArgs, LockArgs, LockCommand, OutputForm},
    hint, note,
    output::{self, AnswerObject, LeaderObject, LockQueueObject},
    quorum,
    signals::Signals,
    success_if,
    times::Timeline,
};

/// Names of locks that are probably meant as a subcommand.
const GUESSED_SUBCOMMANDS: [&str; 7] = ["list", "ls", "status", "show", "info", "leader", "observe"];

pub(super) async fn lock(context: &mut Context<'_>, args: LockArgs) -> Result<ExitCode, Failure> {
    if let Some(LockCommand::Inspect { name }) = args.command {
        return inspect(context, name).await;
    }
    let mode = match (args.shared, args.permits) {
        (true, _) => LockMode::Shared,
        (false, Some(permits)) => LockMode::Permits(permits),
        (false, None) => LockMode::Exclusive,
    };
    if args.once_per.is_some() && args.hold.command.is_empty() {
        return Err(Failure::usage("--once-per needs a command: add `-- COMMAND`"));
    }
    let value = args.value.or_else(|| nix::unistd::gethostname().ok());
    // clap requires a name unless there is a subcommand.
    let options = options(args.name.unwrap_or_default(), mode, value.unwrap_or_default(), &args.hold);
    let attempt = args.once_per.map(|period| JobAttempt::begin(&options, period)).transpose()?;
    let attempt = match (attempt, &args.job) {
        (Some(attempt), Some(name)) => Some(attempt.named(name)?),
        (attempt, _) => attempt.map(|attempt| attempt.with_command(checksum(&args.hold.command))),
    };
    hold(context, options, args.hold, Role::Lock(attempt.map(Box::new))).await
}

/// Returns a checksum of a command. The command itself is not stored, because it may contain a secret.
fn checksum(command: &[OsString]) -> u32 {
    crc32fast::hash(command.join(OsStr::new("\0")).as_encoded_bytes())
}

pub(super) async fn elect(context: &mut Context<'_>, args: ElectArgs) -> Result<ExitCode, Failure> {
    let options = options(args.name, LockMode::Exclusive, args.value, &args.hold);
    let endpoint = match &args.http {
        Some(address) => Some(LeaderEndpoint::bind(address, &args.hold).await?),
        None => None,
    };
    hold(context, options, args.hold, Role::Candidate(endpoint)).await
}

fn options(name: OsString, mode: LockMode, value: OsString, hold: &HoldArgs) -> LockOptions {
    if hold.command.is_empty() && GUESSED_SUBCOMMANDS.iter().any(|guess| name == *guess) {
        note(format_args!(
            "taking a lock named {name:?}; to see all locks and elections, run `quorate locks`"
        ));
    }
    let (name, value) = (name.into_vec().into(), value.into_vec().into());
    LockOptions { name, mode, ttl: hold.ttl, wait: hold.wait, value }
}

async fn inspect(context: &mut Context<'_>, name: OsString) -> Result<ExitCode, Failure> {
    let name = name.into_vec().into();
    let state = lock::inspect(&context.client, &name, context.options()).await?;
    let code = success_if(!state.entries.is_empty());
    let run = match once::last_run(&context.client, &name, context.options()).await {
        // The key is the application's own, or this user may see only the queue.
        Err(Error::Invalid(_) | Error::Refused { .. } | Error::TooLarge { .. }) => None,
        run => run?,
    };

    let timeline = timeline_if(context, !state.entries.is_empty()).await;
    let entries = TimedEntry::all(context, &name, &state, timeline.as_ref()).await;

    let is_held =
        |run: &once::LastRun| state.entries.iter().any(|entry| entry.kv.create_revision == run.token);
    if context.global.output == OutputForm::Json {
        let last_run = run.map(|run| LastRunObject::new(&run, is_held(&run)));
        let LockState { header, more, .. } = state;
        let entries = entries.into_iter().map(Into::into).collect();
        output::json(context.out, &AnswerObject::new(header, LockQueueObject { entries, more, last_run }))?;
    } else {
        let head = ["STATE", "TOKEN", "MODE", "LEASE", "VALUE", "KEY", "SINCE"];
        if state.entries.is_empty() && output::is_terminal() {
            hint("nobody holds this lock");
        } else {
            context.print_rows(&head, entries.iter().map(|entry| entry.row(timeline.as_ref()).into()))?;
        }
        if state.more {
            note(format_args!("showing the first {}; there are more", state.entries.len()));
        }
        if let Some(run) = run {
            writeln!(context.out, "{}", last_run::line(&run, is_held(&run)))?;
            last_run::job_lines(&run).try_for_each(|line| writeln!(context.out, "{line}"))?;
        }
    }
    Ok(code)
}

async fn timeline_if(context: &Context<'_>, is_needed: bool) -> Option<Timeline> {
    if is_needed { Timeline::if_available(&context.client, context.options()).await } else { None }
}

/// Runs `observe` until a signal arrives.
pub(super) async fn observe(
    context: &mut Context<'_>,
    name: OsString,
    after: Revision,
) -> Result<ExitCode, Failure> {
    let mut signals = Signals::new()?;
    let name = name.into_vec().into();
    let mut leaders = election::observe(&context.client, &name, after, context.options()).await?;

    let client = context.client.clone();
    let follow = async {
        loop {
            let leader = tokio::select! {
                leader = leaders.next() => leader,
                _ = signals.next() => None,
            };
            match leader {
                Some(leader) => print_leader(context, leader?)?,
                None => return Ok(ExitCode::SUCCESS),
            }
        }
    };
    quorum::warn_during(client, LockKey::queue(&name), follow).await
}

fn print_leader(context: &mut Context<'_>, leader: ElectionLeader) -> io::Result<()> {
    if context.global.output == OutputForm::Json {
        output::json(context.out, &LeaderObject::from(leader))?;
    } else {
        let revision = leader.header.revision;
        let (token, value) = leader.leader.map_or(("-".to_owned(), String::new()), |kv| {
            (kv.create_revision.to_string(), output::bytes(&kv.value))
        });
        writeln!(context.out, "{}", format!("{revision}\t{token}\t{value}").trim_end())?;
    }
    context.out.flush()
}
