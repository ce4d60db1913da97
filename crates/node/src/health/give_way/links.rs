//! Finds the voters that reach a member which this leader cannot reach.
//!
//! The regular probes would need several seconds to show a link that drops packets. So a leader asks for itself, but only
//! while a voter leaves its appends unanswered.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use quorate_raft::wire::IdentifyRequest;
use quorate_types::NodeId;
use tokio::time::timeout;

use super::Monitor;

/// Voters with their peer addresses.
type Voters = BTreeMap<NodeId, String>;

impl Monitor {
    /// Returns the voters that reach every voter which this leader reaches, and at least one more.
    pub(super) async fn better_connected(&self) -> BTreeSet<NodeId> {
        // A sick leader has a more urgent reason to give way.
        if !self.leadership.leads() || self.health.is_sick() {
            return BTreeSet::new();
        }

        let voter_sets = self.leadership.voters();
        let mut voters = self.leadership.peer_addrs();
        voters.retain(|id, _| voter_sets.iter().any(|set| set.contains(id)));

        let follows = |id: &NodeId| self.peers.row(*id).has_answered(self.peers.timeouts().answer());
        let others = voters.keys().copied().filter(|id| *id != self.base.config.id);
        let (following, silent): (Vec<_>, Vec<_>) = others.partition(follows);
        if silent.is_empty() {
            return BTreeSet::new();
        }

        // A voter that is starting, or whose disk hangs, answers these calls although it answers no append.
        let own = self.reached_by(self.base.config.id, &voters);
        let of_followers = join_all(following.iter().map(|id| self.reached_by(*id, &voters)));
        let (mut own, of_followers) = tokio::join!(biased; own, of_followers);
        own.extend(&following);

        let is_better = |reached: &BTreeSet<NodeId>| reached.is_superset(&own) && reached.len() > own.len();
        following
            .into_iter()
            .zip(of_followers)
            .filter(|(_, reached)| is_better(reached))
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns the voters that answer a call from the voter `from` in time.
    async fn reached_by(&self, from: NodeId, voters: &Voters) -> BTreeSet<NodeId> {
        let limit = self.peers.timeouts().answer();
        let calls = voters.keys().map(|to| timeout(limit, self.reaches(from, *to, voters)));
        let outcomes = join_all(calls).await;

        voters.keys().zip(outcomes).filter(|(_, outcome)| *outcome == Ok(true)).map(|(id, _)| *id).collect()
    }

    async fn reaches(&self, from: NodeId, to: NodeId, voters: &Voters) -> bool {
        if from == to {
            return true;
        }

        if from == self.base.config.id {
            let Ok(mut peer) = self.peer_clients.to(to, &voters[&to]) else { return false };
            return peer.identify(IdentifyRequest::default()).await.is_ok();
        }

        let Ok(mut peer) = self.peer_clients.to(from, &voters[&from]) else { return false };
        peer.locate(to).await.is_ok()
    }
}
