//! Confirms batches of reads (docs/adr/0012-cost-of-reads.md).
//!
//! Between nearby members, one batch is confirmed at a time. Reads gather meanwhile, and large batches cost less CPU.
//! Over a distance, that would make each read wait for up to one more round trip, so confirmations overlap.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use quorate_raft::{
    codec::log_id,
    confirmation::Rounds,
    overlap,
    peer_clients::ReadIndexStream,
    types::{Membership, Peer, Vote},
};
use quorate_types::{Error, LogId, NodeId};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Proof,
    batcher::{JoinedReads, WaitingRead, answer, request_id_of},
};
use crate::{leader::Leader, read::Reads};

/// Each multiple of this time in the round trip allows one more confirmation in flight, up to `IN_FLIGHT_MAX`.
const DISTANCE_PER_CONFIRMATION: Duration = Duration::from_millis(1);

const IN_FLIGHT_MAX: usize = 32;

struct Confirmer {
    reads: Arc<Reads>,
    proof: Proof,
    rounds: Rounds,
    /// The streams to each member that has been the leader, while no request is on them.
    idle_streams: Mutex<BTreeMap<NodeId, Vec<ReadIndexStream>>>,
}

impl Reads {
    /// Confirms batches until the member stops.
    pub async fn confirm_batches(self: Arc<Self>, proof: Proof, mut joined: JoinedReads) -> &'static str {
        let rounds = Rounds::new(self.base.config.id, self.peer_clients.clone(), self.peers.clone());
        let confirmer = Confirmer { reads: self, proof, rounds, idle_streams: Mutex::default() };
        let mut in_flight = FuturesUnordered::new();
        let (mut last_began, mut last_took) = (Instant::now(), Duration::ZERO);
        loop {
            let pause = overlap::pause(in_flight.len(), confirmer.depth(), last_took);
            let next_batch = async {
                if let Some(pause) = pause.filter(|pause| last_began.elapsed() < *pause) {
                    sleep_until(last_began + pause).await;
                }
                joined.next_batch().await
            };
            tokio::select! {
                biased;
                Some(took) = in_flight.next() => last_took = Option::unwrap_or(took, last_took),
                batch = next_batch, if pause.is_some() => {
                    let Some(batch) = batch else { return "the read queue was closed" };
                    last_began = Instant::now();
                    in_flight.push(confirmer.confirm(batch));
                }
            }
        }
    }
}

impl Confirmer {
    /// How many confirmations may be in flight.
    fn depth(&self) -> usize {
        let (leadership, peers) = (&self.reads.leadership, &self.reads.peers);
        // The distance is the round trip minus the estimated waits for a CPU. On a busy machine that estimate is too
        // high, so a long round trip is used as measured.
        let span = |round_trip, distance| if round_trip >= overlap::DISTANT { round_trip } else { distance };
        let summary = peers.summary();
        let to_quorum = span(summary.round_trip_to_quorum, summary.distance_to_quorum);
        let to_leader = leadership.leader_id().and_then(|id| peers.row(id).probe());
        let distance =
            to_leader.map_or(to_quorum, |probe| span(probe.round_trip, probe.distance).max(to_quorum));
        IN_FLIGHT_MAX.min(1 + distance.div_duration_f64(DISTANCE_PER_CONFIRMATION) as usize)
    }

    /// Confirms and answers a batch. Returns how long that took, unless it has failed.
    async fn confirm(&self, batch: Vec<WaitingRead>) -> Option<Duration> {
        let (reads, requested) = (&self.reads, self.reads.base.env.now());
        let confirmed = match (reads.leadership.leader(), self.proof) {
            (Leader::Me, Proof::Quorum) if self.depth() > 1 => self.confirm_by_votes().await,
            (Leader::Me, Proof::Quorum) => reads.confirm_by_quorum().await,
            (Leader::Me, Proof::Lease) => reads.confirm_by_lease().await,
            (Leader::Other(id, peer), _) => self.ask_leader(id, peer, request_id_of(&batch)).await,
            (Leader::Unknown, _) => Err(Error::NoLeader),
        };
        if let (Proof::Quorum, Ok(id)) = (self.proof, &confirmed) {
            reads.read_index.staleness.add(requested, id.index);
        }
        answer(batch, &confirmed);
        confirmed.is_ok().then(|| reads.base.env.now().since(requested))
    }

    /// The leader answers the requests of a stream one at a time, so each request in flight has a stream of its own.
    async fn ask_leader(&self, leader: NodeId, peer: Peer, request_id: &str) -> Result<LogId, Error> {
        let mut stream = self.idle_streams.lock().get_mut(&leader).and_then(Vec::pop).unwrap_or_default();
        let answer = self.reads.ask_leader(leader, peer, self.proof, request_id, &mut stream).await;
        self.idle_streams.lock().entry(leader).or_default().push(stream);
        answer
    }

    /// Confirms leadership by asking a quorum for their current votes. Unlike a round of heartbeats, such a round
    /// need not wait for earlier ones to finish. If the answers leave any doubt, a round of heartbeats decides.
    async fn confirm_by_votes(&self) -> Result<LogId, Error> {
        let (reads, leadership) = (&self.reads, &self.reads.leadership);
        reads.check_not_cut_off()?;
        let Some((committed, membership)) = self.own_commit().await? else {
            return reads.confirm_by_quorum().await;
        };
        let round = self.rounds.begin(committed.term, &membership);
        let by_heartbeats = async {
            round.doubted().await;
            reads.confirm_by_quorum().await
        };
        tokio::select! {
            biased;
            () = round.confirmed() => Ok(committed),
            confirmed = by_heartbeats => confirmed,
            () = leadership.not_led_by(reads.base.config.id) => Err(leadership.not_leader()),
            () = sleep(leadership.timeouts().answer()) => Err(Error::NoQuorum),
        }
    }

    /// Returns the last committed entry and the members, if this member leads and has committed an entry of its term.
    /// Only Raft's task knows all of that at one moment.
    async fn own_commit(&self) -> Result<Option<(LogId, Membership)>, Error> {
        let (reads, me) = (&self.reads, self.reads.base.config.id);
        let asked = reads.raft.with_raft_state(move |state| {
            let committed = log_id(*state.local_committed()?);
            let leads = state.server_state.is_leader()
                && *state.vote_ref() == Vote::new_committed(committed.term, me);
            leads.then(|| (committed, state.membership_state.effective().membership().clone()))
        });
        let answer = reads.health.unless_stuck(asked).await.ok_or(Error::NoLeader)?;
        let answer = answer.map_err(|fatal| Error::Stopped(fatal.to_string()))?;
        Ok(answer.filter(|_| !reads.peers.stands_aside()))
    }
}
