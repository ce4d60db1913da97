//! Whether this member is fit to serve: whether it leads, is sick, or has lost touch with its cluster.

use std::{future::Future, time::Duration};

use quorate_raft::{health::Sickness, timeouts::Timeouts};
use quorate_types::{CallOptions, Error, NodeId};
use tokio::{sync::watch, time::sleep};

use crate::{
    Node,
    call::{Call, Origin, Patience},
    leader::Leader,
};

/// A member does not lack a leader sooner than this, however short its election timeout. etcd's clients expect no
/// less patience than etcd has by default.
const LEADERLESS_TIME_MIN: Duration = Duration::from_secs(1);

/// `/livez` fails once a part has been stuck for this long.
const FATAL_AFTER: Duration = Duration::from_secs(20);

impl Node {
    pub fn is_leader(&self) -> bool {
        matches!(self.inner.leadership.leader(), Leader::Me) && !self.inner.base.lifecycle.has_failed()
    }

    /// Subscribes to this member falling sick and recovering.
    pub fn sickness_changes(&self) -> watch::Receiver<Option<Sickness>> {
        self.inner.health.changes()
    }

    /// Returns a handle for a caller that cannot move to another member, such as one that waits in a lock's queue. A
    /// slow member serves its reads instead of refusing them.
    pub fn without_failover(self) -> Node {
        Node { patience: self.patience.without_failover(), ..self }
    }

    /// Awaits a client's long wait, such as one for a lock. Fails once this member is stuck and another one leads.
    pub async fn unless_stuck<T>(&self, wait: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.inner.health.unless_stuck(wait).await.unwrap_or_else(|| Err(self.inner.leadership.sick_error()))
    }

    /// Returns the member's sickness, if it has been stuck for so long that a restart may help.
    pub fn lasting_hang(&self) -> Option<Sickness> {
        self.inner.health.sickness().filter(|sickness| sickness.is_stuck && sickness.delay >= FATAL_AFTER)
    }

    /// Whether a voter is this member, or has answered its last probe.
    pub(crate) fn reaches(&self, voter: NodeId) -> bool {
        voter == self.inner.base.config.id || self.inner.peers.row(voter).probe().is_some()
    }

    /// Returns the current waits for other members.
    pub fn timeouts(&self) -> Timeouts {
        self.inner.leadership.timeouts()
    }

    /// Returns whether this member has gone several election timeouts without confirmation from a
    /// quorum.
    pub fn is_out_of_touch(&self) -> bool {
        self.inner.reads.is_out_of_touch()
    }

    /// Subscribes to a signal that fires every second while this member is out of touch, and once afterwards.
    pub fn touch_alerts(&self) -> watch::Receiver<()> {
        self.inner.reads.touch_alerts()
    }

    /// Returns whether the leader's heartbeats, or on a leader the answers of a quorum, are overdue.
    pub fn is_contact_overdue(&self) -> bool {
        !self.inner.leadership.leaderless_for().is_zero()
    }

    /// Returns whether no leader with a quorum has answered this member for several election timeouts. Unlike
    /// [`Node::is_out_of_touch`], it is false for a member that is merely slow to apply its log, or is starting.
    pub fn lacks_leader(&self) -> bool {
        let node = &self.inner;
        let confirmed = node.reads.last_confirmed().unwrap_or(node.leadership.started());
        let is_unconfirmed = node.base.env.now().since(confirmed) > self.leaderless_time_max();
        // A member that is stuck can follow no leader.
        node.reads.is_recovered() && is_unconfirmed
            || node.leadership.sickness_to_avoid().is_some_and(|sickness| sickness.is_stuck)
            || node.peers.stands_aside()
    }

    /// The leader that this member reports, in its status and in its list of members. Raft remembers a leader until it
    /// learns of the next one, even across a restart.
    pub(crate) fn live_leader(&self) -> Option<NodeId> {
        let node = &self.inner;
        let is_heard =
            || node.leadership.leader_contact_age().is_some_and(|age| age <= self.leaderless_time_max());

        // A starting member may not have asked a quorum yet, so only the leader's messages tell.
        let is_live = !self.lacks_leader() && (node.base.lifecycle.has_been_ready() || is_heard());
        node.leadership.leader_id().filter(|_| is_live)
    }

    fn leaderless_time_max(&self) -> Duration {
        self.inner.reads.unconfirmed_time_max().max(LEADERLESS_TIME_MIN)
    }

    /// Waits until this member is no longer [out of touch](Node::is_out_of_touch), for as long as a client's read
    /// waits for a leader. A member is briefly out of touch after its own pause, or after a stall of the disks or an
    /// election, so that state alone is no reason to fail a request.
    ///
    /// # Errors
    /// `NoLeader` or `NoQuorum` in a lasting outage, and `NotReady` if this member is sick or stays far behind.
    pub async fn wait_until_in_touch(&self) -> Result<(), Error> {
        if !self.is_out_of_touch() {
            return Ok(());
        }

        let leadership = &self.inner.leadership;
        let call = Call { patience: Patience::of(Origin::Client(0)), ..self.begin(CallOptions::default()) };
        let mut search = leadership.search_leader(&call)?;
        while self.is_out_of_touch() {
            leadership.check_is_fit_to_read(&call)?;
            let error = if self.is_contact_overdue() {
                leadership.outage_error()
            } else {
                Error::NotReady("it has lost touch with the other members".to_owned())
            };
            search.retry(error).await?;
        }
        Ok(())
    }

    /// Completes when this member is [out of touch](Node::is_out_of_touch).
    pub async fn wait_until_out_of_touch(&self) {
        loop {
            sleep(self.inner.base.config.election_timeout_max).await;
            if self.is_out_of_touch() {
                return;
            }
        }
    }
}
