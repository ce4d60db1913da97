//! A child process that is killed when its handle is dropped.

use std::{
    fs::{self, File},
    io,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

/// Peak resident memory of a process in MiB. 0 if there is no such process.
pub fn peak_mib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|peak| peak.trim().split(' ').next()?.parse::<u64>().ok());
    kib.unwrap_or(0) / 1024
}

/// A child process. Dropping it kills the process.
pub struct Process(Child);

impl Process {
    /// Starts a process and appends its output to `dir/log`.
    pub fn start(mut command: Command, dir: &Path) -> io::Result<Process> {
        let log = File::options().create(true).append(true).open(dir.join("log"))?;
        let errors = log.try_clone()?;
        command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn().map(Process)
    }

    /// Whether the process is running or paused.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }

    /// Returns the exit status as text, such as `exit status: 1`. `None` while the process is
    /// alive.
    pub fn exit_status(&mut self) -> Option<String> {
        self.0.try_wait().ok()?.map(|status| status.to_string())
    }

    /// Kills the process (SIGKILL). Returns whether it was still alive.
    pub fn kill(&mut self) -> io::Result<bool> {
        let was_alive = self.is_alive();
        self.0.kill()?;
        self.0.wait()?;
        Ok(was_alive)
    }

    /// Terminates the process (SIGTERM), and kills it if it has not exited within `timeout`.
    /// Returns whether it exited with status 0 in time.
    pub async fn stop(&mut self, timeout: Duration) -> io::Result<bool> {
        self.signal(Signal::TERM);
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(status) = self.0.try_wait()? {
                return Ok(status.success());
            }
            sleep(Duration::from_millis(10)).await;
        }
        self.kill()?;
        Ok(false)
    }

    /// Pauses the process (SIGSTOP). Returns whether the pause took effect.
    pub async fn pause(&self) -> bool {
        self.signal(Signal::STOP);
        // The signal takes effect asynchronously, so poll until the process has stopped.
        for _ in 0..100 {
            if self.state() == Some('T') {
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
        peak_mib(self.0.id())
    }

    /// Returns the state in `/proc/PID/stat`, which follows the parenthesized command name.
    fn state(&self) -> Option<char> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id())).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    }

    /// Sends a signal. Does nothing if the process has just exited.
    fn signal(&self, signal: Signal) {
        let _ = kill_process(Pid::from_child(&self.0), signal);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
