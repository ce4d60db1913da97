//! Finds the voters that reach a member which this leader cannot reach.
//!
//! The regular probes would need several seconds to show a link that drops packets. So a leader asks for itself, but only
//! while a voter leaves its appends unanswered.
//!
//! The leader's own connection is at a disadvantage, because a call on it waits behind every append that was lost. So a
//! voter counts as unreachable only if new connections fail too.

use std::collections::{BTreeMap, BTreeSet};

use futures::{
    StreamExt,
    future::{join_all, ready},
    stream::FuturesUnordered,
};
use quorate_raft::wire::IdentifyRequest;
use quorate_types::NodeId;
use tokio::time::timeout;

use super::Monitor;

/// Voters with their peer addresses.
type Voters = BTreeMap<NodeId, String>;

/// How many new connections are tried at once. Each needs several packets to arrive, so a single one would often fail on
/// a link that only loses some of them.
const NEW_CONNECTIONS: usize = 8;

/// The voters that reach every voter which this leader reaches, and at least one more. Each is mapped to a voter that it
/// reaches and the leader does not.
pub type BetterConnected = BTreeMap<NodeId, NodeId>;

impl Monitor {
    /// Compares this leader's links with its followers'. New connections are tried only to the `suspects`, which looked
    /// unreachable last time. A voter that is simply down is never among them.
    pub(super) async fn better_connected(&self, suspects: &BTreeSet<NodeId>) -> BetterConnected {
        // A sick leader has a more urgent reason to give way.
        if !self.leadership.leads() || self.health.is_sick() {
            return BetterConnected::new();
        }

        let voter_sets = self.leadership.voters();
        let mut voters = self.leadership.peer_addrs();
        voters.retain(|id, _| voter_sets.iter().any(|set| set.contains(id)));

        let follows = |id: &NodeId| self.peers.row(*id).has_answered(self.peers.timeouts().answer());
        let others = voters.keys().copied().filter(|id| *id != self.base.config.id);
        let (following, silent): (Vec<_>, Vec<_>) = others.partition(follows);
        if silent.is_empty() {
            return BetterConnected::new();
        }

        // A voter that is starting, or whose disk hangs, answers these calls although it answers no append.
        let own = self.reached_by(self.base.config.id, &voters);
        let of_followers = join_all(following.iter().map(|id| self.reached_by(*id, &voters)));
        let redialled = join_all(suspects.iter().map(|id| self.redial(*id, &voters)));
        let (mut own, of_followers, redialled) = tokio::join!(biased; own, of_followers, redialled);
        own.extend(&following);
        own.extend(redialled.into_iter().flatten());

        let mut better = BetterConnected::new();
        for (follower, reached) in following.into_iter().zip(of_followers) {
            if reached.is_superset(&own)
                && let Some(unreached) = reached.difference(&own).next()
            {
                better.insert(follower, *unreached);
            }
        }
        better
    }

    /// Returns `voter` if it answers in time on any new connection.
    async fn redial(&self, voter: NodeId, voters: &Voters) -> Option<NodeId> {
        let addr = voters.get(&voter)?;
        let ask = |_| async move {
            let Ok(mut peer) = self.peer_clients.on_new_connection(voter, addr) else { return false };
            peer.identify(IdentifyRequest::default()).await.is_ok()
        };

        let attempts: FuturesUnordered<_> = (0..NEW_CONNECTIONS).map(ask).collect();
        let has_answered = timeout(self.peers.timeouts().answer(), attempts.any(ready)).await;
        (has_answered == Ok(true)).then_some(voter)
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
