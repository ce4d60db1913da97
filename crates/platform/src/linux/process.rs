//! Reads processes from `/proc`.

use std::{
    ffi::{OsStr, OsString},
    fs,
    os::unix::{
        ffi::OsStrExt,
        fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    param::clock_ticks_per_second,
    process::{Pid, Signal},
};

use super::{descriptor_path, field, ignores, read_lossy, size_field};
use crate::{Process, time_since_1970, time_since_boot};

impl Process {
    /// Lists all processes that this one can see.
    pub fn all() -> Vec<Process> {
        let read = |entry: fs::DirEntry| Process::read(parse_pid(entry.file_name().to_str()?)?);
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
    }

    pub(crate) fn read(pid: Pid) -> Option<Process> {
        Stat::read(pid).map(|stat| stat.process)
    }

    /// The command line, beginning with the program. Empty if it cannot be read.
    pub fn arguments(&self) -> Vec<OsString> {
        self.strings("cmdline")
    }

    pub(crate) fn environment(&self) -> Vec<OsString> {
        self.strings("environ")
    }

    /// Whether standard input is a pipe, other than the one that this process passed on. `None` if the system
    /// does not tell.
    pub fn reads_own_pipe(&self) -> Option<bool> {
        let input = pipe_id(&self.file("fd/0"));
        Some(input.is_some() && input != pipe_id(&descriptor_path(0)))
    }

    /// Whether the process is known to ignore a signal.
    pub fn ignores(&self, signal: Signal) -> bool {
        ignores(self.file("status"), signal)
    }

    /// The real user id.
    pub fn user(&self) -> Option<u32> {
        field(self.file("status"), "Uid")?.split_whitespace().next()?.parse().ok()
    }

    /// A number that grows whenever the process computes, reads or writes, or reaps a child that did.
    pub fn work(&self) -> u64 {
        let io = fs::read_to_string(self.file("io")).unwrap_or_default();
        let counters = io.split_whitespace().filter_map(|word| word.parse().ok());
        counters.fold(Stat::read(self.pid).map_or(0, |stat| stat.ticks_with_children), u64::wrapping_add)
    }

    /// The resident memory.
    pub fn resident_bytes(&self) -> Option<u64> {
        size_field(self.file("status"), "VmRSS")
    }

    /// The size of the address space.
    pub fn virtual_bytes(&self) -> Option<u64> {
        size_field(self.file("status"), "VmSize")
    }

    /// When the process started, as the time since the Unix epoch.
    pub fn start_time(&self) -> Duration {
        let after_boot = Duration::from_millis(self.started * 1000 / clock_ticks_per_second());
        time_since_1970().saturating_sub(time_since_boot().saturating_sub(after_boot))
    }

    /// The most resident memory that the process has had, if the system records it.
    pub fn peak_resident_bytes(&self) -> Option<u64> {
        size_field(self.file("status"), "VmHWM")
    }

    /// How much the process has written to disks.
    pub fn written_bytes(&self) -> Option<u64> {
        field(self.file("io"), "write_bytes")?.parse().ok()
    }

    /// Reads a file of strings that each end in a zero.
    fn strings(&self, name: &str) -> Vec<OsString> {
        let bytes = fs::read(self.file(name)).unwrap_or_default();
        let strings = bytes.split_inclusive(|byte| *byte == 0);
        strings.map(|string| OsStr::from_bytes(string.strip_suffix(b"\0").unwrap_or(string)).into()).collect()
    }

    fn file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid.as_raw_nonzero()).into()
    }
}

/// The contents of `/proc/PID/stat`.
struct Stat {
    process: Process,
    /// The CPU time in clock ticks, including that of reaped children.
    ticks_with_children: u64,
}

impl Stat {
    fn read(pid: Pid) -> Option<Stat> {
        Stat::parse(pid, &read_lossy(format!("/proc/{}/stat", pid.as_raw_nonzero()))?)
    }

    fn parse(pid: Pid, stat: &str) -> Option<Stat> {
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        // Counted from 0: state, parent, group and session come first, the CPU times are 11 to 14, the
        // number of threads is 17, and the start time is 19 (proc_pid_stat(5)).
        let fields: Vec<&str> = fields.split(' ').collect();
        let started = fields.get(19)?.parse().ok()?;
        let ticks =
            |fields: &[&str]| fields.iter().filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>();
        let process = Process {
            pid,
            name: name.escape_debug().to_string(),
            parent: parse_pid(fields[1]),
            group: parse_pid(fields[2]),
            session: parse_pid(fields[3]),
            is_zombie: fields[0] == "Z",
            has_exited: matches!((fields[0], fields[17]), ("Z" | "X", "0" | "1")),
            is_stopped: fields[0] == "T",
            started,
            cpu_time: Duration::from_millis(ticks(&fields[11..=12]) * 1000 / clock_ticks_per_second()),
        };
        Some(Stat { process, ticks_with_children: ticks(&fields[11..=14]) })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parentheses_in_the_name_do_not_shift_the_fields() {
        let stat = "1 (a ) b (c) S 0 7 8 0 -1 4194560 100 0 0 0 250 50 3 4 20 0 9 0 12345 1 2";
        let Stat { process, ticks_with_children } = Stat::parse(Pid::INIT, stat).unwrap();
        assert_eq!((&*process.name, process.parent, process.group), ("a ) b (c", None, Pid::from_raw(7)));
        assert_eq!((process.cpu_time, process.started), (Duration::from_secs(3), 12345));
        assert_eq!((process.session, ticks_with_children), (Pid::from_raw(8), 307));
        assert!(Stat::parse(Pid::INIT, "1 (x) S 1").is_none());
    }

    #[test]
    fn a_zombie_has_exited_once_its_other_threads_are_gone() {
        let has_exited = |state: &str, threads: u32| {
            let stat = format!("1 (x) {state} 0 7 8 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 12345 1 2");
            Stat::parse(Pid::INIT, &stat).unwrap().process.has_exited
        };
        assert_eq!([has_exited("S", 1), has_exited("Z", 3), has_exited("Z", 1)], [false, false, true]);
    }
}
