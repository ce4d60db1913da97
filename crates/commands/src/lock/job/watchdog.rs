//! The watchdog of a command that runs under a lock. It terminates the command when the lock holder cannot
//! do so, having been stopped or killed with SIGKILL.
//!
//! The holder (`lock` or `elect`) spawns this binary twice:
//!
//! 1. `quorate run-locked … -- COMMAND` leads a new process group. It waits until the watchdog
//!    is running, and then execs the command.
//! 2. `quorate guard-locked` is the watchdog. The holder reports the deadline of the lock to it
//!    through a pipe. If the pipe is closed, the holder has died. If the deadline is near and was
//!    not extended, the holder has been stopped. In both cases the watchdog ends the command and all
//!    its descendants. While the holder is silent, the watchdog also watches the lock, and kills them at once if
//!    it is broken. It tells the holder what it has done.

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
use quorate_client::{Client, recipes::LockGuard};
use quorate_common::env::{Clock, Moment, SystemClock};
use quorate_platform::{Process, descriptor_path, this_program};
use rustix::{
    io::{FdFlags, fcntl_setfd, ioctl_fionread},
    process::{Pid, Signal},
};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    time::{sleep, timeout},
};

use super::{
    CHECK_INTERVAL, KILL_FRACTION,
    descendants::{Descendants, names},
    leftovers::exit_within,
    lock_watcher::LockWatcher,
    notices::{self, Notices},
    sigterm::{Claim, Sigterm},
};
use crate::credentials::{is_secret, withhold};
use crate::{
    Failure,
    args::{GlobalArgs, GuardLockedArgs, HoldArgs, RunLockedArgs},
    launcher::{CLUSTER_ID_VARIABLE, client_variables},
    lock::hold_end::Notice,
    note,
    signals::Signals,
};

/// The watchdog sends SIGTERM when the lock has `ttl / TERM_FRACTION` left, unless the holder has. A healthy holder
/// does so earlier, when a quarter of the time to live is left.
const TERM_FRACTION: u32 = 8;

/// A holder that sends no report for this long may be stopped, and would not notice a broken lock.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// The hidden subcommand that runs the watchdog.
const SUBCOMMAND: &str = "guard-locked";

/// The prefix of the environment variables that identify a command's descendants.
const MARKER_PREFIX: &str = "QUORATE_HOLDER_";

/// The lock holder's handle to a command and its watchdog.
pub(crate) struct Watched {
    /// The command's process id, which is also its process group id.
    pub group: Pid,
    /// The name of the environment variable that identifies the command's descendants.
    pub marker: String,
    pub(super) notices: Notices,
    pub(super) sigterm: Sigterm,
    watchdog: Child,
    lifeline: pipe::Sender,
}

