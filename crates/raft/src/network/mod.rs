//! Sends openraft's messages to the other members.
//!
//! openraft retries failed messages. Appends to one follower share a [`RequestStream`], and several are on their way
//! at once if it is distant (`pipeline`). Appends and snapshots are paced (`link`), and time out only when they stop
//! making progress.

mod append;
mod pipeline;
mod snapshot;

use std::{future::Future, pin::pin, sync::Arc, time::Duration};

use futures::{
    Stream, StreamExt,
    future::{BoxFuture, ready},
    stream::{self, BoxStream},
};
use openraft::{
    OptionalSend,
    errors::{NetworkError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2},
    raft::{SnapshotResponse, TransferLeaderError},
};
use quorate_common::pb::convert::RequestKind;
use quorate_types::NodeId;
use tokio::time::Instant;
use tonic::{Code, Status};

use self::snapshot::{check_rejected, send_snapshot};
use super::{
    codec::{self, CodecError},
    health::Health,
    log_store::LogStore,
    peer_clients::{PeerClient, PeerClients},
    peers::Peers,
    promises::Promises,
    read_lease::{Cause, ReadLeases},
    request_stream::RequestStream,
    snapshots::{SnapshotFile, SnapshotStore},
    types::{
        AppendEntriesRequest, AppendResult, Peer, RPCError, RaftLogId, Snapshot, TransferLeaderRequest,
        TransferLeaderResponse, TypeConfig, Vote, VoteRequest, VoteResponse,
    },
    wire as pb,
};

/// How much longer an answer may take if the member has to sync first (hazard H6 in ADR 0002).
const SYNC_ALLOWANCE: Duration = Duration::from_secs(3);

/// Creates a [`PeerNetwork`] for each member that openraft sends messages to.
#[derive(Clone)]
pub struct Network {
    pub peer_clients: Arc<PeerClients>,
    pub me: NodeId,
    pub log: LogStore,
    /// Snapshots to send to followers that need entries already purged from the log.
    pub snapshots: Arc<SnapshotStore>,
    /// How long each member has promised not to vote for another candidate.
    pub promises: Arc<Promises>,
    /// This member's lease, and the grants for which commits, votes and transfers wait.
    pub read_leases: Arc<ReadLeases>,
    pub peers: Arc<Peers>,
    pub health: Arc<Health>,
    /// How long a nearby member may take to answer a message that does not need its disk.
    pub answer_timeout: Duration,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: NodeId, peer: &Peer) -> PeerNetwork {
        let addr = peer.peer_addr.clone();
        PeerNetwork {
            network: self.clone(),
            target,
            addr,
            appends: RequestStream::default(),
            sent_upto: None,
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, peer: &Peer) -> PeerNetwork {
        PeerNetwork { is_for_heartbeats: true, ..self.new_client(target, peer).await }
    }
}

/// Sends messages to the member `target`.
pub struct PeerNetwork {
    network: Network,
    target: NodeId,
    /// The member's address when openraft created this client.
    addr: String,
    appends: RequestStream<pb::AppendRequest, pb::AppendReply>,
    /// The position after the last append that was sent in full and accepted.
    sent_upto: Option<RaftLogId>,
    /// openraft has one client for the entries of each follower, and one for its heartbeats.
    is_for_heartbeats: bool,
}

impl PeerNetwork {
    fn client(&self) -> Result<PeerClient, RPCError> {
        if self.network.peers.stands_aside() {
            return Err(unreachable("this member stands aside because of a conflict"));
        }
        self.network.peer_clients.to(self.target, &self.addr).map_err(|error| unreachable(&error.to_string()))
    }

    fn round_trip(&self) -> Duration {
        self.network.peers.row(self.target).probe().map_or(Duration::ZERO, |probe| probe.round_trip)
    }

    /// How long this member may take to answer a message that does not need its disk.
    fn answer_timeout(&self) -> Duration {
        self.network.answer_timeout + self.round_trip() * 2
    }

    /// Fails while this leader is silent. An append or a snapshot would keep its receiver from voting for another.
    fn check_may_speak(&self) -> Result<(), RPCError> {
        match self.network.peers.is_silent() || self.network.peers.stands_aside() {
            true => Err(unreachable("this leader hears no quorum, and lets the others elect another")),
            false => Ok(()),
        }
    }

    /// Waits up to `limit` for a response.
    async fn within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, RPCError> {
        self.answered(action, limit, tokio::time::timeout(limit, call).await.ok())
    }

