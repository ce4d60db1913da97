//! Read indexes: the log position that a member must have applied before it answers a read that
//! must see every acknowledged write (Raft thesis, section 6.4).
//!
//! A linearizable read at a follower takes this path to openraft:
//!
//! 1. `Node::range_with` and [`Reads::prove_level`] (`level`) call [`Reads::wait_for_read_index`], which
//!    joins the next batch of reads ([`Batcher::join`]).
//! 2. [`Reads::confirm_batches`] takes the batch. [`Reads::ask_leader`] sends one request for all
//!    of its reads, over a stream that stays open (`PeerClient::read_index` in
//!    `raft/peer_clients`).
//! 3. On the leader, `PeerService::read_index` (`raft/service`) calls
//!    [`NodeHandler::confirm_read_index`](ReadIndexHandler::confirm_read_index). In a cluster of
//!    three, the request itself proves that a quorum still follows the leader, so the handler only asks
//!    openraft for the index (`get_read_log_id`).
//!
//! The leader needs a round of heartbeats ([`Reads::confirm_by_quorum`]) if the cluster is larger, if the
//! read arrived at the leader itself, or if openraft cannot answer at once.
//!
//! `Node::get` is a wrapper that builds a request and enters this path at step 1 (see `requests` in the
//! client crate).

pub mod mutants;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::{
    LinearizerOption,
    errors::{LinearizableReadError, RaftError},
};
use quorate_raft::{
    codec::log_id, peer_clients::ReadIndexStream, service::ReadIndexHandler, types::Peer,
    wire::ReadIndexRequest,
};
use quorate_telemetry::debug;
use quorate_types::{Error, LogId, NodeId};
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
};

use super::{leader_lease::LeaderLease, staleness::StalenessBounds};
use crate::read::Reads;
use crate::{call::Call, leader::Leader, peers::NodeHandler};

/// How a member proves that it is still the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A quorum acknowledges the leader after the read has arrived. This does not rely on clocks.
    Quorum,
    /// The leader's lease has not expired.
    Lease,
}

pub struct ReadIndex {
    pub by_quorum: Batcher,
    pub by_lease: Batcher,
    pub lease: LeaderLease,
    pub staleness: StalenessBounds,
}

/// Lets all waiting reads share one confirmation by the leader.
///
/// A read joins only a batch whose confirmation starts after the read arrived: a confirmation that started
/// earlier could miss a write that the read must see. While one batch is being confirmed, reads gather for
/// the next.
pub struct Batcher(mpsc::Sender<WaitingRead>);

/// The receiving side of a [`Batcher`]. When this is dropped, all waiting and later reads fail with
/// [`Error::ShuttingDown`].
pub struct JoinedReads(mpsc::Receiver<WaitingRead>);

/// A read that is waiting for a read index. If this is dropped unanswered, the read fails with
/// [`Error::ShuttingDown`].
struct WaitingRead {
    request_id: String,
    read_index: oneshot::Sender<Result<LogId, Error>>,
}

impl Batcher {
    /// Creates a batcher and its receiver. Reads beyond `reads_max` wait for a later batch.
    pub fn new(reads_max: usize) -> (Batcher, JoinedReads) {
        let (joining, joined) = mpsc::channel(reads_max);
        (Batcher(joining), JoinedReads(joined))
    }

    /// Waits for a read index that the leader confirms after this call. Fails immediately if no leader is
    /// known. `request_id` identifies the client's request; it is empty for the member's own reads.
    pub async fn join(&self, request_id: &str) -> Result<LogId, Error> {
        let (read_index, confirmed) = oneshot::channel();
        let read = WaitingRead { request_id: request_id.to_owned(), read_index };
        self.0.send(read).await.map_err(|_| Error::ShuttingDown)?;
        confirmed.await.unwrap_or(Err(Error::ShuttingDown))
    }
}

impl JoinedReads {
    /// Waits for the next batch. Returns `None` once the batcher is dropped.
    async fn next_batch(&mut self) -> Option<Vec<WaitingRead>> {
        while let Some(first) = self.0.recv().await {
            // Lets the other reads of a burst join first.
            yield_now().await;
            let mut batch = vec![first];
            self.take_into(&mut batch);
            // Reads that were cancelled need no confirmation.
            batch.retain(|read| !read.read_index.is_closed());
            if !batch.is_empty() {
                return Some(batch);
            }
        }
        None
    }

    fn take_into(&mut self, batch: &mut Vec<WaitingRead>) {
        while let Ok(read) = self.0.try_recv() {
            batch.push(read);
        }
    }
}

