//! openraft's types with this project's parameters.
//!
//! `leader_id_std` allows one leader per term, as in the Raft paper. A log id is therefore just a
//! term and an index.

use std::{any::Any, fmt, sync::Arc};

use bytes::Bytes;
use openraft::{
    impls::{self, leader_id_std},
    vote::RaftLeaderId,
};
use quorate_store::state::{Applied, Command};
use quorate_telemetry::trace::TraceContext;
use quorate_types::NodeId;
use tokio::sync::oneshot;

use super::{
    cause::Cause,
    codec::{self, CodecError},
    membership_steps::Step,
    runtime::Runtime,
    space::InFlight,
};

/// The type parameters of openraft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

/// Implemented by hand because `declare_raft_types!` cannot set the responder.
impl openraft::RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = Response;
    type NodeId = NodeId;
    type Node = Peer;
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
    type Vote = impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = Step;
    type Payload = impls::EntryPayload<Proposal, Membership>;
    type Entry = impls::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Responder<T>
    where
        T: Send + 'static;
    type Batch<T>
        = impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = Cause;
}

pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// The payload of a log entry: a command, a membership, or nothing.
pub type EntryPayload = openraft::type_config::alias::EntryPayloadOf<TypeConfig>;
/// The position of an entry: term and index.
pub type RaftLogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A vote: the term, the candidate, and whether a quorum has elected it.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// The voters and learners of a cluster. There are two sets of voters during joint consensus.
pub type Membership = impls::Membership<NodeId, Peer>;
/// A membership, with the position of its log entry.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// The last entry and the membership that a snapshot covers.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub type Snapshot<D> = openraft::type_config::alias::SnapshotOf<TypeConfig, D>;
pub type AppendEntriesRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// The last entry that a follower has stored, or the reason for its refusal.
pub type AppendResult = openraft::raft::AppendResult<TypeConfig>;
/// A request for a vote or a pre-vote.
pub type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub type TransferLeaderRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub type TransferLeaderResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;
pub type RPCError = openraft::errors::RPCError<TypeConfig>;
/// openraft's handle for one member, with the state machine `SM`.
pub type Raft<SM> = openraft::Raft<TypeConfig, SM>;

/// A member's record in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The peer address, `host:port`.
    pub peer_addr: String,
    /// The client address, `host:port`. Empty if the member does not serve clients.
    pub client_addr: String,
    /// Whether the member is a permanent learner. Other learners are promoted once they have caught up.
    pub is_replica: bool,
    /// The member to remove when this one is promoted, or 0 for none.
    pub replaces: NodeId,
    pub joined: Joined,
    /// The newest log format that the member is known to support.
    pub format: u32,
}

/// How a member joined the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Joined {
    #[default]
    Founding,
    /// The member has been added but has not started yet.
    Expected,
    /// The member has joined with this key, which identifies its data directory.
    With(u64),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.peer_addr)
    }
}

/// A command in encoded and decoded form. Cheap to clone.
///
/// A command is encoded once, by the member that proposes it, and decoded once on each member. The
/// log, replication and the state machine share both forms.
///
/// The keys and values of the decoded form are slices of the encoded one, which has its own buffer.
/// If they were slices of the received message, each cached entry or watch event would keep a
/// network buffer of 8 KiB in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    record: Bytes,
    command: Arc<Command>,
    /// The span in which the leader proposed the command. It is replicated, but not stored.
    trace: Option<Box<TraceContext>>,
}

impl Proposal {
    /// Encodes a command.
    ///
    /// # Errors
    /// [`CodecError::TooDeep`] if a transaction is nested so deeply that no member could decode it, and
    /// [`CodecError::Malformed`] if the command has too many parts.
    pub fn new(command: Command) -> Result<Self, CodecError> {
        let record = codec::encode_command(command)?;
        codec::check_parts(&record[1..])?;
        Proposal::from_record(record)
    }

    /// Decodes a new command from a follower. Fails if the command has too many parts.
    pub fn forwarded(encoded: &[u8]) -> Result<Self, CodecError> {
        codec::check_parts(encoded)?;
        Proposal::decode(encoded)
    }

    /// Decodes the command of a log entry. Copies the bytes, so that the buffer of the message can be freed.
    ///
    /// The number of parts is not limited, because entries of log format 1 can have any number.
    pub fn decode(encoded: &[u8]) -> Result<Self, CodecError> {
        Proposal::from_record([&[codec::COMMAND], encoded].concat().into())
    }

    /// Decodes the payload of a log record.
    fn from_record(record: Bytes) -> Result<Self, CodecError> {
        Ok(Proposal { command: Arc::new(codec::decode_command(record.slice(1..))?), record, trace: None })
    }

    /// Makes the steps that this command goes through children of the span `trace`.
    pub fn traced(self, trace: Option<TraceContext>) -> Self {
        Proposal { trace: trace.map(Box::new), ..self }
    }

    pub fn trace(&self) -> Option<TraceContext> {
        self.trace.as_deref().copied()
    }

    /// The encoded form in the log.
    pub fn record(&self) -> &Bytes {
        &self.record
    }

    /// The encoded form in messages to peers.
    pub fn encoded(&self) -> Bytes {
        self.record.slice(1..)
    }

    /// The size of the encoded form in bytes.
    pub fn size(&self) -> usize {
        self.record.len() - 1
    }

    /// The decoded form.
    pub fn command(&self) -> &Arc<Command> {
        &self.command
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "request {:?}, {} bytes", self.command.request_id, self.size())
    }
}

/// A value that is kept alive until a write completes.
pub type Retained = Arc<dyn Any + Send + Sync>;

/// Receives the result of a write from openraft.
pub struct Responder<T> {
    result: oneshot::Sender<T>,
    committed: Option<oneshot::Sender<RaftLogId>>,
    _held: Option<Retained>,
    space: InFlight,
}

impl<T> Responder<T> {
    /// Creates a responder and its receiver. `held` and `space` are dropped when openraft is done with the
    /// write, even if the caller stops waiting earlier.
    pub fn new(held: Option<Retained>, space: InFlight) -> (Responder<T>, oneshot::Receiver<T>) {
        let (result, receiver) = oneshot::channel();
        (Responder { result, committed: None, _held: held, space }, receiver)
    }

    /// Returns a receiver for the position of the entry, which is sent before the entry is applied.
    pub fn committed(&mut self) -> oneshot::Receiver<RaftLogId> {
        let (sender, receiver) = oneshot::channel();
        self.committed = Some(sender);
        receiver
    }
}

impl<T: Send + 'static> openraft::raft::responder::Responder<TypeConfig, T> for Responder<T> {
    fn on_commit(&mut self, at: RaftLogId) {
        if let Some(committed) = self.committed.take() {
            let _ = committed.send(at);
        }
    }

    fn on_complete(self, result: T) {
        // Release the reserved space before responding, because the caller's next write may need it.
        drop(self.space);
        let _ = self.result.send(result);
    }
}

/// The result of applying an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Applied(Applied),
    /// A blank entry or a membership change has no result.
    Internal,
}
