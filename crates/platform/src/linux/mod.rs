//! Linux.

mod memory;
mod process;
mod shortcut;
mod user;

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd, BorrowedFd, RawFd},
        linux::net::SocketAddrExt,
        unix::net::SocketAddr,
    },
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    fs::{OFlags, PROC_SUPER_MAGIC, statfs},
    process::{Resource, Rlimit, Signal, getpid, getrlimit, set_child_subreaper, setrlimit},
    time::ClockId,
};

pub use self::{
    memory::{disable_huge_pages, usable_memory},
    shortcut::Shortcut,
    user::act_as,
};
use crate::read_clock;

/// The `si_code` of a signal from the terminal: `SI_KERNEL`.
pub const KEYBOARD_SIGNAL_CODE: Option<i32> = Some(0x80);

/// The signals that terminate a process on this system, but not on every system.
pub const OWN_TERMINATING_SIGNALS: &[(Signal, &str)] =
    &[(Signal::STKFLT, "SIGSTKFLT"), (Signal::IO, "SIGIO"), (Signal::POWER, "SIGPWR")];

/// The time since the machine was booted, including the time during which it was suspended.
pub fn time_since_boot() -> Duration {
    read_clock(ClockId::Boottime)
}

/// Names the origin of [`time_since_boot`]. Two processes with the same id can compare their readings.
pub fn boot_id() -> io::Result<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    // A time namespace shifts the clock. A kernel without such namespaces lacks the file.
    let offsets = fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();

    let words: Vec<_> = boot.split_whitespace().chain(offsets.split_whitespace()).collect();
    Ok(words.join(" "))
}

/// The part of [`time_since_boot`] during which the machine was not suspended. `Instant` reads this clock.
pub fn time_awake() -> Duration {
    read_clock(ClockId::Monotonic)
}

/// A path that runs this program, even if its file has been replaced.
pub fn this_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Makes this process the parent of its descendants whose own parent exits. Returns whether the system can.
pub fn adopt_orphans() -> io::Result<bool> {
    set_child_subreaper(Some(getpid()))?;
    Ok(true)
}

/// The address of a Unix socket that has a name but no file, if the system has such sockets.
pub fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Whether this process ignores a signal.
pub fn is_signal_ignored(signal: Signal) -> bool {
    ignores("/proc/self/status", signal)
}

fn ignores(status: impl AsRef<Path>, signal: Signal) -> bool {
    let mask = field(status, "SigIgn").and_then(|mask| u64::from_str_radix(&mask, 16).ok());
    mask.is_some_and(|mask| mask >> (signal.as_raw() - 1) & 1 == 1)
}

/// A path that opens what a descriptor of this process refers to.
pub fn descriptor_path(descriptor: RawFd) -> PathBuf {
    format!("/proc/self/fd/{descriptor}").into()
}

/// The canonical path of an open file.
pub fn path_of_open_file(file: BorrowedFd<'_>) -> io::Result<PathBuf> {
    fs::read_link(descriptor_path(file.as_raw_fd()))
}

/// Whether a path such as `/dev/fd/3` stands for an open file.
pub fn is_descriptor_path(path: &Path) -> bool {
    let is_in_proc = |directory| statfs(directory).is_ok_and(|system| system.f_type == PROC_SUPER_MAGIC);
    path.is_symlink() && path.parent().is_some_and(is_in_proc)
}

/// The number of descriptors that this process has open.
pub fn open_descriptors() -> Option<usize> {
    fs::read_dir("/proc/self/fd").ok().map(Iterator::count)
}

/// Raises the soft limit on open files to the hard limit.
pub fn raise_descriptor_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}

/// The flags that make `open` create a file without a name in a directory, if the system has such files.
pub fn anonymous_file_flags() -> Option<OFlags> {
    Some(OFlags::TMPFILE)
}

/// Syncs a file that may be of any kind and on any file system, as thoroughly as that allows.
pub fn sync_any(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// The number of flushes that all disks of this machine have done, if the system counts them.
pub fn disk_flushes() -> Option<u64> {
    sum_of_flushes(&fs::read_to_string("/proc/diskstats").ok()?)
}

/// Adds up field 19 of each line, which exists since Linux 5.5.
fn sum_of_flushes(diskstats: &str) -> Option<u64> {
    let flushes = |line: &str| line.split_ascii_whitespace().nth(18)?.parse().ok();
    diskstats.lines().filter_map(flushes).reduce(u64::wrapping_add)
}

/// Reads a value from a file whose lines are `NAME: VALUE`.
fn field(file: impl AsRef<Path>, name: &str) -> Option<String> {
    let text = read_lossy(file)?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(value.trim().to_owned())
}

/// Reads a [`field`] whose value is in KiB, and returns it in bytes.
fn size_field(file: impl AsRef<Path>, name: &str) -> Option<u64> {
    let kib: u64 = field(file, name)?.strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// Reads a file that may contain the name of a process, which need not be valid UTF-8.
fn read_lossy(file: impl AsRef<Path>) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(file).ok()?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_are_summed_if_the_kernel_counts_them() {
        let line = |flushes: u64| format!(" 254 0 vda 1 0 1 1 1 0 1 1 0 1 1 0 0 0 0 {flushes} 9\n");
        assert_eq!(sum_of_flushes(&(line(5) + &line(7))), Some(12));
        assert_eq!(sum_of_flushes(" 254 0 vda 1 0 1 1 1 0 1 1 0 1 1\n"), None);
    }
}
