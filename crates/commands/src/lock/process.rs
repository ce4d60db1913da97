//! The processes of this session, as `/proc` shows them.

use std::{
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::unistd::getsid;
use rustix::process::{Pid, Signal, kill_process};

pub(crate) struct Process {
    pub pid: Pid,
    pub name: String,
    pub parent: Option<Pid>,
    pub group: Option<Pid>,
    /// Whether the process has exited, and waits for its parent to reap it.
    pub is_zombie: bool,
    /// The start time in clock ticks. It distinguishes processes that reuse a pid.
    pub started: u64,
    /// The CPU time in clock ticks, including that of reaped children.
    cpu_ticks: u64,
}

impl Process {
    /// Lists the processes of this session.
    pub fn in_session() -> Vec<Process> {
        // The session id is 0 if the session was created outside of this PID namespace.
        let Ok(session) = getsid(None).map(|session| session.to_string()) else { return Vec::new() };
        let read = |entry: fs::DirEntry| {
            let pid = parse_pid(entry.file_name().to_str()?)?;
            // The process name in `stat` may not be valid UTF-8.
            let stat = fs::read(entry.path().join("stat")).ok()?;
            Process::parse(pid, &String::from_utf8_lossy(&stat), &session)
        };
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
    }

    /// Parses `stat`, unless the process is in another session.
    fn parse(pid: Pid, stat: &str, session: &str) -> Option<Process> {
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        // Counted from 0: state, parent, group and session come first, the CPU times are 11 to 14, and the
        // start time is 19 (proc_pid_stat(5)).
        let fields: Vec<&str> = fields.split(' ').collect();
        let started = fields.get(19)?.parse().ok()?;
        (fields[3] == session).then(|| Process {
            pid,
            name: name.escape_debug().to_string(),
            parent: parse_pid(fields[1]),
            group: parse_pid(fields[2]),
            is_zombie: fields[0] == "Z",
            started,
            cpu_ticks: fields[11..=14].iter().filter_map(|ticks| ticks.parse::<u64>().ok()).sum(),
        })
    }

    /// Sends a signal. A process that has exited, or that belongs to another user, does not get it.
    pub fn signal(&self, signal: Signal) {
        let _ = kill_process(self.pid, signal);
    }

    /// Whether the environment has a variable of this name.
    pub fn has_variable(&self, name: &str) -> bool {
        let (environment, prefix) = (fs::read(self.file("environ")).unwrap_or_default(), format!("{name}="));
        environment.split(|byte| *byte == 0).any(|variable| variable.starts_with(prefix.as_bytes()))
    }

    /// Whether standard input is a pipe, other than the one that this process passed on.
    pub fn reads_own_pipe(&self) -> bool {
        pipe_id(&self.file("fd/0")).is_some_and(|pipe| Some(pipe) != pipe_id(Path::new("/proc/self/fd/0")))
    }

    /// A number that grows whenever the process computes, reads or writes.
    pub fn work(&self) -> u64 {
        let io = fs::read_to_string(self.file("io")).unwrap_or_default();
        let counters = io.split_whitespace().filter_map(|word| word.parse().ok());
        counters.fold(self.cpu_ticks, u64::wrapping_add)
    }

    fn file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid.as_raw_nonzero()).into()
    }
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|pid| *pid > 0)?)
}

/// The device and inode of a file, if it is a pipe.
fn pipe_id(path: &Path) -> Option<(u64, u64)> {
    let file = fs::metadata(path).ok()?;
    file.file_type().is_fifo().then(|| (file.dev(), file.ino()))
}