/// Returns the request id of the batch's first client read, so that the leader can log it. The id is empty if
/// the batch has only the member's own reads.
fn request_id_of(batch: &[WaitingRead]) -> &str {
    batch.iter().map(|read| read.request_id.as_str()).find(|id| !id.is_empty()).unwrap_or_default()
}

/// Sends the result of a confirmation to all reads in its batch.
fn answer(batch: Vec<WaitingRead>, confirmed: &Result<LogId, Error>) {
    for read in batch {
        // This fails if the read was cancelled.
        let _ = read.read_index.send(confirmed.clone());
    }
}

impl Reads {
    /// Waits for a read index that the leader confirms after this call. Waits for a new leader if
    /// there is none.
    pub async fn wait_for_read_index(&self, proof: Proof, call: &Call) -> Result<u64, Error> {
        let (batcher, what) = match proof {
            Proof::Quorum => (&self.read_index.by_quorum, "a quorum to confirm the leader"),
            Proof::Lease => (&self.read_index.by_lease, "the leader's lease"),
        };
        let mut search = self.leadership.search_leader(call);
        loop {
            match call.within(what, batcher.join(&call.request_id)).await? {
                Err(error @ (Error::NotLeader { .. } | Error::NoLeader)) => match search.retry(error).await {
                    // The deadline has passed, so let the next attempt fail with `Deadline`. That error makes
                    // clients avoid this member for a while, whereas after `NoLeader` they would keep sending
                    // it reads.
                    Err(_) if call.left().is_zero() => {}
                    retried => retried?,
                },
                confirmed => return confirmed.map(|id| id.index),
            }
        }
    }