    /// Converts the outcome of a call, which is `None` if it timed out after `limit`.
    fn answered<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        outcome: Option<Result<T, Status>>,
    ) -> Result<T, RPCError> {
        let (id, target) = (self.network.me, self.target);
        match outcome {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(status)) if status.code() != Code::DeadlineExceeded => {
                self.client()?.failed(&status, RequestKind::Read);
                Err(refused(&status))
            }
            _ => Err(RPCError::Timeout(Timeout { action, id, target, timeout: limit })),
        }
    }

    /// Records the promise carried by an acknowledgement. Must be called before Raft counts the
    /// acknowledgement.
    fn record_promise(&self, promise_ms: u64, sent: Instant) {
        self.network.promises.record(self.target, Duration::from_millis(promise_ms), sent);
    }
}

fn refused(status: &Status) -> RPCError {
    unreachable(&format!("{:?}: {}", status.code(), status.message()))
}

fn unreachable(why: &str) -> RPCError {
    RPCError::Unreachable(Unreachable::from_string(why))
}

fn garbled(error: CodecError) -> RPCError {
    RPCError::Network(NetworkError::new(&error))
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest,
        _option: RPCOption,
    ) -> Result<AppendResult, RPCError> {
        self.replicate(rpc).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RPCError>>, RPCError>>
    where
        S: Stream<Item = AppendEntriesRequest> + Send + Unpin + 'static,
    {
        Box::pin(async {
            Ok(match self.is_for_heartbeats {
                true => stream::once(self.send_heartbeat(appends)).filter_map(ready).boxed(),
                false => pipeline::replicate(self, appends),
            })
        })
    }

    async fn vote(&mut self, rpc: VoteRequest, _option: RPCOption) -> Result<VoteResponse, RPCError> {
        let mut client = self.client()?;
        let call = client.grpc.vote(client.checked_request(rpc.into()));
        let reply = self.within(RPCTypes::Vote, self.answer_timeout() + SYNC_ALLOWANCE, call).await?;
        codec::vote_reply(reply.into_inner()).map_err(garbled)
    }

    /// Asks the peer whether it would vote for this member. openraft's default implementation
    /// grants every pre-vote without asking (hazard H4 in ADR 0002).
    async fn pre_vote(&mut self, rpc: VoteRequest, _option: RPCOption) -> Result<VoteResponse, RPCError> {
        let mut client = self.client()?;
        let call = client.grpc.pre_vote(client.checked_request(rpc.into()));
        let reply = self.within(RPCTypes::Vote, self.answer_timeout(), call).await?;
        codec::vote_reply(reply.into_inner()).map_err(garbled)
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse, RPCError> {
        // Every transfer passes here, including the one that openraft starts when its leader is removed.
        self.network.read_leases.recall(&self.network.peer_clients).await;
        self.network.read_leases.outwait_grants(Cause::Transfer).await;
        let (mut client, request, began) = (self.client()?, pb::TransferRequest::from(rpc), Instant::now());
        loop {
            let call = client.grpc.transfer_leader(client.request(request));
            let reply = self.within(RPCTypes::TransferLeader, self.answer_timeout(), call).await?;
            match codec::transfer_reply(reply.into_inner()).map_err(garbled)? {
                // The successor waits only one `election_timeout_min` for its log to be synced, and then refuses. Ask
                // again, to give a slow disk more time.
                Err(TransferLeaderError::LogNotFlushed { .. }) if began.elapsed() < SYNC_ALLOWANCE => {}
                response => return Ok(response),
            }
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.check_may_speak()?;
        let (client, sent_at) = (self.client()?, Instant::now());
        let (file, last) = (snapshot.snapshot.clone(), snapshot.meta.last_log_id);
        let sent = tokio::select! {
            closed = pin!(cancel) => return Err(StreamingError::Closed(closed)),
            sent = send_snapshot(client, vote, snapshot) => sent,
        };
        if let Err(status) = &sent
            && status.code() == Code::DataLoss
        {
            check_rejected(self.network.snapshots.clone(), file).await;
        }
        let reply = sent.map_err(|status| refused(&status))?;
        self.record_promise(reply.promise_ms, sent_at);
        if let Some(last) = last {
            self.network.peer_clients.record_acknowledged(self.target, vote.leader_id.term, last);
        }
        Ok(SnapshotResponse::new(codec::vote(reply.vote).map_err(garbled)?))
    }
}
