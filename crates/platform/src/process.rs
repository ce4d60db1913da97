//! A look at a process. Each system adds the methods that read it.

use std::time::Duration;

use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process, test_kill_process},
};

/// A process, as it was when it was looked up. The methods read its current state.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Process {
    /// The process id.
    pub pid: Pid,
    /// The name of the program, with control characters escaped.
    pub name: String,
    /// The parent, if this process can see it.
    pub parent: Option<Pid>,
    /// The process group, if this process can see its leader.
    pub group: Option<Pid>,
    /// The session, if this process can see its leader.
    pub session: Option<Pid>,
    /// Whether the process has exited, and waits for its parent to reap it. macOS does not list such processes.
    pub is_zombie: bool,
    /// Whether all threads have exited. Until then, a zombie still holds its files and ports.
    pub has_exited: bool,
    /// Whether a signal has stopped the process.
    pub is_stopped: bool,
    /// The start time, in a unit of the system's choice. It distinguishes processes that reuse a pid.
    pub started: u64,
    /// The user and system time.
    pub cpu_time: Duration,
}

impl Process {
    /// Looks up a process. Returns `None` if there is none with this id.
    pub fn find(pid: u32) -> Option<Process> {
        Process::read(Pid::from_raw(pid.try_into().ok()?)?)
    }

    /// Sends a signal. A process that has exited, or that belongs to another user, does not get it.
    pub fn signal(&self, signal: Signal) {
        let _ = kill_process(self.pid, signal);
    }

    /// Whether this process lacks the permission to send a signal to the other, which has another user.
    pub fn refuses_signals(&self) -> bool {
        test_kill_process(self.pid) == Err(Errno::PERM)
    }

    /// Whether the environment has a variable of this name.
    pub fn has_variable(&self, name: &str) -> bool {
        let prefix = format!("{name}=");
        self.environment().iter().any(|variable| variable.as_encoded_bytes().starts_with(prefix.as_bytes()))
    }
}
