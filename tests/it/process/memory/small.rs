//! A member with default settings, which the kernel kills if it exceeds its memory.

use std::fs;

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    memory_limit::MemoryLimit,
};

/// A member in a control group. The fields are dropped in this order, because the group must be empty.
pub struct Small {
    pub cluster: Cluster,
    limit: MemoryLimit,
}

impl Small {
    /// Starts the member. It takes no snapshot, so its log keeps every write.
    pub async fn start(mib: u64) -> Option<Small> {
        Small::start_with(mib, &[]).await
    }

    pub async fn start_with(mib: u64, flags: &[&str]) -> Option<Small> {
        let limit = MemoryLimit::of_mib(mib)?;
        let cluster = Cluster::prepare(Spec { members: 1, ..Spec::without_timeouts() }).await;
        let mut small = Small { cluster, limit };
        small.launch(flags).await;
        Some(small)
    }

    async fn launch(&mut self, flags: &[&str]) {
        let command = self.cluster.serve_command(1, &[&["--snapshot-log-bytes", "4GiB"], flags].concat());
        self.cluster.spawn(1, self.limit.apply(&command));
        // The log can have half a million entries to apply.
        self.cluster.wait_ready_within(1, 5 * SOON).await;
    }

    /// Kills the member, and starts it with default settings.
    pub async fn restart(&mut self) {
        self.restart_with(&[]).await;
    }

    pub async fn restart_with(&mut self, flags: &[&str]) {
        self.kill();
        self.launch(flags).await;
    }

    /// Kills the member, and lets it apply its whole log again.
    pub async fn replay(&mut self) {
        self.kill();
        fs::remove_dir_all(self.cluster.data_dir(1).join("state")).unwrap();
        self.launch(&[]).await;
    }

    fn kill(&mut self) {
        println!("the peak is {} MiB", self.cluster.peak_mib(1));
        self.cluster.kill(1);
    }
}
