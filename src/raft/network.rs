//! Sends openraft's messages to the other members.
//!
//! openraft retries failed messages. Appends to one follower are sent one at a time over a
//! [`RequestStream`]; openraft batches the entries in the meantime. Appends and snapshots are paced (`link`),
//! and time out only when they stop making progress.

use std::{
    fs::File,
    future::Future,
    io::{self, Read},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use openraft::{
    OptionalSend,
    errors::{NetworkError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2},
    raft::SnapshotResponse,
};
use prost::Message;
use quorate_client::pb::convert::RequestKind;
use quorate_types::{NodeId, mutant::Mutant};
use tokio::{
    sync::mpsc::{self, error::SendTimeoutError},
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use tracing::warn;

use super::{
    codec::{self, CodecError},
    peer_clients::{PeerClient, PeerClients, RequestStream},
    promises::Promises,
    runtime::on_disk,
    snapshots::{SnapshotFile, SnapshotStore},
    space::FollowerSpace,
    types::{
        AppendEntriesRequest, AppendEntriesResponse, Peer, RPCError, RaftLogId, Snapshot,
        TransferLeaderRequest, TransferLeaderResponse, TypeConfig, Vote, VoteRequest, VoteResponse,
    },
    wire as pb,
};

/// Before an append of this size is sent out of sequence, the follower is asked whether it needs the entries.
const ASK_FIRST_BYTES: usize = 16 << 10;
/// A rate at which even a slow follower stores an append that it has received.
const APPEND_STORE_BYTES_PER_SEC: f64 = 1e6;
/// The number of snapshot bytes per message.
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// The number of chunks to read ahead.
const SNAPSHOT_CHUNKS_AHEAD: usize = 2;
/// A snapshot transfer fails if no chunk can be sent for this long. There is no overall deadline,
/// so a large snapshot can still be sent over a slow network.
const SNAPSHOT_IDLE_MAX: Duration = Duration::from_secs(15);
/// The base timeout for the receiver to verify, load and acknowledge a snapshot. The full timeout adds the
/// time needed to process the snapshot at [`SNAPSHOT_INSTALL_BYTES_PER_SEC`].
const SNAPSHOT_INSTALL: Duration = Duration::from_secs(300);
/// A rate at which even a slow disk can install a snapshot.
const SNAPSHOT_INSTALL_BYTES_PER_SEC: u64 = 2 << 20;

/// Creates a [`PeerNetwork`] for each member that openraft sends messages to.
#[derive(Clone)]
pub struct Network {
    pub peer_clients: Arc<PeerClients>,
    pub me: NodeId,
    /// Snapshots to send to followers that need entries already purged from the log.
    pub snapshots: Arc<SnapshotStore>,
    /// How long each member has promised not to vote for another candidate.
    pub promises: Arc<Promises>,
    /// The disk space reported by other members.
    pub followers: Arc<FollowerSpace>,
    /// How long a small append may go without progress. openraft suggests one heartbeat interval, but the
    /// follower replies only after syncing, which can take longer (hazard H6 in ADR 0002). Heartbeats still
    /// time out after one heartbeat interval, because openraft enforces that limit itself.
    pub append_timeout: Duration,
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
        }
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
}

impl PeerNetwork {
    fn client(&self) -> Result<PeerClient, RPCError> {
        self.network.peer_clients.to(self.target, &self.addr).map_err(|why| unreachable(&why))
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

    /// Tries to answer an append without sending its entries. Returns `None` if the follower needs them.
    ///
    /// A new leader searches for the end of a follower's log with full appends, and an append whose answer
    /// was lost is repeated. On a slow link, each of them would take seconds. An empty append that follows an
    /// entry shows at once whether the follower has that entry.
    async fn ask_first(
        &mut self,
        request: &pb::AppendRequest,
    ) -> Result<Option<AppendEntriesResponse>, RPCError> {
        let pb::AppendRequest { vote, prev, commit, acknowledged, .. } = *request;
        let after = |prev| pb::AppendRequest { vote, prev, commit, acknowledged, entries: Vec::new() };
        let has_all = self.append(after(end_of(request))).await?;
        if !matches!(has_all, AppendEntriesResponse::Conflict) {
            return Ok(Some(has_all));
        }
        let can_append = self.append(after(prev)).await?;
        Ok(Some(can_append).filter(|response| !response.is_success()))
    }

    /// Sends an append, and records what the reply says about the follower.
    async fn append(&mut self, request: pb::AppendRequest) -> Result<AppendEntriesResponse, RPCError> {
        let (term, last) = (request.vote.map_or(0, |vote| vote.term), end_of(&request));
        let sent = Instant::now();
        let reply = self.exchange(request).await?;
        self.record_promise(reply.promise_ms, sent);
        self.network.followers.record(self.target, reply.low_space.map(Into::into));
        let response = codec::append_reply(reply).map_err(garbled)?;
        let stored = match &response {
            AppendEntriesResponse::Success => last.map(Into::into),
            AppendEntriesResponse::PartialSuccess(upto) => *upto,
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => None,
        };
        if let Some(entry) = stored {
            self.network.peer_clients.record_acknowledged(self.target, term, entry);
        }
        Ok(response)
    }

    /// Sends an append over the stream, and waits for the reply for as long as the transfer makes progress.
    async fn exchange(&mut self, request: pb::AppendRequest) -> Result<pb::AppendReply, RPCError> {
        let client = self.client()?;
        let storing = Duration::from_secs_f64(request.encoded_len() as f64 / APPEND_STORE_BYTES_PER_SEC);
        let idle_max = self.network.append_timeout + storing;
        let open = async |requests| client.paced().append(client.request(requests)).await;
        // If this call times out, the stream is dropped with it, so a later append cannot mistake the late
        // answer for its own.
        let sending = self.appends.send(request, open);
        let outcome = match Mutant::AppendDeadlineFixed.is_on() {
            true => tokio::time::timeout(self.network.append_timeout, sending).await.ok(),
            false => client.link.unless_idle(idle_max, sending).await,
        };
        self.answered(RPCTypes::AppendEntries, idle_max, outcome)
    }

    /// Records the promise carried by an acknowledgement. Must be called before Raft counts the
    /// acknowledgement.
    fn record_promise(&self, promise_ms: u64, sent: Instant) {
        self.network.promises.record(self.target, Duration::from_millis(promise_ms), sent);
    }
}

/// Returns the position of the last entry of an append, or the position that an empty append follows.
fn end_of(request: &pb::AppendRequest) -> Option<pb::LogId> {
    request.entries.last().map_or(request.prev, |entry| entry.id)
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
    ) -> Result<AppendEntriesResponse, RPCError> {
        let is_in_sequence = self.sent_upto.take().is_some_and(|upto| Some(upto) == rpc.prev_log_id);
        let acknowledged = self.network.peer_clients.last_acknowledged(self.target, rpc.vote.leader_id.term);
        let request = pb::AppendRequest { acknowledged: acknowledged.map(Into::into), ..rpc.into() };
        if !is_in_sequence
            && request.encoded_len() >= ASK_FIRST_BYTES
            && !Mutant::AppendDeadlineFixed.is_on()
            && let Some(response) = self.ask_first(&request).await?
        {
            return Ok(response);
        }
        let last = end_of(&request);
        let response = self.append(request).await?;
        self.sent_upto = last.filter(|_| response.is_success()).map(Into::into);
        Ok(response)
    }

    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError> {
        let mut client = self.client()?;
        let call = client.grpc.vote(client.request(rpc.into()));
        let reply = self.within(RPCTypes::Vote, option.hard_ttl(), call).await?;
        codec::vote_reply(reply.into_inner()).map_err(garbled)
    }

    /// Asks the peer whether it would vote for this member. openraft's default implementation
    /// grants every pre-vote without asking (hazard H4 in ADR 0002).
    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError> {
        let mut client = self.client()?;
        let call = client.grpc.pre_vote(client.request(rpc.into()));
        let reply = self.within(RPCTypes::Vote, option.hard_ttl(), call).await?;
        codec::vote_reply(reply.into_inner()).map_err(garbled)
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse, RPCError> {
        let mut client = self.client()?;
        let call = client.grpc.transfer_leader(client.request(rpc.into()));
        let reply = self.within(RPCTypes::TransferLeader, option.hard_ttl(), call).await?;
        codec::transfer_reply(reply.into_inner()).map_err(garbled)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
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

/// Checks a snapshot that the receiver has rejected as damaged. If the file itself is damaged, it is set
/// aside, and Raft retries with a new snapshot. Without this check, the damaged file would be resent forever.
async fn check_rejected(snapshots: Arc<SnapshotStore>, file: SnapshotFile) {
    let checked = on_disk(move || snapshots.set_aside_if_damaged(&file, SnapshotFile::verify)).await;
    if let Err(error) = checked {
        warn!(%error, "cannot read the snapshot that the receiver reported as damaged");
    }
}

/// Streams a snapshot file and waits for the answer.
async fn send_snapshot(
    client: PeerClient,
    vote: Vote,
    snapshot: Snapshot<SnapshotFile>,
) -> Result<pb::SnapshotReply, Status> {
    let path = snapshot.snapshot.path().to_owned();
    // Get the size from the open handle: the file may have been replaced by a smaller snapshot of the same
    // entries.
    let opened = on_disk(move || File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)))).await;
    let (size, file) = opened.map_err(|e| Status::unavailable(format!("cannot open the snapshot: {e}")))?;
    let head = codec::snapshot_head(vote, &snapshot.meta, size);
    let (chunks, stream) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD);
    let request = client.request(ReceiverStream::new(stream));
    let mut grpc = client.paced();
    let mut answer = pin!(grpc.snapshot(request));
    let reply = tokio::select! {
        // The receiver can reject the snapshot before the transfer completes.
        reply = &mut answer => reply,
        fed = feed(file, head, chunks) => {
            fed.map_err(Status::unavailable)?;
            let limit = install_limit(size);
            let late = |_| Status::unavailable(format!("no reply to the snapshot within {limit:?}"));
            tokio::time::timeout(limit, answer).await.map_err(late)?
        }
    };
    reply.map(tonic::Response::into_inner)
}

