//! The `power-cut` fault: members die, and their disks keep only what was synced.

use std::{io, time::Duration};

use quorate_types::NodeId;
use tokio::task::spawn_blocking;

use super::{FaultInjector, Injected, processes::names};

/// The longest time without power. While all members are down, the run tests nothing.
const DOWN_MAX: Duration = Duration::from_secs(1);

impl FaultInjector {
    /// Cuts the power of members at the same moment, and restarts them after `duration`.
    pub(super) async fn cut_power(&self, duration: Duration, nodes: &[NodeId]) -> Injected {
        let outage = self.cluster.lock().await.cut_power(nodes);
        let landed = outage.has_landed();

        let ended = spawn_blocking(move || outage.end()).await;
        if let Err(error) = ended.unwrap_or_else(|error| Err(io::Error::other(error))) {
            self.affected.lock().failure = Some(format!("cannot mount a disk after a power cut: {error}"));
            return Injected::new(format!("{} did not get their disks back", names(nodes)), nodes, false);
        }

        self.wait(duration.min(DOWN_MAX)).await;
        self.start(nodes).await;
        Injected::new(format!("{} lost what was not synced", names(nodes)), nodes, landed)
    }
}