    /// Confirms batches one at a time until the member stops.
    pub async fn confirm_batches(self: Arc<Self>, proof: Proof, mut reads: JoinedReads) -> &'static str {
        // One stream for each member that has been the leader.
        let mut streams = BTreeMap::<NodeId, ReadIndexStream>::new();
        while let Some(batch) = reads.next_batch().await {
            let requested = self.base.env.now();
            let confirmed = match (self.leadership.leader(), proof) {
                (Leader::Me, Proof::Quorum) => self.confirm_by_quorum().await,
                (Leader::Me, Proof::Lease) => self.confirm_by_lease().await,
                (Leader::Other(id, peer), _) => {
                    let stream = streams.entry(id).or_default();
                    self.ask_leader(id, peer, proof, request_id_of(&batch), stream).await
                }
                (Leader::Unknown, _) => Err(Error::NoLeader),
            };
            if let (Proof::Quorum, Ok(id)) = (proof, &confirmed) {
                self.read_index.staleness.add(requested, id.index);
            }
            answer(batch, &confirmed);
        }
        "the read queue was closed"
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
        let client = self.peer_clients.to(leader, &peer.peer_addr).map_err(Error::Protocol)?;
        let request = ReadIndexRequest {
            by_lease: proof == Proof::Lease,
            voted_term: self.log.term_of_vote_for(leader).unwrap_or(0),
            request_id: request_id.to_owned(),
        };
        let call = self.base.begin_internal(self.leadership.timeouts().give_up());
        let asked = call.within("the leader's read index", client.read_index(stream, request));
        match self.leadership.await_leader(leader, asked).await {
            // The peer is unreachable, starting or stopping, so treat it as no longer being the leader.
            Err(
                Error::Connection { .. }
                | Error::Deadline { .. }
                | Error::NotReady(_)
                | Error::ShuttingDown
                | Error::WrongCluster(_)
                | Error::Stopped(_),
            ) => Err(Error::NoLeader),
            answer => answer,
        }
    }

    /// Confirms leadership with a round of heartbeats to a quorum.
    pub async fn confirm_by_quorum(&self) -> Result<LogId, Error> {
        self.confirm_by_round(true).await
    }

    /// Waits until a quorum has answered a round that begins after this call. Unless it `starts_round`, that is the next
    /// one that the leader sends anyway.
    pub(super) async fn confirm_by_round(&self, starts_round: bool) -> Result<LogId, Error> {
        // Without this, every read on a partitioned leader would wait until its deadline.
        if self.leadership.is_cut_off_for(self.leadership.timeouts().give_up()) {
            return Err(Error::NoQuorum);
        }
        let round = LinearizerOption::new(Some(Duration::ZERO), starts_round)
            .with_wait_timeout(self.leadership.timeouts().answer());
        self.ask_raft(round, Error::NoQuorum).await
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

impl ReadIndexHandler for NodeHandler {
    async fn confirm_read_index(&self, from: NodeId, request: ReadIndexRequest) -> Result<LogId, Error> {
        let node = self.node()?;
        let ReadIndexRequest { by_lease, voted_term, request_id } = request;
        if !request_id.is_empty() {
            debug!(%request_id, by_lease, from, "received a read index request");
        }
        node.leadership.check_is_leader()?;
        if by_lease {
            return node.reads.confirm_by_lease().await;
        }
        // When `from` sent the request, its latest vote was for this member, in `voted_term`. If the two
        // members form a quorum, no newer leader could have been elected by then, because a new leader needs
        // a vote from one of them. The request therefore proves as much as a round of heartbeats,
        // provided that this member is still the leader in the same term. Only Raft's own task can verify
        // that and supply the commit index.
        if voted_term != 0 && node.reads.forms_quorum_with(from) {
            // openraft answers without waiting if it has heard from a quorum within the lease period, which
            // is almost always the case.
            let at_once = LinearizerOption::new(None, false).with_wait_timeout(Duration::ZERO);
            match node.reads.ask_raft(at_once, Error::NoQuorum).await {
                Ok(read_index) if read_index.term == voted_term => return Ok(read_index),
                _ => {}
            }
        }
        node.reads.read_index.by_quorum.join(&request_id).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::{
        sync::Semaphore,
        task::JoinHandle,
        time::{self, sleep},
    };

    use super::*;

    /// A fake leader that confirms one batch per permit and returns the batch number as the read index.
    struct Leader {
        asked: AtomicU64,
        permits: Semaphore,
    }

    impl Leader {
        fn new(permits: usize) -> Arc<Leader> {
            Arc::new(Leader { asked: AtomicU64::new(0), permits: Semaphore::new(permits) })
        }

        fn serve(self: &Arc<Leader>, mut reads: JoinedReads) -> JoinHandle<()> {
            let leader = self.clone();
            tokio::spawn(async move {
                while let Some(batch) = reads.next_batch().await {
                    let index = leader.asked.fetch_add(1, Ordering::SeqCst) + 1;
                    leader.permits.acquire().await.expect("an open semaphore").forget();
                    for read in batch {
                        read.read_index.send(Ok(LogId { term: 1, index })).expect("a waiting read");
                    }
                }
            })
        }
    }

    fn join(batcher: &Arc<Batcher>) -> JoinHandle<Result<u64, Error>> {
        let batcher = batcher.clone();
        tokio::spawn(async move { batcher.join("").await.map(|id| id.index) })
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_never_joins_a_batch_whose_confirmation_started_before_it() {
        let (batcher, joined) = Batcher::new(9);
        let (batcher, leader) = (Arc::new(batcher), Leader::new(0));
        leader.serve(joined);
        let first = join(&batcher);
        sleep(Duration::from_millis(1)).await;
        let late: Vec<_> = (0..5).map(|_| join(&batcher)).collect();
        sleep(Duration::from_millis(1)).await;
        leader.permits.add_permits(2);
        assert_eq!(first.await.expect("no panic"), Ok(1));
        for read in late {
            assert_eq!(read.await.expect("no panic"), Ok(2), "it arrived during the first confirmation");
        }
        assert_eq!(leader.asked.load(Ordering::SeqCst), 2, "five reads share one confirmation");
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_has_the_request_id_of_its_first_client() {
        let (batcher, mut joined) = Batcher::new(9);
        let reads = async { tokio::join!(batcher.join(""), batcher.join("a"), batcher.join("b")) };
        let batch = tokio::select! {
            biased;
            _ = reads => unreachable!("nothing confirms them"),
            batch = joined.next_batch() => batch.expect("a batch"),
        };
        assert_eq!(request_id_of(&batch), "a");
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_and_later_reads_fail_when_the_receiver_is_dropped() {
        let (batcher, joined) = Batcher::new(9);
        let batcher = Arc::new(batcher);
        let serving = Leader::new(0).serve(joined);
        let confirming = join(&batcher);
        sleep(Duration::from_millis(1)).await;
        let gathering = join(&batcher);
        sleep(Duration::from_millis(1)).await;
        serving.abort();
        for read in [confirming, gathering, join(&batcher)] {
            assert_eq!(read.await.expect("no panic"), Err(Error::ShuttingDown));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_read_is_not_sent_to_the_leader() {
        let (batcher, joined) = Batcher::new(9);
        let (batcher, leader) = (Arc::new(batcher), Leader::new(9));
        let cancelled = time::timeout(Duration::from_millis(1), batcher.join("")).await;
        assert!(cancelled.is_err());
        leader.serve(joined);
        sleep(Duration::from_millis(1)).await;
        assert_eq!(leader.asked.load(Ordering::SeqCst), 0);
        assert_eq!(join(&batcher).await.expect("no panic"), Ok(1), "control: a waiting read is confirmed");
    }
}
