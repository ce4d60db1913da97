//! The metrics of the process.

use quorate_platform::{Process, open_descriptors};
use rustix::process::{Resource, getrlimit};

use super::samples::Samples;

/// Adds the metrics, with 0 for one that is unavailable. Blocks while it lists the descriptors.
pub fn add(samples: &mut Samples) {
    let resident = Process::find(std::process::id()).and_then(|process| process.resident_bytes());
    samples.gauge("process_resident_memory_bytes", "The resident set size", resident.unwrap_or(0) as f64);
    let (open, open_max) = (open_descriptors().unwrap_or(0), getrlimit(Resource::Nofile).current);
    samples.gauge("process_open_fds", "The number of open file descriptors", open as f64);
    samples.gauge(
        "process_max_fds",
        "The limit on open file descriptors",
        open_max.unwrap_or(u64::MAX) as f64,
    );
}
