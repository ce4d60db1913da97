//! The metrics of the process.

use std::{sync::OnceLock, time::Duration};

use quorate_platform::{Process, open_descriptors, own_cpu_time};
use rustix::process::{Resource, getrlimit};

use super::samples::Samples;

/// The process's start time. It is computed once, because queries take each change of it for a restart.
static START_TIME: OnceLock<Duration> = OnceLock::new();

/// Adds the metrics, with 0 for one that is unavailable. Blocks while it lists the descriptors.
pub fn add(samples: &mut Samples) {
    let process = Process::find(std::process::id());
    samples.total_time("process_cpu_seconds_total", "The user and system CPU time", own_cpu_time());
    let started = process.as_ref().map(|process| START_TIME.get_or_init(|| process.start_time()));
    let help = "When the process started, in Unix time";
    samples.gauge("process_start_time_seconds", help, started.map_or(0.0, Duration::as_secs_f64));
    let size = |read: fn(&Process) -> Option<u64>| process.as_ref().and_then(read).unwrap_or(0) as f64;
    samples.gauge("process_resident_memory_bytes", "The resident set size", size(Process::resident_bytes));
    samples.gauge(
        "process_virtual_memory_bytes",
        "The size of the address space",
        size(Process::virtual_bytes),
    );
    let (open, open_max) = (open_descriptors().unwrap_or(0), getrlimit(Resource::Nofile).current);
    samples.gauge("process_open_fds", "The number of open file descriptors", open as f64);
    samples.gauge(
        "process_max_fds",
        "The limit on open file descriptors",
        open_max.unwrap_or(u64::MAX) as f64,
    );
}
