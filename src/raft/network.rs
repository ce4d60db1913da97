//! Sends openraft's messages to the other members.
//!
//! openraft retries failed messages. Appends to one follower are sent one at a time over a
//! [`RequestStream`]; openraft batches the entries in the meantime.

use std::{
    fs::File,
    future::Future,
    io::{self, Read},
    mem,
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
use quorate_client::pb::convert::RequestKind;
use quorate_types::NodeId;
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
        AppendEntriesRequest, AppendEntriesResponse, Peer, RPCError, Snapshot, TransferLeaderRequest,
        TransferLeaderResponse, TypeConfig, Vote, VoteRequest, VoteResponse,
    },
    wire as pb,
};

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
    /// The timeout for an append. openraft suggests one heartbeat interval, but the follower replies only
    /// after syncing, which can take longer (hazard H6 in ADR 0002). Heartbeats still time out after one
    /// heartbeat interval, because openraft enforces that limit itself.
    pub append_timeout: Duration,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: NodeId, peer: &Peer) -> PeerNetwork {
        let addr = peer.peer_addr.clone();
        PeerNetwork { network: self.clone(), target, addr, appends: RequestStream::default() }
    }
}

/// Sends messages to the member `target`.
pub struct PeerNetwork {
    network: Network,
    target: NodeId,
    /// The member's address when openraft created this client.
    addr: String,
    appends: RequestStream<pb::AppendRequest, pb::AppendReply>,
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
        let (id, target) = (self.network.me, self.target);
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) if status.code() != Code::DeadlineExceeded => {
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
        option: RPCOption,
    ) -> Result<AppendEntriesResponse, RPCError> {
        let (client, sent) = (self.client()?, Instant::now());
        let limit = option.hard_ttl().max(self.network.append_timeout);
        let term = rpc.vote.leader_id.term;
        let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        let peer_clients = &self.network.peer_clients;
        let acknowledged = peer_clients.last_acknowledged(self.target, term).map(Into::into);
        let request = pb::AppendRequest { acknowledged, ..rpc.into() };
        // If this call times out, the stream is dropped with it, so a later append cannot mistake the late
        // answer for its own.
        let mut appends = mem::take(&mut self.appends);
        let open = async |requests| client.grpc.clone().append(client.request(requests)).await;
        let reply = self.within(RPCTypes::AppendEntries, limit, appends.send(request, open)).await?;
        self.appends = appends;
        self.record_promise(reply.promise_ms, sent);
        self.network.followers.record(self.target, reply.low_space.map(Into::into));
        let response = codec::append_reply(reply).map_err(garbled)?;
        let stored = match &response {
            AppendEntriesResponse::Success => last,
            AppendEntriesResponse::PartialSuccess(upto) => *upto,
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => None,
        };
        if let Some(entry) = stored {
            peer_clients.record_acknowledged(self.target, term, entry);
        }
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
    mut client: PeerClient,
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
    let mut answer = pin!(client.grpc.snapshot(request));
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
