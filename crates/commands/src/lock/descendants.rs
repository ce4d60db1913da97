//! Tracks the processes started by a command under a lock.
//!
//! On Linux, this process adopts them when their parent exits. macOS cannot do that, so there an orphan is
//! recognized by the command's process group or by its marker variable.

use std::{io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use quorate_platform::{Process, adopt_orphans};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, wait};
use tokio::time::sleep;

use super::terminal::own_group;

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
    adopts_orphans: bool,
    /// The command's process group, and the name of the variable that its descendants inherit.
    command: Option<(Pid, String)>,
}

impl Descendants {
    /// Makes orphaned descendants children of this process, if possible. Call it before the command starts.
    pub fn adopt() -> io::Result<Descendants> {
        let adopts_orphans = adopt_orphans()?;
        Ok(Descendants { earlier: Process::in_session(), supervisor: None, adopts_orphans, command: None })
    }

    pub fn of_command(self, group: Pid, marker: &str) -> Descendants {
        Descendants { command: Some((group, marker.to_owned())), ..self }
    }

    pub fn without_supervisor(self, supervisor: Pid) -> Descendants {
        Descendants { supervisor: Some(supervisor), ..self }
    }

    /// Lists the descendants. Call it only after the command has exited, because it reaps children.
    ///
    /// The list includes zombies. A process that forks and exits while the list is being read would otherwise
    /// hide its child.
    pub fn running(&self) -> Vec<Process> {
        self.list(|_| true)
    }

    /// Lists the descendants, without output writers and their descendants. An output writer is a process
    /// whose standard input is a pipe that the command has set up. Where the system does not tell, every
    /// process counts as a writer, so that no output is cut off.
    pub fn except_writers(&self) -> Vec<Process> {
        self.list(|process| process.reads_own_pipe() == Some(false))
    }

    fn list(&self, wanted: impl Fn(&Process) -> bool) -> Vec<Process> {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        self.walk(wanted)
    }

    /// Walks down from the children of this process, and skips each subtree whose root is not `wanted`.
    fn walk(&self, wanted: impl Fn(&Process) -> bool) -> Vec<Process> {
        let mut session = Process::in_session();
        session.retain(|process| !self.is_unrelated(process));
        let (mut found, mut parents) = (Vec::new(), vec![getpid()]);
        while let Some(parent) = parents.pop() {
            let is_child = |process: &Process| {
                process.parent == Some(parent) || (parent == getpid() && self.stands_in_for_child(process))
            };
            for child in session.extract_if(.., |process| is_child(process) && wanted(process)) {
                parents.push(child.pid);
                found.push(child);
            }
        }
        found
    }

    /// Whether a process counts as a child, because this process could not adopt it if it were an orphan.
    fn stands_in_for_child(&self, process: &Process) -> bool {
        let is_of =
            |(group, marker): &(Pid, String)| process.group == Some(*group) || process.has_variable(marker);
        !self.adopts_orphans && self.command.as_ref().is_some_and(is_of)
    }

    fn is_unrelated(&self, process: &Process) -> bool {
        let is_same = |other: &Process| (other.pid, other.started) == (process.pid, process.started);
        // The helper of a health check is in this process's group until it has created its own session.
        let is_helper = process.parent == Some(getpid()) && process.group == own_group();
        is_helper || self.supervisor == Some(process.pid) || self.earlier.iter().any(is_same)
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

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader},
        os::unix::process::CommandExt,
        process::{Command, Stdio},
    };

    use super::*;

    /// Starts a process group whose leader exits at once. Returns the group and the orphan that remains in it.
    fn leave_orphan(variable: &str) -> (Pid, Process) {
        let mut command = Command::new("sh");
        // The orphan never calls exec, during which its environment could not be read.
        command.args(["-c", "(sleep 60; true) & echo $!"]).env(variable, "1");
        let mut leader =
            command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let orphan = BufReader::new(leader.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        leader.wait().unwrap();
        (Pid::from_child(&leader), Process::find(orphan.parse().unwrap()).unwrap())
    }

    #[test]
    fn without_adoption_orphans_are_found_by_group_or_marker() {
        let orphans = ["UNMARKED", "MARKER_OF_THIS_TEST", "UNMARKED"].map(leave_orphan);
        let descendants =
            Descendants { earlier: Vec::new(), supervisor: None, adopts_orphans: false, command: None };
        let found = descendants.of_command(orphans[0].0, "MARKER_OF_THIS_TEST").walk(|_| true);
        for (group, _) in &orphans {
            kill_process_group(*group, Signal::KILL).unwrap();
        }
        let is_found = orphans.map(|(_, orphan)| found.iter().any(|process| process.pid == orphan.pid));
        assert_eq!(is_found, [true, true, false]);
    }
}
