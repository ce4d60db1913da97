//! Obtains and renews the lease under which this member reads locally (`raft/read_lease`).
//!
//! The leader's lease comes from the rounds that renew its staleness bound, so it costs no messages. A follower with
//! [`local_reads`](quorate_config::Config::local_reads) borrows the rest of it at every heartbeat interval.

use std::{sync::Arc, time::Duration};

use quorate_raft::{
    read_lease::{Lease, LeaseOrigin, Position},
    types::{Peer, Vote},
    wire::BorrowRequest,
};
use quorate_types::{Level, LogId, NodeId, mutant::Mutant};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Reads;
use crate::leader::Leader;

/// The shortest pause between two requests for a grant that is about to end.
const PAUSE_MIN: Duration = Duration::from_millis(20);

impl Reads {
    /// Returns the read index, if this member's own lease proves `level` and the index is applied already.
    ///
    /// A read that would have to wait asks the leader instead: the entry that it lacks may never be committed.
    pub fn local_read_index(&self, level: Level) -> Option<u64> {
        if !matches!(level, Level::Lease | Level::LeaseOrIndex) {
            return None;
        }
        self.read_leases.read_index(|index| self.applied.has(index))
    }

    /// Returns the lease that follows from a round, if this member is the leader that the round has confirmed.
    pub(super) async fn lease_after(&self, confirmed: LogId) -> Option<Lease> {
        // Only Raft's task knows the vote and the voters. Its metrics may still show those from before the lease
        // was last voided.
        let current = self.raft.with_raft_state(|state| {
            (*state.vote_ref(), state.membership_state.effective().membership().get_joint_config().clone())
        });
        let (vote, voters) = current.await.ok()?;
        let me = self.base.config.id;

        // As in `confirm_by_lease`, a leader that is losing its vote has no lease.
        let keeps_vote = voters.iter().all(|voters| voters.contains(&me));
        if vote != Vote::new_committed(confirmed.term, me) || !keeps_vote {
            return None;
        }

        // Lend the lease only outside joint consensus, and only if there are several voters. A sole voter commits
        // without waiting for the borrowers of its lease, and joint consensus may end with a sole voter.
        let is_lendable = matches!(&voters[..], [only] if only.len() > 1 || Mutant::SoleVoterGrants.is_on());
        Some(Lease {
            floor: Position { term: confirmed.term, index: confirmed.index },
            duration: self.read_index.lease.duration(&self.base.config),
            is_lendable,
        })
    }

    /// Asks the leader for a grant. If there is none, this member's reads ask the leader.
    async fn borrow_from(&self, leader: NodeId, peer: &Peer) -> Option<()> {
        // Begin the request before reading the vote, so that any later vote voids the grant.
        let request = self.read_leases.ask(LeaseOrigin::Leader);
        let term = self.log.term_of_vote_for(leader)?;

        let mut client = self.peer_clients.to(leader, &peer.peer_addr).ok()?;
        let asked = async { Ok(client.borrow_lease(BorrowRequest { term }).await) };
        let answer =
            timeout(self.base.config.election_timeout_max, self.leadership.await_leader(leader, asked)).await;
        let grant = answer.ok()?.ok().filter(|grant| grant.duration_us > 0)?;

        // The leader may still count acknowledgements from before this member restarted. All of them are in the log.
        let index = grant.floor.max(self.log.last().map_or(0, |last| last.index));
        let duration = Duration::from_micros(grant.duration_us).min(self.base.config.election_timeout_max);
        let lease = Lease { floor: Position { term, index }, duration, is_lendable: false };
        self.read_leases.hold(request, lease);
        Some(())
    }

    /// Waits until this member's grant has ended at the leader too, or until `deadline`. Writes would stall if
    /// the member stopped acknowledging them earlier.
    pub async fn outlast_grant(&self, deadline: Instant) {
        if let Some(rest) = self.read_leases.borrowed_for() {
            sleep_until(deadline.min(Instant::now() + rest + self.base.config.heartbeat)).await;
        }
    }
}

/// Keeps a lease on a member with local reads, from when it is ready until its shutdown begins.
pub async fn keep_lease(reads: Arc<Reads>) -> ! {
    loop {
        match reads.leadership.leader() {
            _ if !reads.base.lifecycle.is_ready() => {}
            Leader::Me => reads.read_leases.keep_fresh(),
            // A sick member does not borrow the lease, because every write would then wait for its acknowledgement.
            Leader::Other(..) if reads.health.is_sick() && !Mutant::SickMemberBorrows.is_on() => {}
            Leader::Other(id, peer) => _ = reads.borrow_from(id, &peer).await,
            Leader::Unknown => {}
        }

        // The leader's timeouts, and so its lease, may be much shorter than this member's.
        let in_time =
            reads.read_leases.borrowed_for().map_or(Duration::MAX, |rest| (rest / 3).max(PAUSE_MIN));
        sleep(reads.base.config.heartbeat.min(in_time)).await;
    }
}
