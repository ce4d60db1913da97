//! Runs a command in a control group, so that the kernel kills it if it exceeds a limit on memory.

use std::{
    fs, io,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
};

use super::{needs, volume};

/// A control group without swap. Drop it after the processes in it have ended.
pub struct MemoryLimit {
    group: PathBuf,
}

impl MemoryLimit {
    /// Creates a group below this process's own. If that is not permitted, reports a skip and returns `None`.
    pub fn of_mib(mib: u64) -> Option<MemoryLimit> {
        let limit = MemoryLimit::create(mib << 20).ok();
        if needs::that("the right to create a memory cgroup", limit.is_some()) { limit } else { None }
    }

    fn create(bytes: u64) -> io::Result<MemoryLimit> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let name = format!("quorate-test-{}-{}", std::process::id(), CREATED.fetch_add(1, Ordering::Relaxed));

        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = |controller| groups.lines().find_map(|line| Some(line.split_once(controller)?.1));
        let (parent, limit_file, swap_file) = match (own(":memory:"), own("0::")) {
            (Some(path), _) => (format!("memory{path}"), "memory.limit_in_bytes", "memory.swappiness"),
            (None, Some(path)) => (format!(".{path}"), "memory.max", "memory.swap.max"),
            (None, None) => return Err(io::ErrorKind::Unsupported.into()),
        };

        let limit = MemoryLimit { group: PathBuf::from("/sys/fs/cgroup").join(parent).join(name) };
        fs::create_dir(&limit.group)?;
        fs::write(limit.group.join(limit_file), bytes.to_string())?;
        fs::write(limit.group.join(swap_file), "0")?;
        Ok(limit)
    }

    /// Returns `command`, to be run in this group.
    pub fn apply(&self, command: &Command) -> Command {
        let mut outer = Command::new("sh");
        outer.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(&self.group);
        volume::wrap(outer, command)
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.group);
    }
}
