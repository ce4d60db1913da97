//! `watch`: prints each change to the watched keys, or runs a command for it.

use std::{
    ffi::OsStr,
    io::{self, Write},
    os::unix::ffi::OsStrExt,
    process::{Command, ExitCode, ExitStatus, Stdio},
};

use futures::StreamExt;
use quorate_client::api::{WatchApi, WatchStream};
use quorate_types::{Error, Revision, Watch, WatchEvent, WatchUpdate, error::printable};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    Context, Failure,
    args::{OutputForm, WatchArgs},
    credentials::withhold,
    hint, note,
    output::{self, EventObject, ProgressObject},
    quorum,
    signals::{GRACE, Signals},
};

/// Maximum size of a key or value in a command's environment, in bytes, because operating systems
/// limit the environment. A larger one ends the watch, unless its variable is turned off.
const ENV_BYTES_MAX: usize = 64 << 10;

/// Runs `watch` until a signal arrives or the reader closes the output.
pub(super) async fn watch(context: &mut Context<'_>, args: WatchArgs) -> Result<ExitCode, Failure> {
    let mut signals = Signals::new()?;
    let watch = Watch {
        start_revision: args.from_revision,
        no_put: args.no_put,
        no_delete: args.no_delete,
        prev_kv: args.prev_kv,
        progress_interval: args.progress,
        ..Watch::new(args.keys.range())
    };
    let updates = tokio::select! {
        updates = context.client.watch_with(watch) => updates.map_err(failure)?,
        _ = signals.next() => return Ok(ExitCode::SUCCESS),
    };
    if context.global.output == OutputForm::Table && args.command.is_empty() {
        writeln!(context.out, "{}", row("REVISION", "TYPE", "KEY", "VALUE"))?;
        context.out.flush()?;
    }
    quorum::warn_during(context.client.clone(), args.keys.range(), follow(context, &args, updates, signals))
        .await
}

