//! Reads processes through sysinfo.

use std::{ffi::OsString, time::Duration};

use rustix::process::{Pid, Signal, getpgid};
use sysinfo::{DiskUsage, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

use crate::Process;

impl Process {
    /// Lists all processes that this one can see.
    pub fn all() -> Vec<Process> {
        let system = look(ProcessesToUpdate::All, basics());
        system.iter().flat_map(|system| system.processes().values()).filter_map(convert).collect()
    }

    pub(crate) fn read(pid: Pid) -> Option<Process> {
        look_at(pid, basics(), convert)?
    }

    /// The command line, beginning with the program. Empty if it cannot be read.
    pub fn arguments(&self) -> Vec<OsString> {
        let wanted = ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always);
        look_at(self.pid, wanted, |process| process.cmd().to_vec()).unwrap_or_default()
    }

    /// The system may hide the environment of the programs that it protects, such as those in `/bin`.
    pub(crate) fn environment(&self) -> Vec<OsString> {
        let wanted = ProcessRefreshKind::nothing().with_environ(UpdateKind::Always);
        look_at(self.pid, wanted, |process| process.environ().to_vec()).unwrap_or_default()
    }

    /// Returns `None`: sysinfo does not tell what the standard input of a process is.
    pub fn reads_own_pipe(&self) -> Option<bool> {
        None
    }

    /// Returns false: sysinfo does not tell which signals a process ignores.
    pub fn ignores(&self, _signal: Signal) -> bool {
        false
    }

    /// Returns `None`: the user only matters together with the signals that a process ignores.
    pub fn user(&self) -> Option<u32> {
        None
    }

    /// A number that grows whenever the process computes, or reads or writes a disk.
    pub fn work(&self) -> u64 {
        let disk = self.disk_usage().unwrap_or_default();
        self.cpu_time.as_millis() as u64 + disk.total_read_bytes + disk.total_written_bytes
    }

    /// The resident memory.
    pub fn resident_bytes(&self) -> Option<u64> {
        look_at(self.pid, ProcessRefreshKind::nothing().with_memory(), sysinfo::Process::memory)
    }

    /// The size of the address space.
    pub fn virtual_bytes(&self) -> Option<u64> {
        look_at(self.pid, ProcessRefreshKind::nothing().with_memory(), sysinfo::Process::virtual_memory)
    }

    /// When the process started, as the time since the Unix epoch.
    pub fn start_time(&self) -> Duration {
        Duration::from_secs(self.started)
    }

    /// Returns `None`: sysinfo does not tell the peak.
    pub fn peak_resident_bytes(&self) -> Option<u64> {
        None
    }

    /// How much the process has written to disks.
    pub fn written_bytes(&self) -> Option<u64> {
        self.disk_usage().map(|disk| disk.total_written_bytes)
    }

    fn disk_usage(&self) -> Option<DiskUsage> {
        look_at(self.pid, ProcessRefreshKind::nothing().with_disk_usage(), sysinfo::Process::disk_usage)
    }
}

/// What [`convert`] needs.
fn basics() -> ProcessRefreshKind {
    ProcessRefreshKind::nothing().with_cpu()
}

fn look(processes: ProcessesToUpdate<'_>, wanted: ProcessRefreshKind) -> Option<System> {
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(processes, true, wanted);
    Some(system)
}

fn look_at<T>(pid: Pid, wanted: ProcessRefreshKind, read: impl Fn(&sysinfo::Process) -> T) -> Option<T> {
    let pid = sysinfo::Pid::from_u32(pid.as_raw_nonzero().get().cast_unsigned());
    look(ProcessesToUpdate::Some(&[pid]), wanted)?.process(pid).map(read)
}

fn convert(process: &sysinfo::Process) -> Option<Process> {
    let convert_pid = |pid: sysinfo::Pid| Pid::from_raw(pid.as_u32().try_into().ok()?);
    let pid = convert_pid(process.pid())?;
    Some(Process {
        pid,
        name: process.name().to_string_lossy().escape_debug().to_string(),
        parent: process.parent().and_then(convert_pid),
        group: getpgid(Some(pid)).ok(),
        session: process.session_id().and_then(convert_pid),
        is_zombie: process.status() == ProcessStatus::Zombie,
        has_exited: process.status() == ProcessStatus::Zombie,
        is_stopped: process.status() == ProcessStatus::Stop,
        started: process.start_time(),
        cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
    })
}
