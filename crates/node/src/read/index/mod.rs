//! Read indexes: the log position that a member must have applied before it answers a read that
//! must see every acknowledged write (Raft thesis, section 6.4).
//!
//! A linearizable read at a follower takes this path to openraft:
//!
//! 1. `Node::read_range` and [`Reads::prove_level`] (`level`) call [`Reads::wait_for_read_index`], which
//!    joins the next batch of reads ([`Batcher::join`]).
//! 2. [`Reads::confirm_batches`] (`confirmer`) takes the batch. [`Reads::ask_leader`] sends one
//!    request for all of its reads, over a stream that stays open (`PeerClient::read_index` in
//!    `raft/peer_clients`).
//! 3. On the leader, `PeerService::read_index` (`raft/service`) calls
//!    [`Reads::answer_follower`]. In a cluster of
//!    three, the request itself proves that a quorum still follows the leader, so the handler only asks
//!    openraft for the index (`get_read_log_id`).
//!
//! The leader needs a round if the cluster is larger, if the read arrived at the leader itself, or if openraft
//! cannot answer at once. A nearby quorum gets a round of heartbeats ([`Reads::confirm_by_quorum`]). A distant one is
//! asked for its votes (`raft/confirmation`), so that rounds can overlap.
//!
//! `Node::get` is a wrapper that builds a request and enters this path at step 1 (see `requests` in the
//! client crate).

mod batcher;
mod confirmer;
pub mod mutants;

use std::time::Duration;

use openraft::{
    LinearizerOption,
    errors::{LinearizableReadError, RaftError},
};
use quorate_common::env::Moment;
use quorate_raft::{codec::log_id, peer_clients::ReadIndexStream, types::Peer, wire::ReadIndexRequest};
use quorate_telemetry::debug;
use quorate_types::{Error, LogId, NodeId};

pub use self::batcher::Batcher;
use super::{Reads, leader_lease::LeaderLease, staleness::StalenessBounds};
use crate::call::Call;

/// How a member proves that it is still the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A quorum acknowledges the leader after the read has arrived. This does not rely on clocks.
    Quorum,
    /// The leader's lease has not expired.
    Lease,
}

pub(super) struct ReadIndex {
    pub by_quorum: Batcher,
    pub by_lease: Batcher,
    pub lease: LeaderLease,
    pub staleness: StalenessBounds,
}

impl Reads {
    /// Waits for a read index that the leader confirms after this call. Waits for a new leader if
    /// there is none.
    pub async fn wait_for_read_index(&self, proof: Proof, call: &Call) -> Result<u64, Error> {
        let (batcher, what) = match proof {
            Proof::Quorum => (&self.read_index.by_quorum, "a quorum to confirm the leader"),
            Proof::Lease => (&self.read_index.by_lease, "the leader's lease"),
        };

        let mut search = self.leadership.search_leader(call)?;
        loop {
            // Reads that wait at the same time share one confirmation. In an outage, the wait ends after a few elections
            // instead of at the call's deadline, so that a client can ask another member.
            let Some(answer) = call.until(search.attempt_deadline(), batcher.join(&call.request_id)).await?
            else {
                call.check_time(what)?;
                return Err(self.leadership.outage_error());
            };

            let error = match answer {
                Err(error @ (Error::NotLeader { .. } | Error::NoLeader)) => error,
                confirmed => return confirmed.map(|id| id.index),
            };
            let retried = search.retry(error).await;

            // If the deadline has passed, let the next attempt fail with `Deadline`.
            if !call.left().is_zero() {
                retried?;
            }
        }
    }

    /// Like [`Reads::wait_for_read_index`] with [`Proof::Quorum`], but fails at once if there is no leader.
    pub async fn join_next_batch(&self, request_id: &str) -> Result<LogId, Error> {
        self.read_index.by_quorum.join(request_id).await
    }

    /// Returns when a quorum last confirmed a leader for this member. The member may not have applied that read index yet.
    pub fn last_confirmed(&self) -> Option<Moment> {
        self.read_index.staleness.newest()
    }

