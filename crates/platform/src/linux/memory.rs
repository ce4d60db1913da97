//! The memory that the machine and its control groups grant this process.

use std::{fs, path::Path};

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

use super::size_field;

/// Turns off transparent huge pages for this process, if the kernel can. The returned function undoes that.
pub fn disable_huge_pages() -> impl FnOnce() {
    let were_disabled = transparent_huge_pages_are_disabled().unwrap_or(false);
    let _ = disable_transparent_huge_pages(true);
    move || _ = disable_transparent_huge_pages(were_disabled)
}

/// The machine's memory or this process's cgroup limit in bytes, whichever is lower.
pub fn usable_memory() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = group_limit_files(&groups).into_iter().filter_map(|file| number(Path::new(&file)));
    limits.chain(size_field("/proc/meminfo", "MemTotal")).min()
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
        let (root, names): (_, &[_]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            controllers if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        let ancestors = Path::new(group).ancestors().map(|group| group.to_string_lossy());
        for group in ancestors {
            files.extend(names.iter().map(|name| format!("{root}{}/{name}", group.trim_end_matches('/'))));
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_v1_and_v2_limit_files_are_found() {
        let unified = group_limit_files("0::/system.slice/quorate.service\n");
        assert_eq!(
            unified,
            [
                "/sys/fs/cgroup/system.slice/quorate.service/memory.max",
                "/sys/fs/cgroup/system.slice/quorate.service/memory.high",
                "/sys/fs/cgroup/system.slice/memory.max",
                "/sys/fs/cgroup/system.slice/memory.high",
                "/sys/fs/cgroup/memory.max",
                "/sys/fs/cgroup/memory.high",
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
}
