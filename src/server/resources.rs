//! The resources that the operating system grants this process: memory and file descriptors. They
//! determine the number of client connections, and the memory for their calls.

use std::{fs, path::Path};

use quorate_types::Limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The maximum number of client connections, if there are enough file descriptors.
const CONNECTIONS_MAX: usize = 4096;

/// File descriptors that are reserved for the log, the state, snapshots, and peer connections.
const DESCRIPTORS_RESERVED: usize = 300;

/// The default for `limits.client_bytes_max` on machines with enough memory.
const CLIENT_BYTES_MAX: usize = 128 << 20;

/// Raises the soft limit on open files to the hard limit. Linux and systemd default to a soft limit of 1,024,
/// for the sake of old programs that use `select`.
pub fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%error, soft_limit = limit.current, "cannot raise the limit on open files");
    }
}

/// Returns the maximum number of client connections.
pub fn client_connections_max() -> usize {
    let descriptors = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize);
    connections_within(descriptors)
}

/// Derives the connection limit from the descriptor limit. Clients get at least half of the descriptors,
/// however few there are. The result leaves room for an eighth more connections that are still closing.
fn connections_within(descriptors: usize) -> usize {
    let free = descriptors.saturating_sub(DESCRIPTORS_RESERVED).max(descriptors / 2);
    (free / 9 * 8).clamp(1, CONNECTIONS_MAX)
}

/// Returns the memory budget for all client calls. Unless configured, it is a quarter of the memory
/// available to this process, within fixed bounds.
pub fn client_bytes_max(limits: &Limits) -> usize {
    limits.client_bytes_max.unwrap_or_else(|| {
        let quarter = usable_memory().map_or(usize::MAX, |bytes| (bytes / 4) as usize);
        quarter.clamp(limits.client_bytes_min(), CLIENT_BYTES_MAX.max(limits.client_bytes_min()))
    })
}

/// Returns the machine's memory or this process's cgroup limit, whichever is lower.
fn usable_memory() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = group_limit_files(&groups).into_iter().filter_map(|file| number(Path::new(&file)));
    limits.chain(machine_memory()).min()
}

fn machine_memory() -> Option<u64> {
    let info = fs::read_to_string("/proc/meminfo").ok()?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// Reads a limit from a file. If there is no limit, the file contains `max` or is missing.
fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Returns the files that may limit the memory of a process, given its `/proc/self/cgroup`: those
/// of its control group and of all groups above it. Inside a container, only the root is visible.
fn group_limit_files(groups: &str) -> Vec<String> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else { continue };
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            controllers if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        let ancestors = Path::new(group).ancestors().map(|group| group.to_string_lossy());
        files.extend(ancestors.map(|group| format!("{root}{}/{file}", group.trim_end_matches('/'))));
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_the_member() {
        assert_eq!(connections_within(1024), 640);
        assert_eq!(connections_within(256), 112);
        assert_eq!(connections_within(1 << 20), CONNECTIONS_MAX);
        assert_eq!(connections_within(0), 1);
    }

    #[test]
    fn cgroup_v1_and_v2_limit_files_are_found() {
        let unified = group_limit_files("0::/system.slice/quorate.service\n");
        assert_eq!(
            unified,
            [
                "/sys/fs/cgroup/system.slice/quorate.service/memory.max",
                "/sys/fs/cgroup/system.slice/memory.max",
                "/sys/fs/cgroup/memory.max",
            ]
        );
        let old = group_limit_files("5:cpu,memory:/one\n4:pids:/\n");
        assert_eq!(
            old,
            [
                "/sys/fs/cgroup/memory/one/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory/memory.limit_in_bytes"
            ]
        );
    }

    #[test]
    fn a_configured_limit_is_used_unchanged() {
        let limits = Limits { client_bytes_max: Some(40 << 20), ..Limits::default() };
        assert_eq!(client_bytes_max(&limits), 40 << 20);
        let derived = client_bytes_max(&Limits::default());
        assert!((Limits::default().client_bytes_min()..=CLIENT_BYTES_MAX).contains(&derived), "{derived}");
    }
}