    /// Asks a remote leader for a read index.
    pub async fn ask_leader(
        &self,
        leader: NodeId,
        peer: Peer,
        proof: Proof,
        request_id: &str,
        stream: &mut ReadIndexStream,
    ) -> Result<LogId, Error> {
        if !request_id.is_empty() {
            debug!(%request_id, leader, ?proof, "asking the leader for a read index");
        }

        let client = self.peer_clients.to(leader, &peer.peer_addr).map_err(|_| Error::NoLeader)?;
        let request = ReadIndexRequest {
            by_lease: proof == Proof::Lease,
            voted_term: self.log.term_of_vote_for(leader).unwrap_or(0),
            request_id: request_id.to_owned(),
        };

        let call = self.base.begin_internal(self.leadership.timeouts().give_up());
        let asked = call.within("the leader's read index", client.read_index(stream, request));
        match self.leadership.await_leader(leader, asked).await {
            // The peer is unreachable or starting, so treat it as no longer being the leader.
            Err(
                Error::Connection { .. }
                | Error::Deadline { .. }
                | Error::NotReady(_)
                | Error::WrongCluster(_),
            ) => Err(Error::NoLeader),
            answer => answer,
        }
    }

    /// Answers the request of the member `from` for a read index. Fails unless this member leads.
    pub async fn answer_follower(&self, from: NodeId, request: ReadIndexRequest) -> Result<LogId, Error> {
        let ReadIndexRequest { by_lease, voted_term, request_id } = request;
        if !request_id.is_empty() {
            debug!(%request_id, by_lease, from, "received a read index request");
        }

        self.leadership.check_is_leader()?;
        if by_lease {
            return self.confirm_by_lease().await;
        }

        // When `from` sent the request, its latest vote was for this member, in `voted_term`. If the two
        // members form a quorum, no newer leader could have been elected by then, because a new leader needs
        // a vote from one of them. The request therefore proves as much as a round of heartbeats,
        // provided that this member is still the leader in the same term. Only Raft's own task can verify
        // that and supply the commit index.
        if voted_term != 0 && self.forms_quorum_with(from) {
            // openraft answers without waiting if it has heard from a quorum within the lease period, which
            // is almost always the case.
            let at_once = LinearizerOption::new(None, false).with_wait_timeout(Duration::ZERO);
            if let Ok(read_index) = self.ask_raft(at_once, Error::NoQuorum).await
                && read_index.term == voted_term
            {
                return Ok(read_index);
            }
        }

        self.read_index.by_quorum.join(&request_id).await
    }

    /// Confirms leadership with a round of heartbeats to a quorum.
    pub async fn confirm_by_quorum(&self) -> Result<LogId, Error> {
        self.confirm_by_round(true).await
    }

    /// Waits until a quorum has answered a round of heartbeats that begins after this call. If `starts_round` is
    /// true, the leader sends that round now. Otherwise, this waits for its next regular round.
    pub(super) async fn confirm_by_round(&self, starts_round: bool) -> Result<LogId, Error> {
        self.check_not_cut_off()?;
        let round = LinearizerOption::new(Some(Duration::ZERO), starts_round)
            .with_wait_timeout(self.leadership.timeouts().answer());
        self.ask_raft(round, Error::NoQuorum).await
    }

    /// Fails if this leader has not heard from a quorum for too long. Without this check, every read on a partitioned
    /// leader would wait until its deadline.
    fn check_not_cut_off(&self) -> Result<(), Error> {
        if self.leadership.is_cut_off_for(self.leadership.timeouts().give_up()) {
            return Err(Error::NoQuorum);
        }
        Ok(())
    }

    /// Confirms leadership from the lease, without sending any messages.
    pub async fn confirm_by_lease(&self) -> Result<LogId, Error> {
        let lease = self.read_index.lease.duration(&self.base.config);
        if lease.is_zero() {
            return Err(Error::LeaseExpired);
        }

        let within_lease = LinearizerOption::new(Some(lease), false).with_wait_timeout(Duration::ZERO);
        let id = self.ask_raft(within_lease, Error::LeaseExpired).await?;

        // A leader that is being demoted or removed must not use its lease. If only one voter remains, that
        // voter elects itself immediately, without waiting for the lease to expire.
        let keeps_vote = self.leadership.voters().iter().all(|voters| voters.contains(&self.base.config.id));

        // Check the duration again. While openraft was answering, it may have counted an acknowledgement that
        // carried a shorter promise, which shortens the lease.
        let still_valid = keeps_vote
            && self.read_index.lease.duration(&self.base.config) >= lease
            && self.read_index.lease.is_trusted(self.base.env.clock());
        if still_valid { Ok(id) } else { Err(Error::LeaseExpired) }
    }

    async fn ask_raft(&self, option: LinearizerOption, unproved: Error) -> Result<LogId, Error> {
        match self.health.unless_stuck(self.raft.get_read_log_id(option)).await.ok_or(Error::NoLeader)? {
            Ok((read, _)) => Ok(log_id(*read.log_id())),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(unproved),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                Err(self.leadership.not_leader())
            }
            Err(RaftError::Fatal(fatal)) => Err(Error::Stopped(fatal.to_string())),
        }
    }
}
