//! Keeps the staleness bound recent, and on the leader the read lease.
//!
//! Where the settings allow it, a renewal needs no timer of its own. A follower asks when a heartbeat has woken it. The
//! leader sends nothing at all, and waits for its next regular round of heartbeats.

use std::sync::Arc;

use quorate_raft::read_lease::LeaseOrigin;
use tokio::time::{Instant, sleep, sleep_until};

use super::Reads;

/// Renews the bound before it is `staleness_interval` old, and the lease whenever a borrower needs that.
pub async fn renew_staleness_bound(reads: Arc<Reads>) -> ! {
    let mut is_urgent = true;
    loop {
        let (began, is_passive) = (Instant::now(), !is_urgent && reads.can_await_heartbeats());
        // After a failure, the old bound simply gets older.
        reads.renew(is_passive).await;
        is_urgent = tokio::select! {
            biased;
            () = reads.read_leases.renewal_wanted() => true,
            () = reads.next_renewal(began) => false,
        };
    }
}

impl Reads {
    /// Has a quorum confirm the leader. That renews the staleness bound, and on the leader the lease.
    async fn renew(&self, is_passive: bool) {
        if !self.leadership.leads() {
            let _ = self.read_index.by_quorum.join("").await;
            return;
        }
        // The leader runs its own round of heartbeats instead of joining a batch of reads. Its lease depends on the
        // followers' promises not to vote, which only heartbeats obtain, and a batch may be confirmed without any.
        let (request, requested) = (self.read_leases.ask(LeaseOrigin::Quorum), self.base.env.now());
        let Ok(confirmed) = self.confirm_by_round(!is_passive).await else { return };
        self.read_index.staleness.add(requested, confirmed.index);
        if let Some(lease) = self.lease_after(confirmed).await {
            self.read_leases.hold(request, lease);
        }
    }

    /// Whether renewals can be timed by heartbeats: `staleness_interval` spans at least two of them, and this member
    /// is not the only voter.
    fn follows_heartbeats(&self) -> bool {
        self.base.config.staleness_interval >= self.base.config.heartbeat * 2
            && !self.leadership.is_only_voter()
    }

    /// Whether this member leads, and a quorum answers each regular round long before the next one.
    fn can_await_heartbeats(&self) -> bool {
        let is_near = self.peers.summary().round_trip_to_quorum < self.base.config.heartbeat / 4;
        self.follows_heartbeats() && is_near && self.leadership.leads()
    }

    /// Waits until the renewal after the one at `began` is due.
    async fn next_renewal(&self, began: Instant) {
        let (interval, heartbeat) = (self.base.config.staleness_interval, self.base.config.heartbeat);
        let pulse = &self.peers.pulse;
        if self.can_await_heartbeats() {
            // Ask early, because the answer takes up to one heartbeat interval.
            sleep_until(began + interval - heartbeat * 11 / 10).await;
        } else if self.follows_heartbeats() && !self.leadership.leads() {
            // Ask at the last heartbeat before the interval ends.
            while began.elapsed() + heartbeat < interval + heartbeat / 5 {
                pulse.next().await;
            }
        } else {
            sleep(interval).await;
            // A member that is alone has no heartbeats.
            if self.leadership.is_only_voter() {
                pulse.beat();
            }
        }
    }
}