impl Watched {
    /// Starts a command with the lock's key and fencing token in its environment.
    pub fn start(args: &HoldArgs, global: &GlobalArgs, guard: &LockGuard<Client>) -> io::Result<Watched> {
        let lock_watcher = LockWatcher::new(global, guard.guard()).map_err(io::Error::other)?;
        let (start_rx, mut gate) = inherited_pipe()?;
        let form =
            global.output.to_possible_value().map_or_else(String::new, |form| form.get_name().to_owned());
        // The name is unique, so that a nested lock does not overwrite the variable.
        let marker = format!("{MARKER_PREFIX}{}_{}", std::process::id(), guard.token());
        let command = group_leader("run-locked")?
            .args(["--output", &form, "--start", &start_rx.as_raw_fd().to_string(), "--"])
            .args(&args.command)
            .env("QUORATE_LOCK_KEY", OsStr::from_bytes(guard.owner_key()))
            .env("QUORATE_FENCING_TOKEN", guard.token().to_string())
            .envs(client_variables(&global.endpoints, global.tls()))
            .envs(global.cluster_id().map(|id| (CLUSTER_ID_VARIABLE, id.to_string())))
            .env(&marker, "1")
            .spawn()?;
        drop(start_rx);
        let group = Pid::from_child(&command);

        let (reports, lifeline) = inherited_pipe()?;
        let (notices, output) = Notices::open()?;
        let (group_claim, shared_group_claim) = Claim::create()?;
        let (outside_claim, shared_outside_claim) = Claim::create()?;
        let sigterm = Sigterm::new(group_claim, outside_claim);
        let mut watchdog = group_leader(SUBCOMMAND)?
            .args(["--lifeline", &reports.as_raw_fd().to_string()])
            .args(["--group-claim", &shared_group_claim.as_raw_fd().to_string()])
            .args(["--outside-claim", &shared_outside_claim.as_raw_fd().to_string()])
            .args(["--ttl", &format!("{}ms", guard.ttl().as_millis())])
            .args(["--kill-after", &format!("{}ms", args.time_to_exit().as_millis())])
            .args(["--group", &group.as_raw_nonzero().to_string()])
            .args(["--marker", &marker])
            // Remove the markers, so that an enclosing lock's watchdog does not kill this watchdog.
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| !is_marker(name) && !is_secret(name)))
            .stdin(Stdio::piped())
            .stdout(output)
            .spawn()?;
        if let Some(mut input) = watchdog.stdin.take() {
            input.write_all(&serde_json::to_vec(&lock_watcher)?)?;
        }
        let lifeline = pipe::Sender::from_owned_fd(lifeline.into())?;
        let watched = Watched { group, marker, notices, sigterm, watchdog, lifeline };
        watched.report(guard.remaining());
        gate.write_all(&[1])?;
        Ok(watched)
    }

    /// Reports the lock's deadline to the watchdog.
    pub fn report(&self, remaining: Duration) {
        let deadline = (SystemClock.now() + remaining).since(Moment::from_origin(Duration::ZERO));
        // Fails only if the watchdog is not reading, because it is dead or stopped.
        let _ = self.lifeline.try_write(&(deadline.as_nanos() as u64).to_ne_bytes());
    }

    /// The watchdog's process id.
    pub fn watchdog(&self) -> u32 {
        self.watchdog.id()
    }

    /// Kills the watchdog once the command and its descendants have exited.
    pub fn dismiss(mut self) {
        // Fails only if the watchdog has already exited.
        let _ = self.watchdog.kill();
    }
}

