//! `lock`, `elect` and `observe`.

pub mod child;
pub mod descendants;
pub mod leftovers;
pub mod process;
pub mod supervisor;
pub mod terminal;

use std::{ffi::OsString, io, os::unix::ffi::OsStringExt, process::ExitCode, time::Duration};

use futures::StreamExt;
use quorate_client::{
    Client,
    recipes::{LockGuard, LockOptions, Recipes, election, lock},
};
use quorate_types::{
    ElectionLeader, Error, Guard, Held, LockEntry, LockMode, LockProgress, LockState, Revision,
};

use self::child::Exit;
use super::{
    Context, Failure,
    args::{ElectArgs, HoldArgs, LockArgs, LockCommand, OutputForm},
    note,
    output::{self, AnswerObject, BytesField, HeldObject, LeaderObject, LockEntryObject, LockQueueObject},
    signals::Signals,
    success_if,
};

pub(super) async fn lock(context: &mut Context<'_>, args: LockArgs) -> Result<ExitCode, Failure> {
    if let Some(LockCommand::Inspect { name }) = args.command {
        return inspect(context, name).await;
    }
    let mode = match (args.shared, args.permits) {
        (true, _) => LockMode::Shared,
        (false, Some(permits)) => LockMode::Permits(permits),
        (false, None) => LockMode::Exclusive,
    };
    // clap requires a name unless there is a subcommand.
    let options = options(args.name.unwrap_or_default(), mode, args.value.unwrap_or_default(), &args.hold);
    hold(context, options, args.hold).await
}

pub(super) async fn elect(context: &mut Context<'_>, args: ElectArgs) -> Result<ExitCode, Failure> {
    let options = options(args.name, LockMode::Exclusive, args.value, &args.hold);
    hold(context, options, args.hold).await
}

fn options(name: OsString, mode: LockMode, value: OsString, hold: &HoldArgs) -> LockOptions {
    let (name, value) = (name.into_vec().into(), value.into_vec().into());
    LockOptions { name, mode, ttl: hold.ttl, wait: hold.wait, value }
}

/// Acquires the lock and holds it until the command exits or, without a command, until a signal arrives.
async fn hold(context: &mut Context<'_>, options: LockOptions, args: HoldArgs) -> Result<ExitCode, Failure> {
    let mut signals = Signals::all()?;
    let mut interrupted_by = None;
    let stop = async { interrupted_by = Some(signals.next().await) };
    let acquired = acquire(&context.client, options, stop).await;
    let outcome = match acquired {
        Ok(guard) => run_locked(context, guard, &args, &mut signals).await,
        Err(Error::Deadline { waiting_for, .. }) if waiting_for == lock::THE_LOCK => {
            match interrupted_by {
                Some(signal) => note(format_args!("interrupted by {signal} while waiting for the lock")),
                None => note("timed out waiting for the lock"),
            }
            Ok(ExitCode::FAILURE)
        }
        Err(error) => Err(error.into()),
    };
    tokio::select! {
        closed = context.client.close_session() => if let Err(error) = closed {
            tracing::debug!(%error, "cannot close the session: it will expire");
        },
        _ = signals.next() => {}
    }
    outcome
}

/// Waits for the lock, and gives up when `stop` completes. With a wait of zero, makes a single attempt.
async fn acquire(
    client: &Client,
    options: LockOptions,
    stop: impl Future<Output = ()> + Send,
) -> Result<LockGuard<Client>, Error> {
    if options.wait == Some(Duration::ZERO) {
        return client.try_lock(options).await?.ok_or_else(|| Error::deadline(lock::THE_LOCK));
    }
    client.lock_until(options, stop, print_position).await
}

fn print_position(progress: &LockProgress) {
    if let LockProgress::Queued { position, .. } = progress {
        note(format_args!("waiting for the lock, {position} ahead"));
    }
}

/// Runs the command under the lock, and then releases the lock, even if the command has failed.
async fn run_locked(
    context: &mut Context<'_>,
    guard: LockGuard<Client>,
    args: &HoldArgs,
    signals: &mut Signals,
) -> Result<ExitCode, Failure> {
    let exit = match args.command.is_empty() {
        true => hold_until_signal(context, &guard, signals).await,
        false => child::run_locked(args, context.global.output, &guard, signals).await,
    };
    let Guard { owner_key, fencing_token: token } = guard.guard();
    let released = tokio::select! {
        released = guard.release() => released,
        signal = signals.next() => Err(Error::Deadline {
            waiting_for: format!("an answer to the release, interrupted by {signal}"),
            maybe_committed: true,
        }),
    };
    match (exit?, released) {
        // The lock expired while the command ran, so another client may have held it too.
        (_, Err(lost @ Error::LockLost { .. })) => Err(Failure::lock_lost(&lost)),
        (Exit::LockLost, _) => {
            Err(Failure::lock_lost(&Error::LockLost { owner_key, token, current_token: 0 }))
        }
        (Exit::Code(code), Ok(())) => Ok(ExitCode::from(code)),
        (Exit::Code(code), Err(error)) => {
            note(format_args!("cannot release the lock, so it will expire: {error}"));
            Ok(ExitCode::from(code))
        }
    }
}

async fn hold_until_signal(
    context: &mut Context<'_>,
    guard: &LockGuard<Client>,
    signals: &mut Signals,
) -> Result<Exit, Failure> {
    print_held(context, guard)?;
    let lost = guard.lost();
    Ok(tokio::select! {
        () = lost.cancelled() => Exit::LockLost,
        _ = signals.next() => Exit::Code(0),
    })
}

fn print_held(context: &mut Context<'_>, guard: &LockGuard<Client>) -> io::Result<()> {
    if context.global.output == OutputForm::Json {
        let Held { owner_key, fencing_token, header } = guard.held().clone();
        let owner_key = BytesField("owner_key", owner_key);
        let object = HeldObject { owner_key, fencing_token, lease: guard.lease() };
        output::json(context.out, &AnswerObject::new(header, object))?;
    } else {
        writeln!(context.out, "{}\t{}", output::bytes(guard.owner_key()), guard.token())?;
    }
    context.out.flush()
}

async fn inspect(context: &mut Context<'_>, name: OsString) -> Result<ExitCode, Failure> {
    let name = name.into_vec().into();
    let state = lock::inspect(&context.client, &name, context.options()).await?;
    let code = success_if(!state.entries.is_empty());
    if context.global.output == OutputForm::Json {
        let LockState { header, entries, more } = state;
        let entries = entries.into_iter().map(LockEntryObject::from).collect();
        output::json(context.out, &AnswerObject::new(header, LockQueueObject { entries, more }))?;
    } else {
        let head = ["STATE", "TOKEN", "MODE", "LEASE", "VALUE", "KEY"];
        context.print_rows(&head, state.entries.iter().map(row))?;
        if state.more {
            note(format_args!("showing the first {}; there are more", state.entries.len()));
        }
    }
    Ok(code)
}

fn row(entry: &LockEntry) -> Vec<String> {
    vec![
        if entry.holds { "holds" } else { "waits" }.to_owned(),
        entry.kv.create_revision.to_string(),
        entry.mode.to_string(),
        entry.kv.lease.to_string(),
        output::bytes(&entry.kv.value),
        output::bytes(&entry.kv.key),
    ]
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
