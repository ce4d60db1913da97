//! `watch`: prints each change to the watched keys, or runs a command for it.

use std::{
    ffi::{OsStr, OsString},
    io::{self, Write},
    os::unix::ffi::OsStrExt,
    process::{Command, ExitCode, ExitStatus, Stdio},
    time::Duration,
};

use futures::StreamExt;
use quorate_client::api::{KvApi, WatchApi, WatchStream};
use quorate_types::{
    CallOptions, Consistency, Error, FIRST_REVISION, Range, Revision, Watch, WatchEvent, WatchUpdate,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    Context, Failure,
    args::{ClusterArgs, OutputForm, WatchArgs},
    credentials::withhold,
    note,
    output::{self, EventObject, ProgressObject},
    quorum,
    signals::{GRACE, Signals},
};

/// Maximum size of a key or value in a command's environment, in bytes, because operating systems
/// limit the environment. Standard input carries the whole value.
const ENV_BYTES_MAX: usize = 64 << 10;

/// The timeout of the read that finds the cluster's revision. It only serves a warning, and a watch needs no quorum.
const REVISION_READ_TIMEOUT: Duration = Duration::from_millis(500);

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
    let start = async {
        args.cluster.check(context).await?;
        if args.cluster.cluster_id.is_none() {
            warn_if_ahead(context, &watch).await;
        }
        context.client.watch_with(watch).await
    };
    let updates = tokio::select! {
        updates = start => updates?,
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
                    if !run_command(&args.command, event, &mut signals).await? {
                        return Ok(ExitCode::SUCCESS);
                    }
                }
            }
            Some(Ok(update)) => print(context, update)?,
            Some(Err(error)) => return Err(error.into()),
            None => return Err(Error::NotReady("the watch has ended".to_owned()).into()),
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl ClusterArgs {
    /// Fails if the endpoints lead to another cluster. Otherwise the client is bound to this one from now on.
    pub(crate) async fn check(&self, context: &Context<'_>) -> Result<(), Error> {
        let Some(wanted) = self.cluster_id else { return Ok(()) };
        match context.client.members(context.options()).await?.header.unwrap_or_default().cluster_id {
            found if found == wanted => Ok(()),
            found => Err(Error::WrongCluster(format!(
                "this is cluster {found}, but --cluster-id is {wanted}: start again without the stored revision"
            ))),
        }
    }
}

/// A watch may start in the future, but such a revision is more often left over from a cluster that was rebuilt.
async fn warn_if_ahead(context: &Context<'_>, watch: &Watch) {
    if watch.start_revision <= FIRST_REVISION + 1 {
        return;
    }
    let range = Range { keys_only: true, limit: 1, ..Range::new(watch.keys.clone()) };
    let options = CallOptions { timeout: Some(REVISION_READ_TIMEOUT), ..CallOptions::default() };
    let read = context.client.range_with(range, Consistency::default(), options).await;
    if let Some(current) =
        read.ok().map(|read| read.header.revision).filter(|at| at + 1 < watch.start_revision)
    {
        note(format_args!(
            "warning: waiting for revision {}, but the cluster is at {current}; if it was rebuilt, start again without \
             --from-revision",
            watch.start_revision
        ));
    }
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
async fn run_command(
    command: &[OsString],
    event: WatchEvent,
    signals: &mut Signals,
) -> Result<bool, Failure> {
    let [program, arguments @ ..] = command else { return Ok(true) };
    let failed = |why: io::Error| Failure::usage(format!("cannot run {}: {why}", program.display()));
    let mut child = withhold(&mut Command::new(program))
        .args(arguments)
        .envs(environment(&event))
        .stdin(Stdio::piped())
        .spawn()
        .map_err(failed)?;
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

/// Returns the environment of the command. Omits values that are too large or contain a zero byte.
fn environment(event: &WatchEvent) -> Vec<(&'static str, OsString)> {
    let bytes = |bytes: &[u8]| {
        let fits = bytes.len() <= ENV_BYTES_MAX && !bytes.contains(&0);
        fits.then(|| OsStr::from_bytes(bytes).to_owned())
    };
    let all = [
        ("QUORATE_WATCH_EVENT_TYPE", Some(kind(event).into())),
        ("QUORATE_WATCH_KEY", bytes(&event.kv.key)),
        ("QUORATE_WATCH_VALUE", bytes(&event.kv.value)),
        ("QUORATE_WATCH_REVISION", Some(event.kv.mod_revision.to_string().into())),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::KeyValue;

    #[test]
    fn the_environment_omits_oversized_values_and_nul_bytes() {
        let kv = |key: &'static [u8], value: Vec<u8>| KeyValue {
            key: key.into(),
            value: value.into(),
            create_revision: 2,
            mod_revision: 7,
            version: 1,
            lease: 0,
        };
        let names = |kv| -> Vec<_> {
            let event = WatchEvent { deleted: false, kv, prev_kv: None };
            environment(&event).into_iter().map(|(name, value)| (name, value.into_string())).collect()
        };
        assert_eq!(
            names(kv(b"k", b"v".to_vec())),
            [
                ("QUORATE_WATCH_EVENT_TYPE", Ok("put".to_owned())),
                ("QUORATE_WATCH_KEY", Ok("k".to_owned())),
                ("QUORATE_WATCH_VALUE", Ok("v".to_owned())),
                ("QUORATE_WATCH_REVISION", Ok("7".to_owned())),
            ]
        );
        let left: Vec<_> = names(kv(b"\0", vec![b'v'; 65 << 10])).into_iter().map(|(name, _)| name).collect();
        assert_eq!(left, ["QUORATE_WATCH_EVENT_TYPE", "QUORATE_WATCH_REVISION"]);
    }

    #[test]
    fn a_row_has_no_trailing_whitespace() {
        assert_eq!(row("7", "put", "k", "v"), format!("7           put       k{}  v", " ".repeat(23)));
        assert_eq!(row("7", "delete", "k", ""), "7           delete    k");
    }
}
