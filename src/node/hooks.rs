//! Hidden methods for tests and the simulator.

use std::time::Duration;

use quorate_node::{RevisionLimit, WatchOutputs};
use quorate_raft::read_lease::Observer;
use quorate_watch::ProgressRequest;

use crate::{Error, Node, Watch};

#[doc(hidden)]
impl Node {
    /// Makes this member's timers seem late. The simulator cannot starve a host of processor time.
    pub fn simulate_starvation(&self, lateness: Duration) {
        self.inner.simulate_starvation(lateness)
    }

    /// How often this member has compacted history early, to make room.
    pub fn early_compactions(&self) -> u64 {
        self.inner.measures().early_compactions.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Starts an election, as if a quorum had granted a pre-vote. For the simulator's scenarios.
    pub async fn campaign_without_pre_vote(&self) {
        self.inner.campaign_without_pre_vote().await
    }

    /// Reports this member's decisions about leases to the simulator.
    pub fn observe_read_leases(&self, observer: Observer) {
        self.inner.observe_read_leases(observer)
    }

    /// Starts a watch whose updates have no headers.
    pub fn open_watch(
        &self,
        watch: Watch,
        limit: Option<RevisionLimit>,
    ) -> Result<(WatchOutputs, ProgressRequest), Error> {
        self.inner.open_watch(watch, limit)
    }
}
