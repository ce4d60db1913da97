//! What the simulator does to a member, and reads from it, beyond the requests of a client.

use std::time::Duration;

use quorate_raft::read_lease::Observer;

use crate::Node;

impl Node {
    /// Starts an election, as if a quorum had granted a pre-vote. For the simulator's scenarios.
    pub async fn campaign_without_pre_vote(&self) {
        // A member that has stopped does not campaign.
        let _ = self.inner.raft.trigger().elect(false).await;
    }

    /// Reports this member's decisions about leases to the simulator.
    pub fn observe_read_leases(&self, observer: Observer) {
        self.inner.read_leases.observe(observer);
    }

    /// Makes this member's timers seem late. The simulator cannot starve a host of processor time.
    pub fn simulate_starvation(&self, lateness: Duration) {
        self.inner.monitor.simulate_starvation(lateness);
    }
}
