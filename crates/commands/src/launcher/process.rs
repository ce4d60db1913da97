//! The process of a member, while its parent runs.

use std::{
    io,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quorate_platform::descriptors::withhold_descriptors;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::MemberDir;

/// How often a wait checks whether the process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Peak resident memory of a process in MiB. 0 if there is no such process.
pub fn peak_mib(pid: u32) -> u64 {
    quorate_platform::Process::find(pid).and_then(|process| process.peak_resident_bytes()).unwrap_or(0) >> 20
}

/// A child process. Dropping it kills the process, unless it was detached.
#[derive(Debug)]
pub struct Process {
    child: Mutex<Child>,
    is_detached: bool,
}

impl Process {
    /// Starts a process, and appends its output to the log in `dir`. It inherits no descriptors.
    ///
    /// # Errors
    /// Fails if the log cannot be opened, or the program cannot be run.
    pub fn start(mut command: Command, dir: &Path) -> io::Result<Process> {
        let log = MemberDir(dir.to_owned()).open_log()?;
        command.stdin(Stdio::null()).stdout(log);
        Process::start_connected(command, dir)
    }

    /// Like [`Process::start`], but the command keeps the standard input and output that the caller has given it.
    ///
    /// # Errors
    /// The same as for [`Process::start`].
    pub fn start_connected(mut command: Command, dir: &Path) -> io::Result<Process> {
        let log = MemberDir(dir.to_owned()).open_log()?;
        let child = withhold_descriptors(&mut command).stderr(log).spawn()?;
        Ok(Process { child: Mutex::new(child), is_detached: false })
    }

    /// Lets the process run on after this handle is dropped.
    pub fn detach(&mut self) {
        self.is_detached = true;
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.lock().id()
    }

    /// Returns how the process ended, or `None` while it is running or paused.
    pub fn ended(&self) -> Option<ExitStatus> {
        self.child.lock().try_wait().ok().flatten()
    }

    /// Like [`Process::ended`], but as text, such as `exit status: 1`.
    pub fn exit_status(&mut self) -> Option<String> {
        self.ended().map(|status| status.to_string())
    }

    /// Whether the process is running or paused.
    pub fn is_alive(&self) -> bool {
        self.ended().is_none()
    }

    /// Sends a signal, unless the process has exited: its id may belong to another process by then.
    pub fn signal(&self, signal: Signal) {
        let mut child = self.child.lock();
        if matches!(child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&child), signal);
        }
    }

    /// Kills the process (SIGKILL), and waits until it is gone. Returns whether it was still alive.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn kill(&mut self) -> io::Result<bool> {
        let was_alive = self.is_alive();
        let child = self.child.get_mut();
        child.kill()?;
        child.wait()?;
        Ok(was_alive)
    }

    /// Terminates the process (SIGTERM), and kills it if it has not exited within `timeout`. Returns whether
    /// it exited with status 0 in time.
    ///
    /// # Errors
    /// Fails if the process cannot be killed.
    pub async fn stop(&mut self, timeout: Duration) -> io::Result<bool> {
        self.signal(Signal::TERM);
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(status) = self.ended() {
                return Ok(status.success());
            }
            sleep(POLL_INTERVAL).await;
        }
        self.kill().map(|_| false)
    }

    /// Blocks until the process exits. Returns `None` if it is still alive after `timeout`.
    pub fn wait(&self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        while self.is_alive() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        self.ended()
    }

    /// Pauses the process (SIGSTOP). Returns whether the pause took effect.
    pub async fn pause(&self) -> bool {
        self.signal(Signal::STOP);
        // The signal takes effect asynchronously, so poll until the process has stopped.
        for _ in 0..100 {
            if self.inspect().is_some_and(|process| process.is_stopped) {
                return true;
            }
            sleep(Duration::from_millis(1)).await;
        }
        false
    }

    /// Resumes a paused process (SIGCONT).
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Peak resident memory of the process in MiB. 0 if it has exited.
    pub fn peak_mib(&self) -> u64 {
        peak_mib(self.pid())
    }

    fn inspect(&self) -> Option<quorate_platform::Process> {
        quorate_platform::Process::find(self.pid())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.is_detached {
            let _ = self.kill();
        }
    }
}
