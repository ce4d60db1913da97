//! macOS.
//!
//! Here, `lock` and `elect` give extra time to every busy background process, not only to those that read from a pipe.
//! `torture` cannot simulate full disks or report peak memory, and `bench` cannot count disk flushes.

mod process;
mod shortcut;

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io,
    mem::MaybeUninit,
    os::{
        fd::{BorrowedFd, RawFd},
        unix::{ffi::OsStringExt, net::SocketAddr},
    },
    path::{Path, PathBuf},
    process::Command,
    ptr,
    time::Duration,
};

use nix::{libc, time::ClockId};
use rustix::{
    fs::{OFlags, fsync, getpath},
    io::Errno,
    process::{Resource, Rlimit, Signal, getrlimit, setrlimit},
};
use sysinfo::{MemoryRefreshKind, System};

pub use self::shortcut::Shortcut;

const DESCRIPTORS: &str = "/dev/fd";

/// `OPEN_MAX`. The hard limit on open files is usually infinite, but `setrlimit` may refuse more than this.
const OPEN_FILES_MAX: u64 = 10_240;

/// No `si_code` is defined for a signal from the terminal.
pub const KEYBOARD_SIGNAL_CODE: Option<i32> = None;

/// The signals that terminate a process on this system, but not on every system.
pub const OWN_TERMINATING_SIGNALS: &[(Signal, &str)] = &[];

/// Fails: every Unix socket with a name has a file.
pub fn abstract_socket(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fails: root cannot create files as another user and keep some of its own rights.
pub fn act_as(_user: u32, _group: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The time since the machine was booted, including the time during which it was asleep.
pub fn time_since_boot() -> Duration {
    read_raw_clock(libc::CLOCK_MONOTONIC_RAW)
}

/// Names the origin of [`time_since_boot`]. Two processes with the same id can compare their readings.
pub fn boot_id() -> io::Result<String> {
    let output = Command::new("/usr/sbin/sysctl").args(["-n", "kern.bootsessionuuid"]).output()?;
    let id = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if id.is_empty() { Err(io::ErrorKind::Unsupported.into()) } else { Ok(id) }
}

/// The part of [`time_since_boot`] during which the machine was not asleep. `Instant` reads this clock.
pub fn time_awake() -> Duration {
    read_raw_clock(libc::CLOCK_UPTIME_RAW)
}

/// Neither raw clock is ever adjusted, so their difference grows only while the machine is asleep.
fn read_raw_clock(id: libc::clockid_t) -> Duration {
    ClockId::from_raw(id).now().expect("macOS has had the raw clocks since 10.12").into()
}

/// The path of this program. If its file has been replaced, the path runs the new one.
pub fn this_program() -> io::Result<PathBuf> {
    env::current_exe()
}

/// Returns false: launchd adopts every orphan.
pub fn adopt_orphans() -> io::Result<bool> {
    Ok(false)
}

/// Whether this process ignores a signal.
#[expect(unsafe_code, reason = "neither rustix nor nix can read an action without replacing it")]
pub fn is_signal_ignored(signal: Signal) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: Without a new action, `sigaction` only writes the current one to `action`. All zeros are a valid
    // action too.
    unsafe {
        libc::sigaction(signal.as_raw(), ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// A path that opens what a descriptor of this process refers to. Opening it duplicates the descriptor, so
/// flags such as `O_NONBLOCK` must be set afterwards.
pub fn descriptor_path(descriptor: RawFd) -> PathBuf {
    format!("{DESCRIPTORS}/{descriptor}").into()
}

/// The canonical path of an open file.
pub fn path_of_open_file(file: BorrowedFd<'_>) -> io::Result<PathBuf> {
    Ok(OsString::from_vec(getpath(file)?.into_bytes()).into())
}

/// Whether a path such as `/dev/fd/3` stands for an open file.
pub fn is_descriptor_path(path: &Path) -> bool {
    let directory = path.parent().and_then(|directory| directory.canonicalize().ok());
    directory.is_some_and(|directory| directory == Path::new(DESCRIPTORS))
}

/// The number of descriptors that this process has open.
pub fn open_descriptors() -> Option<usize> {
    fs::read_dir(DESCRIPTORS).ok().map(Iterator::count)
}

/// Raises the soft limit on open files, which is 256 by default, as far as every version of macOS allows.
pub fn raise_descriptor_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(OPEN_FILES_MAX);
    let current = limit.current.map(|current| current.max(wanted));
    Ok(setrlimit(Resource::Nofile, Rlimit { current, ..limit })?)
}

/// Returns `None`: every file has a name.
pub fn anonymous_file_flags() -> Option<OFlags> {
    None
}

/// Syncs a file that may be of any kind and on any file system. Pipes, devices and many shares refuse
/// `F_FULLFSYNC`, and get a plain `fsync`.
pub fn sync_any(file: &File) -> io::Result<()> {
    const REFUSALS: [Errno; 5] = [Errno::NOTSUP, Errno::NOTTY, Errno::NODEV, Errno::INVAL, Errno::BADF];
    match file.sync_all() {
        Err(error) if Errno::from_io_error(&error).is_some_and(|code| REFUSALS.contains(&code)) => {
            Ok(fsync(file)?)
        }
        synced => synced,
    }
}

/// Returns `None`: the system does not count flushes.
pub fn disk_flushes() -> Option<u64> {
    None
}

/// Does nothing: the system has no transparent huge pages.
pub fn disable_huge_pages() -> impl FnOnce() {
    || ()
}

/// The machine's memory in bytes.
pub fn usable_memory() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}
