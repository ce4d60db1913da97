//! The supervisor of a command that runs under a lock. It terminates the command when the lock holder cannot
//! do so, having been stopped or killed with SIGKILL.
//!
//! The holder (`lock` or `elect`) spawns this binary twice:
//!
//! 1. `quorate run-locked … -- COMMAND` leads a new process group. It waits until the supervisor
//!    is running, and then execs the command.
//! 2. `quorate guard-locked` is the supervisor. The holder reports the deadline of the lock to it
//!    through a pipe. If the pipe is closed, the holder has died. If the deadline is near and was
//!    not extended, the holder has been stopped. In both cases the supervisor ends the command and all
//!    its descendants.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, PipeReader, PipeWriter, Read, Write},
    os::{
        fd::AsRawFd,
        unix::{ffi::OsStrExt, process::CommandExt},
    },
    process::{Child, Command, ExitCode, Stdio},
    time::Duration,
};

use clap::ValueEnum;
use nix::unistd::close;
use quorate_client::{
    Client,
    env::{Clock, Moment, SystemClock},
    recipes::LockGuard,
};
use quorate_platform::{descriptor_path, this_program};
use rustix::{
    io::{FdFlags, fcntl_setfd},
    process::{Pid, Signal},
};
use tokio::{io::AsyncReadExt, net::unix::pipe, time::timeout};

use super::{
    CHECK_INTERVAL, KILL_FRACTION,
    descendants::{Descendants, names},
    leftovers::exit_within,
};
use crate::credentials::{is_secret, withhold};
use crate::{
    Failure,
    args::{GuardLockedArgs, HoldArgs, OutputForm, RunLockedArgs},
    note,
    signals::Signals,
};

/// The supervisor sends SIGTERM when the lock has `ttl / TERM_FRACTION` left. A healthy holder sends its own
/// SIGTERM earlier, when a quarter of the time to live is left.
const TERM_FRACTION: u32 = 8;

/// The prefix of the environment variables that identify a command's descendants.
const MARKER_PREFIX: &str = "QUORATE_HOLDER_";

/// The lock holder's handle to a command and its supervisor.
pub(crate) struct Supervised {
    /// The command's process id, which is also its process group id.
    pub group: Pid,
    /// The name of the environment variable that identifies the command's descendants.
    pub marker: String,
    supervisor: Child,
    lifeline: pipe::Sender,
}

impl Supervised {
    /// Starts a command with the lock's key and fencing token in its environment.
    pub fn start(args: &HoldArgs, form: OutputForm, guard: &LockGuard<Client>) -> io::Result<Supervised> {
        let (start_rx, mut gate) = inherited_pipe()?;
        let form = form.to_possible_value().map_or_else(String::new, |form| form.get_name().to_owned());
        // The name is unique, so that a nested lock does not overwrite the variable.
        let marker = format!("{MARKER_PREFIX}{}_{}", std::process::id(), guard.token());
        let command = group_leader("run-locked")?
            .args(["--output", &form, "--start", &start_rx.as_raw_fd().to_string(), "--"])
            .args(&args.command)
            .env("QUORATE_LOCK_KEY", OsStr::from_bytes(guard.owner_key()))
            .env("QUORATE_FENCING_TOKEN", guard.token().to_string())
            .env(&marker, "1")
            .spawn()?;
        drop(start_rx);
        let group = Pid::from_child(&command);
        let (reports, lifeline) = inherited_pipe()?;
        let supervisor = group_leader("guard-locked")?
            .args(["--lifeline", &reports.as_raw_fd().to_string()])
            .args(["--ttl", &format!("{}ms", guard.ttl().as_millis())])
            .args(["--kill-after", &format!("{}ms", args.time_to_exit().as_millis())])
            .args(["--group", &group.as_raw_nonzero().to_string()])
            .args(["--marker", &marker])
            // Remove the markers, so that an enclosing lock's supervisor does not kill this supervisor.
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| !is_marker(name) && !is_secret(name)))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()?;
        let lifeline = pipe::Sender::from_owned_fd(lifeline.into())?;
        let supervised = Supervised { group, marker, supervisor, lifeline };
        supervised.report(guard.remaining());
        gate.write_all(&[1])?;
        Ok(supervised)
    }

    /// Reports the lock's deadline to the supervisor.
    pub fn report(&self, remaining: Duration) {
        let deadline = (SystemClock.now() + remaining).since(Moment::from_origin(Duration::ZERO));
        // Fails only if the supervisor is not reading, because it is dead or stopped.
        let _ = self.lifeline.try_write(&(deadline.as_nanos() as u64).to_ne_bytes());
    }

    /// The supervisor's process id.
    pub fn supervisor(&self) -> u32 {
        self.supervisor.id()
    }

    /// Kills the supervisor once the command and its descendants have exited.
    pub fn dismiss(mut self) {
        // Fails only if the supervisor has already exited.
        let _ = self.supervisor.kill();
    }
}