/// Returns how long the receiver may take to install a snapshot of `size` bytes.
fn install_limit(size: u64) -> Duration {
    SNAPSHOT_INSTALL + Duration::from_secs(size / SNAPSHOT_INSTALL_BYTES_PER_SEC)
}

/// Sends a file over the stream. Returns early if the receiver has already answered.
async fn feed(
    mut file: File,
    head: pb::SnapshotHead,
    chunks: mpsc::Sender<pb::SnapshotChunk>,
) -> Result<(), String> {
    use pb::snapshot_chunk::Part;
    let mut part = Part::Head(head);
    loop {
        match chunks.send_timeout(pb::SnapshotChunk { part: Some(part) }, SNAPSHOT_IDLE_MAX).await {
            Ok(()) => {}
            Err(SendTimeoutError::Closed(_)) => return Ok(()),
            Err(SendTimeoutError::Timeout(_)) => {
                return Err(format!("the receiver accepted no data for {SNAPSHOT_IDLE_MAX:?}"));
            }
        }
        let data;
        (file, data) = read_chunk(file).await.map_err(|e| format!("cannot read the snapshot: {e}"))?;
        if data.is_empty() {
            return Ok(());
        }
        part = Part::Data(data.into());
    }
}

/// Reads the next chunk of a file. Returns an empty chunk at EOF.
async fn read_chunk(file: File) -> io::Result<(File, Vec<u8>)> {
    on_disk(move || {
        let mut data = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
        (&file).take(SNAPSHOT_CHUNK_BYTES as u64).read_to_end(&mut data)?;
        Ok((file, data))
    })
    .await
}
