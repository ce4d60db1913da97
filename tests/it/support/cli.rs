//! Runs the CLI and captures its output, exit code and duration. Kills it if it hangs.

use std::{
    fmt::Debug,
    path::PathBuf,
    process::{Command, Stdio},
    sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use serde_json::Value;

/// Time limit for any command in these tests, regardless of the command's own deadline.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// The binary under test: `QUORATE_TEST_BIN`, or the one that Cargo built for these tests.
pub fn binary() -> PathBuf {
    std::env::var_os("QUORATE_TEST_BIN").map_or_else(|| env!("CARGO_BIN_EXE_quorate").into(), PathBuf::from)
}

/// A finished command.
#[derive(Debug)]
pub struct Done {
    /// The exit code, or `None` if a signal terminated the process.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
    pub took: Duration,
}

impl Done {
    /// Standard output as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("not JSON ({error}): {self:?}"))
    }

    /// Panics unless the exit code is `code`.
    pub fn expect(self, code: i32) -> Done {
        assert_eq!(self.code, Some(code), "{self:?}");
        self
    }
}

/// Returns a command that runs the binary with no `QUORATE_*` variables and an empty standard input.
pub fn command() -> Command {
    isolated(Command::new(binary()))
}

/// Like `command`, but limits the process to `files` open file descriptors. The soft limit
/// starts at half of that.
pub fn command_with_open_files(files: u32) -> Command {
    let mut command = isolated(Command::new("sh"));
    let script = "ulimit -n \"$0\" && ulimit -S -n $(($0 / 2)) && exec \"$@\"";
    command.args(["-c", script, &files.to_string()]).arg(binary());
    command
}

/// Removes the `QUORATE_*` variables from a command's environment, and gives it an empty standard input.
pub fn isolated(mut command: Command) -> Command {
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    command
}

/// Runs `quorate` with these arguments.
pub fn run(arguments: &[&str]) -> Done {
    let mut command = command();
    command.args(arguments);
    finish(command)
}

/// Runs a prepared command to completion. Panics if it hangs.
pub fn finish(mut command: Command) -> Done {
    let start = Instant::now();
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
    let _watchdog = Watchdog::over(child.id()).named(&command);
    let output = child.wait_with_output().expect("the program's output");
    Done {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        took: start.elapsed(),
    }
}

/// Kills a process that hangs. If it has done so, dropping the watchdog fails the test.
#[must_use = "a watchdog stops when it is dropped"]
pub struct Watchdog {
    process: String,
    finished: SyncSender<()>,
    /// Returns whether it has killed the process.
    thread: Option<JoinHandle<bool>>,
}

impl Watchdog {
    pub fn over(pid: u32) -> Watchdog {
        let (finished, waits) = sync_channel(1);
        let thread = thread::spawn(move || {
            let late = waits.recv_timeout(HANG_TIMEOUT) == Err(RecvTimeoutError::Timeout);
            if late {
                super::cluster::signal(pid, rustix::process::Signal::KILL);
            }
            late
        });
        Watchdog { process: format!("process {pid}"), finished, thread: Some(thread) }
    }

    /// Sets the name that the process has in the failure message.
    pub fn named(mut self, process: impl Debug) -> Watchdog {
        self.process = format!("{process:?}");
        self
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // The send fails if the watchdog has already fired.
        let _ = self.finished.send(());
        if self.thread.take().is_some_and(|thread| thread.join().unwrap_or(true)) {
            eprintln!("{} hung for {HANG_TIMEOUT:?}", self.process);
            // A second panic would abort all tests in this process.
            assert!(thread::panicking(), "the watchdog has killed a process");
        }
    }
}

/// Kills a process when it is dropped.
pub struct Running(pub std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
