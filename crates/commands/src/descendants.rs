//! Tracks the processes started by a command under a lock. This process is their subreaper, so it
//! adopts them when their parent exits.

use std::{fs, io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use nix::unistd::getsid;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, wait,
};
use tokio::time::sleep;

/// The interval between attempts to kill a command's leftover processes. The attempts are bounded,
/// because a process blocked on a broken disk cannot be killed.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
const KILLS_MAX: u32 = 50;

/// The processes of this session that were running before the command. This process may have inherited some
/// of them as children from the shell, such as `gzip` in `quorate lock … > >(gzip)`.
pub(super) struct Unrelated(Vec<Process>);

impl Unrelated {
    fn contains(&self, process: &Process) -> bool {
        self.0.iter().any(|other| (other.pid, other.started) == (process.pid, process.started))
    }
}

/// Makes orphaned descendants children of this process. Call it before the command starts.
pub(super) fn adopt() -> io::Result<Unrelated> {
    set_child_subreaper(Some(getpid()))?;
    Ok(Unrelated(processes_in_session()))
}

/// Blocks until the leader of the process group `command` exits, reaping orphans in the meantime. A command
/// suspended with Ctrl-Z is resumed, because it would otherwise sit idle while the lock is held.
pub(super) fn wait_for(command: Pid) -> io::Result<ExitStatus> {
    loop {
        let (pid, status) = match wait(WaitOptions::UNTRACED) {
            Ok(Some(changed)) => changed,
            Ok(None) | Err(rustix::io::Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        };
        if pid != command {
            continue;
        }
        if !status.stopped() {
            return Ok(ExitStatus::from_raw(status.as_raw()));
        }
        if status.stopping_signal() == Some(Signal::TSTP.as_raw()) {
            let _ = kill_process_group(command, Signal::CONT);
        }
    }
}

/// Kills a command's remaining descendants and waits for them to exit. They are in its process group, or in
/// other groups of the same session, such as those created by `timeout` or a shell with job control.
pub(super) async fn kill_all(group: Pid, unrelated: &Unrelated) {
    for _ in 0..KILLS_MAX {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        let mut children = processes_in_session();
        children.retain(|process| process.parent == Some(getpid()) && !unrelated.contains(process));
        let is_empty = kill_process_group(group, Signal::KILL).is_err();
        if is_empty && children.is_empty() {
            return;
        }
        for child in children {
            let _ = kill_process(child.pid, Signal::KILL);
        }
        sleep(KILL_INTERVAL).await;
    }
}

/// Kills the processes of this session that have the environment variable `marker`. The supervisor finds a
/// command's descendants this way, because it is not their ancestor.
pub(super) async fn kill_marked(marker: &str) {
    let prefix = format!("{marker}=");
    let is_marked = |process: &Process| {
        let environment =
            fs::read(format!("/proc/{}/environ", process.pid.as_raw_nonzero())).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable.starts_with(prefix.as_bytes()))
    };
    for _ in 0..KILLS_MAX {
        let marked = processes_in_session().into_iter().filter(is_marked);
        if marked.filter(|process| kill_process(process.pid, Signal::KILL).is_ok()).count() == 0 {
            return;
        }
        sleep(KILL_INTERVAL).await;
    }
}

struct Process {
    pid: Pid,
    parent: Option<Pid>,
    /// The start time in clock ticks. It distinguishes processes that reuse a pid.
    started: u64,
}

fn processes_in_session() -> Vec<Process> {
    // The session id is 0 if the session was created outside of this PID namespace.
    let Ok(session) = getsid(None).map(|session| session.to_string()) else { return Vec::new() };
    let parse = |pid: &str| Pid::from_raw(pid.parse().ok()?);
    let read = |entry: fs::DirEntry| {
        let pid = parse(entry.file_name().to_str()?)?;
        // The process name in `stat` may not be valid UTF-8.
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The fields after the name, counted from 0: parent is 1, session 3, start time 19 (proc_pid_stat(5)).
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let started = fields.get(19)?.parse().ok()?;
        (fields[3] == session).then(|| Process { pid, parent: parse(fields[1]), started })
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
}