/// If `process` is a watchdog, returns the process group of its command.
pub(super) fn group_watched_by(process: &Process) -> Option<Pid> {
    let arguments = process.arguments();
    if arguments.get(1)? != SUBCOMMAND {
        return None;
    }

    let group = arguments.iter().skip_while(|argument| *argument != "--group").nth(1)?;
    Pid::from_raw(group.to_str()?.parse().ok()?)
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

/// Replaces this process with the command once the watchdog is running.
pub fn run(args: RunLockedArgs) -> Result<ExitCode, Failure> {
    let mut gate = File::open(descriptor_path(args.start))?;
    if gate.read(&mut [0])? == 0 {
        return Err(Failure::other("the lock holder died"));
    }
    close(args.start).map_err(io::Error::from)?;
    let (program, arguments) = args.command.split_first().ok_or_else(|| Failure::usage("no command"))?;
    let why = Command::new(program).args(arguments).exec();
    let advice = (why.kind() == io::ErrorKind::NotFound).then(|| explain_missing(program)).flatten();
    Err(Failure::usage(format!("cannot run {}: {why}{}", program.display(), advice.unwrap_or_default())))
}

/// Explains why the system has not found a program that the user believes to exist.
fn explain_missing(program: &OsStr) -> Option<String> {
    let Ok(file) = File::open(program) else {
        return program
            .as_bytes()
            .contains(&b' ')
            .then(|| "; to run a command line, put `sh -c` before it".to_owned());
    };
    if !program.as_bytes().contains(&b'/') {
        return Some("; for the file in this directory, put ./ before its name".to_owned());
    }
    let mut start = Vec::new();
    file.take(256).read_to_end(&mut start).ok()?;
    let interpreter = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let remedy = if interpreter.ends_with(b"\r") { ": save the script with Unix line ends" } else { "" };
    Some(format!("; its interpreter {} is missing{remedy}", interpreter.escape_ascii()))
}

/// Terminates the command and its descendants if the lock holder fails.
pub async fn guard(args: GuardLockedArgs) -> Result<ExitCode, Failure> {
    // Ignore termination signals. The holder ends this process with SIGKILL.
    let _ignored = Signals::all()?;
    let group = Pid::from_raw(args.group).ok_or_else(|| Failure::usage("0 is not a valid process group"))?;
    let reports = pipe::Receiver::from_file(File::open(descriptor_path(args.lifeline))?)?;
    let mut holder = Holder { reports, deadline: SystemClock.now() + args.ttl };
    let lock_watcher: LockWatcher = serde_json::from_reader(io::stdin().lock()).map_err(io::Error::from)?;
    let job = Descendants::of_another(group, &args.marker);
    let sigterm = Sigterm::new(Claim::inherit(args.group_claim)?, Claim::inherit(args.outside_claim)?);

    let why = match holder.failure(&lock_watcher, args.ttl).await {
        Cause::LockBroken => Cause::LockBroken,
        Cause::HolderFailed => {
            terminate(&job, &sigterm);
            let time = holder.remaining().saturating_sub(args.ttl / KILL_FRACTION).min(args.kill_after);
            tokio::select! {
                biased;
                exited = exit_within(time, || job.running()) => match exited {
                    true => {
                        holder.tell_in_time(Notice::EndedInTime);
                        return Ok(ExitCode::SUCCESS);
                    }
                    false => Cause::HolderFailed,
                },
                () = lock_watcher.lock_broken(args.ttl) => Cause::LockBroken,
            }
        }
    };

    // The claim shows the holder that the command has not exited by itself.
    if matches!(why, Cause::LockBroken) {
        holder.tell_in_time(Notice::LockBroken);
        sigterm.group.take();
    }

    // Printing can block, so it comes last.
    match (&job.kill_all().await[..], why) {
        ([], Cause::HolderFailed) => {
            holder.tell_in_time(Notice::EndedInTime);
            note("sent SIGKILL to the command: its lock is no longer being renewed");
        }
        ([], Cause::LockBroken) => note("sent SIGKILL to the command: the lock is lost"),
        (left, _) => note(format_args!("the lock is being lost, but {} cannot be ended", names(left))),
    }
    Ok(ExitCode::SUCCESS)
}

/// Sends SIGTERM to each process, unless the holder has.
fn terminate(job: &Descendants, sigterm: &Sigterm) {
    // Listed before the first signal, while each process still has its parent.
    let mut outside = job.running();
    if outside.is_empty() {
        return;
    }

    outside.retain(|process| process.group != Some(job.group));
    sigterm.send_to_group(job);
    for process in sigterm.due_for(job, outside) {
        process.signal(Signal::TERM);
        process.signal(Signal::CONT);
    }
}

/// Why the watchdog ends the command.
enum Cause {
    HolderFailed,
    LockBroken,
}

/// The watchdog's view of the holder.
struct Holder {
    reports: pipe::Receiver,
    deadline: Moment,
}

impl Holder {
    /// Resolves when the holder has failed, or when the lock is broken while the holder is silent.
    async fn failure(&mut self, lock_watcher: &LockWatcher, ttl: Duration) -> Cause {
        loop {
            let broken = async {
                sleep(SILENCE_MAX).await;
                lock_watcher.lock_broken(ttl).await;
            };
            tokio::select! {
                biased;
                reported = self.reports_in_time(ttl / TERM_FRACTION) => if !reported {
                    return Cause::HolderFailed;
                },
                () = broken => return Cause::LockBroken,
            }
        }
    }

    /// Waits for a report. Returns false if the holder has died, or when less than `time` remains until the deadline.
    ///
    /// Checks the time only after all reports have been read. If this process was paused, the newest report
    /// may show that the lock was renewed.
    async fn reports_in_time(&mut self, time: Duration) -> bool {
        loop {
            match timeout(CHECK_INTERVAL, self.read_report()).await {
                Ok(reported) => return reported,
                Err(_) if self.remaining() <= time && !self.has_unread_report() => return false,
                Err(_) => {}
            }
        }
    }

    /// Whether a report is waiting in the pipe. After a pause, a read can time out although one is.
    fn has_unread_report(&self) -> bool {
        ioctl_fionread(&self.reports).is_ok_and(|bytes| bytes > 0)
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

    /// Sends a notice, unless the lock may have expired.
    fn tell_in_time(&self, notice: Notice) {
        if !self.remaining().is_zero() {
            notices::send(notice);
        }
    }

    fn remaining(&self) -> Duration {
        self.deadline.since(SystemClock.now())
    }
}
