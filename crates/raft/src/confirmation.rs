//! Rounds in which a leader asks the voters whether they still follow it (docs/adr/0012-cost-of-reads.md).
//!
//! A round of heartbeats would also confirm the leader, but openraft sends a follower the next heartbeat only after
//! it has answered the previous one. The rounds of this module can overlap. They are numbered, and an answer counts
//! for its own round and for all earlier ones, because the voter answered after those had begun. Unlike the
//! acknowledgement of a heartbeat, an answer carries no promise to withhold votes, so it does not extend the leader's
//! lease.

use std::{collections::BTreeMap, sync::Arc};

use futures::StreamExt;
use parking_lot::Mutex;
use quorate_types::{NodeId, mutant::Mutant};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::WatchStream;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    peer_clients::PeerClients,
    peers::{Peers, VoterSets, is_quorum},
    types::Membership,
    wire::{ConfirmReply, ConfirmRequest},
};

/// The newest answer of each voter. It is `None` after a failure, until the voter answers again.
type Answers = BTreeMap<NodeId, Option<ConfirmReply>>;

/// The rounds of one member. Dropping this closes its streams.
pub struct Rounds {
    me: NodeId,
    shared: Arc<Shared>,
    /// The task that asks each of the other voters.
    askers: Mutex<BTreeMap<NodeId, AbortOnDropHandle<()>>>,
}

struct Shared {
    clients: Arc<PeerClients>,
    peers: Arc<Peers>,
    /// The number of the newest round.
    begun: watch::Sender<u64>,
    answers: watch::Sender<Answers>,
}

/// A round that has begun.
pub struct Round {
    me: NodeId,
    number: u64,
    term: u64,
    voters: VoterSets,
    answers: watch::Receiver<Answers>,
}

impl Rounds {
    pub fn new(me: NodeId, clients: Arc<PeerClients>, peers: Arc<Peers>) -> Rounds {
        let (begun, answers) = Default::default();
        Rounds { me, shared: Arc::new(Shared { clients, peers, begun, answers }), askers: Mutex::default() }
    }

    /// Asks the voters of `membership` whether they follow this member in `term`.
    pub fn begin(&self, term: u64, membership: &Membership) -> Round {
        let (voters, mut askers) = (membership.get_joint_config().clone(), self.askers.lock());
        self.shared.begun.send_modify(|number| *number += 1);
        let is_asked = |id: &NodeId| *id != self.me && voters.iter().any(|set| set.contains(id));
        askers.retain(|id, _| is_asked(id));
        for (id, peer) in membership.nodes().filter(|(id, _)| is_asked(id)) {
            askers.entry(*id).or_insert_with(|| {
                AbortOnDropHandle::new(tokio::spawn(
                    self.shared.clone().keep_asking(*id, peer.peer_addr.clone()),
                ))
            });
        }
        let (number, answers) = (*self.shared.begun.borrow(), self.shared.answers.subscribe());
        Round { me: self.me, number, term, voters, answers }
    }
}

impl Round {
    /// Resolves once a quorum has confirmed the leader.
    pub async fn confirmed(&self) {
        let confirms = |answer: &ConfirmReply| self.is_answered_by(answer) && answer.voted_term == self.term;
        self.until(|answers| {
            is_quorum(&self.voters, |id| {
                *id == self.me || matches!(answers.get(id), Some(Some(it)) if confirms(it))
            })
        })
        .await;
    }

    /// Resolves once the call to any voter has failed, or a voter has answered that it does not follow this leader.
    pub async fn doubted(&self) {
        let denies = |answer: &ConfirmReply| self.is_answered_by(answer) && answer.voted_term != self.term;
        self.until(|answers| {
            self.voters
                .iter()
                .flatten()
                .filter_map(|id| answers.get(id))
                .any(|it| it.as_ref().is_none_or(denies))
        })
        .await;
    }

    fn is_answered_by(&self, answer: &ConfirmReply) -> bool {
        answer.round >= self.number || Mutant::EarlierAnswerCounted.is_on()
    }

    async fn until(&self, holds: impl FnMut(&Answers) -> bool) {
        if self.answers.clone().wait_for(holds).await.is_err() {
            std::future::pending().await
        }
    }
}

impl Shared {
    /// Sends each round to a voter. After a failure, it pauses, and connects again when another round has begun.
    async fn keep_asking(self: Arc<Self>, voter: NodeId, addr: String) {
        let mut begun = self.begun.subscribe();
        loop {
            self.ask(voter, &addr).await;
            begun.mark_unchanged();
            self.record(voter, None);
            sleep(self.peers.timeouts().delay_min).await;
            let _ = begun.changed().await;
        }
    }

    /// Records a voter's answers, until its stream ends or it leaves a round unanswered for too long.
    async fn ask(&self, voter: NodeId, addr: &str) -> Option<()> {
        let (mut client, silence_max) =
            (self.clients.to(voter, addr).ok()?, || self.peers.timeouts().answer());
        let requests = WatchStream::new(self.begun.subscribe()).map(|round| ConfirmRequest { round });
        let request = client.leader_request(requests);
        let mut answers = timeout(silence_max(), client.grpc.confirm(request)).await.ok()?.ok()?.into_inner();
        let (mut begun, mut answered) = (self.begun.subscribe(), 0);
        loop {
            let overdue = async {
                drop(begun.wait_for(|round| *round > answered).await);
                sleep(silence_max()).await;
            };
            let answer = tokio::select! {
                biased;
                answer = answers.message() => answer.ok()??,
                () = overdue => return None,
            };
            answered = answer.round;
            self.record(voter, Some(answer));
        }
    }

    fn record(&self, voter: NodeId, answer: Option<ConfirmReply>) {
        self.answers.send_modify(|answers| _ = answers.insert(voter, answer));
    }
}
