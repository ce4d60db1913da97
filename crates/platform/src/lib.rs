//! What Quorate needs from the operating system, including everything that differs between Linux and macOS.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! `linux` and `macos` define the same items. All other code uses only what both systems have. That includes
//! syncs: on macOS, `File::sync_all` and `File::sync_data` use `F_FULLFSYNC`, which also flushes the cache of
//! the drive, and sled calls `sync_all`.

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Quorate supports Linux and macOS. On Windows, use WSL 2.");

mod ctrl_c;
pub mod descriptors;
#[cfg(target_os = "linux")]
mod linux;
mod listen_guard;
#[cfg(target_os = "macos")]
mod macos;
mod owner;
pub mod ports;
mod process;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
use self::linux as system;
#[cfg(target_os = "macos")]
use self::macos as system;
pub use self::{
    ctrl_c::CtrlC,
    listen_guard::{InheritedPorts, ListenGuard},
    owner::foreign_owner,
    process::Process,
    system::{
        OWN_TERMINATING_SIGNALS, Shortcut, abstract_socket, act_as, adopt_orphans, anonymous_file_flags,
        boot_id, descriptor_path, disable_huge_pages, disk_flushes, is_descriptor_path, is_signal_ignored,
        open_descriptors, path_of_open_file, raise_descriptor_limit, sync_any, this_program, time_awake,
        time_since_boot, usable_memory,
    },
};

/// The wall-clock time since the Unix epoch.
pub fn time_since_1970() -> Duration {
    read_clock(ClockId::Realtime)
}

/// The user and system time of this process.
pub fn own_cpu_time() -> Duration {
    read_clock(ClockId::ProcessCPUTime)
}

fn read_clock(id: ClockId) -> Duration {
    let time = clock_gettime(id);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

#[cfg(test)]
mod tests;