fn is_marker(variable: &OsStr) -> bool {
    variable.as_bytes().starts_with(MARKER_PREFIX.as_bytes())
}

/// Returns a command that spawns this binary as the leader of a new process group.
fn group_leader(subcommand: &str) -> io::Result<Command> {
    let mut command = helper(subcommand)?;
    command.process_group(0);
    Ok(command)
}

/// Returns a command that runs a hidden subcommand of this binary.
pub(crate) fn helper(subcommand: &str) -> io::Result<Command> {
    let mut command = Command::new(this_program()?);
    withhold(&mut command).arg0("quorate").arg(subcommand);
    Ok(command)
}

/// Creates a pipe whose read end is inherited by any process spawned while it is open.
fn inherited_pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    fcntl_setfd(&reader, FdFlags::empty())?;
    Ok((reader, writer))
}

/// Replaces this process with the command once the supervisor is running.
pub fn run(args: RunLockedArgs) -> Result<ExitCode, Failure> {
    let mut gate = File::open(descriptor_path(args.start))?;
    if gate.read(&mut [0])? == 0 {
        return Err(Failure::new(3, "the lock holder died"));
    }
    close(args.start).map_err(io::Error::from)?;
    let (program, arguments) = args.command.split_first().ok_or_else(|| Failure::usage("no command"))?;
    let why = Command::new(program).args(arguments).exec();
    Err(Failure::usage(format!("cannot run {}: {why}", program.display())))
}

/// Terminates the command and its descendants if the lock holder fails.
pub async fn guard(args: GuardLockedArgs) -> Result<ExitCode, Failure> {
    // Ignore termination signals. The holder ends this process with SIGKILL.
    let _ignored = Signals::all()?;
    let group = Pid::from_raw(args.group).ok_or_else(|| Failure::usage("0 is not a valid process group"))?;
    let reports = pipe::Receiver::from_file(File::open(descriptor_path(args.lifeline))?)?;
    let mut holder = Holder { reports, deadline: SystemClock.now() + args.ttl };
    holder.wait_for_failure(args.ttl / TERM_FRACTION).await;
    let job = Descendants::of_another(group, &args.marker);
    // Listed before the first signal, while each process still has its parent.
    let running = job.running();
    job.signal_group(Signal::TERM);
    running
        .iter()
        .filter(|process| process.group != Some(group))
        .for_each(|process| process.signal(Signal::TERM));
    job.signal_group(Signal::CONT);
    let time = holder.remaining().saturating_sub(args.ttl / KILL_FRACTION).min(args.kill_after);
    if exit_within(time, || job.running()).await {
        return Ok(ExitCode::SUCCESS);
    }
    // Printing can block, so it comes last.
    match &job.kill_all().await[..] {
        [] => note("sent SIGKILL to the command: the holder of its lock was killed or stopped"),
        left => note(format_args!("the lock is being lost, but {} cannot be ended", names(left))),
    }
    Ok(ExitCode::SUCCESS)
}

/// The supervisor's view of the holder.
struct Holder {
    reports: pipe::Receiver,
    deadline: Moment,
}

impl Holder {
    /// Resolves when the holder has died, or when less than `time` remains until the deadline.
    ///
    /// Checks the time only after all reports have been read. If this process was paused, the newest report
    /// may show that the lock was renewed.
    async fn wait_for_failure(&mut self, time: Duration) {
        loop {
            match timeout(CHECK_INTERVAL, self.read_report()).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(_) if self.remaining() <= time => return,
                Err(_) => {}
            }
        }
    }

    /// Waits for the next report. Returns false if the holder has died. Cancel-safe.
    async fn read_report(&mut self) -> bool {
        // Reports are written atomically, so a read never returns part of one.
        let mut nanos = [0; 8];
        let reported = self.reports.read(&mut nanos).await.is_ok_and(|bytes| bytes == nanos.len());
        if reported {
            self.deadline = Moment::from_origin(Duration::from_nanos(u64::from_ne_bytes(nanos)));
        }
        reported
    }

    fn remaining(&self) -> Duration {
        self.deadline.since(SystemClock.now())
    }
}