/// Prints each update, or runs the command for its events.
async fn follow(
    context: &mut Context<'_>,
    args: &WatchArgs,
    mut updates: WatchStream,
    mut signals: Signals,
) -> Result<ExitCode, Failure> {
    let mut left = args.count.map_or(usize::MAX, usize::from);
    while left > 0 {
        let mut update = tokio::select! {
            update = updates.next() => update,
            _ = signals.next() => return Ok(ExitCode::SUCCESS),
        };
        if let Some(Ok(WatchUpdate::Events { events, .. })) = &mut update {
            events.truncate(left);
            left -= events.len();
        }
        match update {
            Some(Ok(WatchUpdate::Events { events, .. })) if !args.command.is_empty() => {
                for event in events {
                    if !run_command(args, event, &mut signals).await? {
                        return Ok(ExitCode::SUCCESS);
                    }
                }
            }
            Some(Ok(update)) => print(context, update)?,
            Some(Err(error)) => return Err(failure(error)),
            None => return Err(Error::NotReady("the watch has ended".to_owned()).into()),
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Names the likely cause of a start in the future, which a retry does not cure.
fn failure(error: Error) -> Failure {
    if !matches!(error, Error::FutureRevision { .. }) {
        return error.into();
    }

    hint("if the cluster was rebuilt or restored, read the keys again, and watch without --from-revision");
    Failure::not_retryable(&error)
}

fn print(context: &mut Context<'_>, update: WatchUpdate) -> io::Result<()> {
    match update {
        WatchUpdate::Created(_) => {}
        WatchUpdate::Progress(header) => print_progress(context, header.revision)?,
        WatchUpdate::Events { events, .. } => {
            events.into_iter().try_for_each(|event| print_event(context, event))?;
        }
    }
    context.out.flush()
}

fn print_event(context: &mut Context<'_>, event: WatchEvent) -> io::Result<()> {
    let out = &mut *context.out;
    match context.global.output {
        OutputForm::Json => output::json(out, &EventObject::from(event)),
        OutputForm::Table => {
            let revision = event.kv.mod_revision.to_string();
            let (key, value) = (output::bytes(&event.kv.key), output::bytes(&event.kv.value));
            writeln!(out, "{}", row(&revision, kind(&event), &key, &value))
        }
        OutputForm::Simple => {
            let mut fields = vec![kind(&event).as_bytes(), &event.kv.key];
            fields.extend((!event.deleted).then_some(&*event.kv.value));
            fields.extend(event.prev_kv.as_ref().map(|kv| &*kv.value));
            out.write_all(&fields.join(&b'\t'))?;
            out.write_all(b"\n")
        }
    }
}

fn print_progress(context: &mut Context<'_>, revision: Revision) -> io::Result<()> {
    match context.global.output {
        OutputForm::Json => output::json(context.out, &ProgressObject::new(revision)),
        OutputForm::Table => writeln!(context.out, "{}", row(&revision.to_string(), "progress", "", "")),
        OutputForm::Simple => writeln!(context.out, "progress\t{revision}"),
    }
}

/// Formats a row of the table. Column widths are fixed, because later rows are not known yet.
fn row(revision: &str, kind: &str, key: &str, value: &str) -> String {
    format!("{revision:<10}  {kind:<8}  {key:<24}  {value}").trim_end().to_owned()
}

/// Returns the name of an event's type.
fn kind(event: &WatchEvent) -> &'static str {
    if event.deleted { "delete" } else { "put" }
}

/// Runs the command for one event and waits for it to exit. Returns false if a signal interrupted it.
async fn run_command(args: &WatchArgs, event: WatchEvent, signals: &mut Signals) -> Result<bool, Failure> {
    let [program, arguments @ ..] = &args.command[..] else { return Ok(true) };
    let failed = |why: io::Error| Failure::usage(format!("cannot run {}: {why}", program.display()));

    let mut command = Command::new(program);
    set_variables(&mut command, &event, args)?;
    let mut child = withhold(&mut command).args(arguments).stdin(Stdio::piped()).spawn().map_err(failed)?;

    let pid = Pid::from_child(&child);
    let value = event.kv.value;
    let mut exit = spawn_blocking(move || -> io::Result<ExitStatus> {
        if let Some(mut input) = child.stdin.take() {
            // Fails if the command ignores its input, which is allowed.
            let _ = input.write_all(&value);
        }
        child.wait()
    });
    let (exit, interrupted) = tokio::select! {
        exit = &mut exit => (exit, false),
        _ = signals.next() => {
            // Fails only if the command has just exited.
            let _ = kill_process(pid, Signal::TERM);
            let exited = tokio::select! {
                exit = &mut exit => Some(exit),
                () = sleep(GRACE) => None,
                _ = signals.next() => None,
            };
            match exited {
                Some(exit) => (exit, true),
                None => {
                    let _ = kill_process(pid, Signal::KILL);
                    note("sent SIGKILL to the command: still running after SIGTERM");
                    (exit.await, true)
                }
            }
        }
    };
    let status = exit.map_err(io::Error::other).flatten().map_err(failed)?;
    if !status.success() && !interrupted {
        note(format_args!("{} failed with {status}", program.display()));
    }
    Ok(!interrupted)
}

/// Describes an event in the command's environment. Fails if the key or the value does not fit, because a shell would read a
/// missing variable as an empty one.
fn set_variables(command: &mut Command, event: &WatchEvent, args: &WatchArgs) -> Result<(), Failure> {
    let revision = event.kv.mod_revision;
    command.env("QUORATE_WATCH_EVENT_TYPE", kind(event));
    command.env("QUORATE_WATCH_REVISION", revision.to_string());

    let variables = [
        ("QUORATE_WATCH_KEY", "key", &event.kv.key, args.no_env_key),
        ("QUORATE_WATCH_VALUE", "value", &event.kv.value, args.no_env_value),
    ];
    for (name, part, bytes, is_omitted) in variables {
        if is_omitted {
            // An outer `watch` may have set the variable.
            command.env_remove(name);
        } else if let Some(why) = misfit(bytes) {
            return Err(Failure::usage(format!(
                "cannot set {name} for {} at revision {revision}: the {part} {why}. If the command does not need that \
                 variable, continue with --no-env-{part} --from-revision {revision}",
                printable(&event.kv.key)
            )));
        } else {
            command.env(name, OsStr::from_bytes(bytes));
        }
    }
    Ok(())
}

/// Returns the reason why an environment variable cannot hold `bytes`, if there is one.
fn misfit(bytes: &[u8]) -> Option<String> {
    if bytes.len() > ENV_BYTES_MAX {
        return Some(format!("has {} bytes, and the limit is {ENV_BYTES_MAX}", bytes.len()));
    }
    bytes.contains(&0).then(|| "contains a zero byte".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_no_trailing_whitespace() {
        assert_eq!(row("7", "put", "k", "v"), format!("7           put       k{}  v", " ".repeat(23)));
        assert_eq!(row("7", "delete", "k", ""), "7           delete    k");
    }
}
