//! The sweeper: a process that removes what `run` has started, however `run` ends.
//!
//! It waits for the end of its input, which the kernel closes even if `run` gets SIGKILL. The user's command stays in
//! the caller's process group, so that it can use the terminal. The sweeper therefore finds the command's processes by
//! their parents, and by a marker: a variable with a unique name, which they inherit.

use std::{
    collections::HashSet,
    fs,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
};

use quorate_commands::signals::Signals;
use quorate_platform::{Process, descriptors::withhold_descriptors};
use quorate_store::atomic_file::ignore_not_found;
use rustix::process::Signal;

use super::{
    daemon::{SYSTEM_TIMEOUT, pid_of},
    dir::{ClusterDir, cannot},
    error::ClusterError,
    until,
};

const SWEEP: &str = "sweep";

/// A running sweeper. Dropping it makes it sweep, and waits for that.
pub(super) struct Sweeper {
    process: Child,
    /// A random number that identifies this `run`.
    run: u64,
}

impl Sweeper {
    pub fn start(dir: &ClusterDir, run: u64) -> Result<Sweeper, ClusterError> {
        let mut command = dir.own_command(SWEEP)?;
        command.arg(run.to_string());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
        let process = withhold_descriptors(&mut command).spawn();
        Ok(Sweeper { process: process.map_err(ClusterError::io("cannot start the sweeper"))?, run })
    }

    /// Starts a command that the sweeper will end, along with its descendants.
    pub fn spawn(&mut self, mut command: Command) -> io::Result<Child> {
        let child = command.env(marker(self.run), "1").spawn()?;
        if let (Some(input), Some(process)) = (&mut self.process.stdin, Process::find(child.id())) {
            let _ = input.write_all(identity(&process).as_bytes());
        }
        Ok(child)
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        // `wait` closes the sweeper's input.
        let _ = self.process.wait();
    }
}

/// Runs the sweeper in this process.
pub(super) async fn sweep(dir: &ClusterDir, run: u64) -> Result<(), ClusterError> {
    let _ignored = Signals::all();
    let command = io::read_to_string(io::stdin()).unwrap_or_default();
    let marker = marker(run);
    kill_all(|| with_descendants(|process| identity(process) == command || process.has_variable(&marker)))
        .await;
    // The lock waits for a `restart` that another program has begun.
    let _lock = dir.lock().await;
    let nodes = dir.any_cluster().nodes().into_iter().map(|node| node.daemon);
    let daemons: Vec<_> = nodes.chain([dir.relay().daemon]).collect();
    kill_all(|| daemons.iter().filter_map(|daemon| daemon.process()).collect()).await;
    if dir.path().ends_with(temporary_name(run)) {
        ignore_not_found(fs::remove_dir_all(dir.path())).map_err(cannot("delete", dir.path()))?;
    }
    Ok(())
}

/// Kills processes until `find` returns none, since they may start others in the meantime.
async fn kill_all(find: impl Fn() -> Vec<Process>) {
    loop {
        let mut found = find();
        found.retain(|process| !process.has_exited && !process.refuses_signals());
        found.iter().for_each(|process| process.signal(Signal::KILL));
        let are_gone = || found.iter().all(is_gone).then_some(());
        if found.is_empty() || until(SYSTEM_TIMEOUT, are_gone).await.is_none() {
            return;
        }
    }
}

fn is_gone(process: &Process) -> bool {
    Process::find(pid_of(process)).is_none_or(|now| now.has_exited || now.started != process.started)
}

/// Returns the chosen processes and their descendants. Spares the sweeper of a nested `run`, which has work left.
fn with_descendants(is_chosen: impl Fn(&Process) -> bool) -> Vec<Process> {
    let (mut family, mut others): (Vec<_>, Vec<_>) = Process::all().into_iter().partition(is_chosen);
    loop {
        let parents: HashSet<_> = family.iter().map(|process| Some(process.pid)).collect();
        family.extend(others.extract_if(.., |process| parents.contains(&process.parent)));
        if family.len() == parents.len() {
            family.retain(|process| {
                process.arguments().get(1..3).is_none_or(|words| words != ["cluster", SWEEP])
            });
            return family;
        }
    }
}

/// The name of the temporary directory of a `run`. Its sweeper deletes no other directory.
pub(super) fn temporary_name(run: u64) -> String {
    format!("quorate-cluster-{run}")
}

fn marker(run: u64) -> String {
    format!("QUORATE_TEST_RUN_{run}")
}

/// Names a process in a way that a later one with the same pid does not match.
fn identity(process: &Process) -> String {
    format!("{} {}", pid_of(process), process.started)
}
