//! Tracks the processes started by a command under a lock. This process is their subreaper, so it
//! adopts them when their parent exits.

use std::{io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, wait,
};
use tokio::time::sleep;

use super::process::Process;

/// The interval between attempts to kill a command's leftover processes. The attempts are bounded,
/// because a process blocked on a broken disk cannot be killed.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
const KILLS_MAX: u32 = 50;

/// The descendants of a command. They are in its process group, or in other groups of the same session, such
/// as those created by `timeout` or a shell with job control.
pub(crate) struct Descendants {
    /// The processes of this session that were running before the command. This process may have inherited
    /// some of them as children from the shell, such as `gzip` in `quorate lock … > >(gzip)`.
    earlier: Vec<Process>,
    /// The supervisor is a child of this process too.
    supervisor: Option<Pid>,
}

impl Descendants {
    /// Makes orphaned descendants children of this process. Call it before the command starts.
    pub fn adopt() -> io::Result<Descendants> {
        set_child_subreaper(Some(getpid()))?;
        Ok(Descendants { earlier: Process::in_session(), supervisor: None })
    }

    pub fn without_supervisor(self, supervisor: Pid) -> Descendants {
        Descendants { supervisor: Some(supervisor), ..self }
    }

    /// Lists the descendants. Call it only after the command has exited, because it reaps children.
    ///
    /// The list includes zombies. A process that forks and exits while `/proc` is being read would otherwise
    /// hide its child.
    pub fn running(&self) -> Vec<Process> {
        self.list(|_| true)
    }

    /// Lists the descendants, without output writers and their descendants. An output writer is a process
    /// whose standard input is a pipe that the command has set up.
    pub fn except_writers(&self) -> Vec<Process> {
        self.list(|process| !process.reads_own_pipe())
    }

    /// Walks down from the children of this process, and skips each subtree whose root is not `wanted`.
    fn list(&self, wanted: impl Fn(&Process) -> bool) -> Vec<Process> {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        let mut session = Process::in_session();
        session.retain(|process| !self.is_unrelated(process));
        let (mut found, mut parents) = (Vec::new(), vec![getpid()]);
        while let Some(parent) = parents.pop() {
            for child in session.extract_if(.., |process| process.parent == Some(parent) && wanted(process)) {
                parents.push(child.pid);
                found.push(child);
            }
        }
        found
    }

    fn is_unrelated(&self, process: &Process) -> bool {
        let is_same = |other: &Process| (other.pid, other.started) == (process.pid, process.started);
        self.supervisor == Some(process.pid) || self.earlier.iter().any(is_same)
    }

    /// Kills the command's process group and all descendants, and waits for them to exit.
    pub async fn kill_all(&self, group: Pid) {
        for _ in 0..KILLS_MAX {
            let running = self.running();
            let is_empty = kill_process_group(group, Signal::KILL).is_err();
            if is_empty && running.is_empty() {
                return;
            }
            running.iter().for_each(|process| process.signal(Signal::KILL));
            sleep(KILL_INTERVAL).await;
        }
    }
}

/// Blocks until the leader of the process group `command` exits, reaping orphans in the meantime. A command
/// suspended with Ctrl-Z is resumed, because it would otherwise sit idle while the lock is held.
pub(crate) fn wait_for(command: Pid) -> io::Result<ExitStatus> {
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

/// Kills the processes of this session that have the environment variable `marker`. The supervisor finds a
/// command's descendants this way, because it is not their ancestor.
pub(crate) async fn kill_marked(marker: &str) {
    for _ in 0..KILLS_MAX {
        let marked = Process::in_session().into_iter().filter(|process| process.has_variable(marker));
        if marked.filter(|process| kill_process(process.pid, Signal::KILL).is_ok()).count() == 0 {
            return;
        }
        sleep(KILL_INTERVAL).await;
    }
}
