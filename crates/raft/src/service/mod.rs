//! The gRPC service for peers.
//!
//! It listens before Raft starts, because members also talk to each other to bootstrap a cluster. Until Raft
//! is running, it answers Raft calls with `UNAVAILABLE`. Calls from another cluster, or for another member,
//! never reach Raft. `validate` also rejects messages that a correct member would never send.

mod copies;
mod counted;
mod forks;
mod non_members;
mod refusals;
mod snapshot;
mod transfer;
mod validate;

use std::{
    collections::BTreeMap,
    future::{Future, ready},
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use openraft::async_runtime::WatchReceiver;
use quorate_common::{
    env::{Env, Incoming, Moment},
    pb::{convert::to_status, v1},
};
use quorate_identity::Call;
use quorate_store::state::{Applied, Caller};
use quorate_telemetry::trace;
use quorate_transport::{Acceptor, Connections, Limits, Settings};
use quorate_types::{CallOptions, ClusterId, Error, LogId, NodeId, Revision};
use tokio::task::unconstrained;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::ServiceExt;

pub use self::forks::other_history;
pub use self::refusals::Refusals;
use self::{counted::Counted, validate::Validator};
use super::{
    codec,
    envelope::{self, Envelope, request_id, timeout, trace_context},
    health::Health,
    link::pace_response,
    log_store::LogStore,
    members::{MemberStatus, Members, in_progress},
    older_peers,
    peer_clients::{LeaseTime, MESSAGE_BYTES_MAX, PeerClients},
    peers::{Observation, Peers},
    read_lease::{Cause, Position, ReadLeases},
    request_stream::IN_FLIGHT_MAX,
    snapshots::SnapshotStore,
    space::{DiskSpace, Purpose},
    state_machine::Applier,
    types::{Peer, Raft, RaftLogId, VoteRequest},
    wire::{self as pb, peer_server},
};

/// Limits for the peer port. Each member needs one connection to each of the others. Additional connections
/// come from non-members or from members that have just restarted.
pub const LIMITS: Limits =
    Limits { connections_max: 64, bytes_name: "the memory for peers", bytes_max: 4 * MESSAGE_BYTES_MAX };

/// Maximum number of concurrent calls per peer. It is high, because a follower forwards each write in a
/// separate call.
const CALLS_PER_PEER_MAX: u32 = 16 << 10;

/// The answer to a forwarded write is paced if it is larger than this, for example because of previous values.
const UNPACED_ANSWER_BYTES_MAX: usize = 4 << 10;

/// Why a member refuses the calls of its peers during a conflict.
const STANDS_ASIDE: &str = "it stands aside because of a conflict: see its log";

/// Answers the calls that are allowed before Raft runs.
pub trait BootstrapHandler: Send + Sync + 'static {
    /// This member's identity.
    fn identify(&self) -> pb::IdentifyReply;

    /// Durably records that this member is a founding member of a cluster.
    fn found(&self, cluster_id: ClusterId, members: BTreeMap<NodeId, Peer>) -> Result<(), Error>;

    /// Reports a call from a cluster to which this member does not belong. The caller expected one of its own members
    /// at the address `dialled`.
    fn called_by_stranger(&self, call: Call, dialled: &str);
}

/// Answers read index requests from followers.
pub trait ReadIndexHandler: Send + Sync + 'static {
    /// Confirms that this member is the leader, and returns a read index for the member `from`.
    fn confirm_read_index(
        &self,
        from: NodeId,
        request: pb::ReadIndexRequest,
    ) -> impl Future<Output = Result<LogId, Error>> + Send;
}

/// Handles the remaining calls that followers make to the leader, and the calls that check this member's data.
pub trait LeaderHandler: ReadIndexHandler {
    /// Handles a leader's claim that this member had acknowledged the entry `acknowledged`, which
    /// its log does not have. Permanently stops the member if it may have lost the entry. Returns
    /// the answer for the leader.
    fn has_forgotten(&self, acknowledged: RaftLogId) -> Error;

    /// Notes that the leader `from` of `term`, which advertises `address`, lacks entries that this member has committed.
    fn note_contradiction(&self, from: NodeId, address: &str, term: u64);

    /// Asks the leader `from` about its log, and fails if it lacks entries that this member has committed.
    fn compare_log(&self, from: NodeId, address: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns an early committed entry of each recent term.
    fn milestones(&self) -> Vec<LogId>;

    /// Notes that the member `from` has stopped, because it has writes up to `revision` that this cluster has lost.
    fn note_member_ahead(&self, from: NodeId, revision: Revision);

    /// Fails if this member must not take entries from the leader `from`, which advertises `address`.
    fn check_leader(&self, from: NodeId, address: &str) -> Result<(), Error>;

    /// Notes that the leader is handing over, so that this member does not compete with its successor.
    fn expect_successor(&self);

    /// Durably records that this member's state is about to become a copy of the leader's at the log index `index`.
    fn expect_snapshot(&self, index: u64) -> impl Future<Output = Result<(), Error>> + Send;

    /// Compares this member's state with that of the member `from`.
    fn compare_state(
        &self,
        from: NodeId,
        request: pb::CompareRequest,
    ) -> impl Future<Output = Result<pb::Fingerprint, Error>> + Send;

    /// Proposes an encoded command for the member `from`. Never forwards it again.
    fn propose(
        &self,
        from: NodeId,
        request: pb::ProposeRequest,
        options: CallOptions,
    ) -> impl Future<Output = Result<Applied, Error>> + Send;

    /// Assigns an id to a new member, or returns the leader's address.
    fn join(&self, request: pb::JoinRequest) -> impl Future<Output = Result<pb::JoinReply, Error>> + Send;

    /// Changes the membership. Never forwards the request.
    fn change_members(
        &self,
        from: NodeId,
        client: Caller,
        request: v1::ChangeMembersRequest,
        options: CallOptions,
    ) -> impl Future<Output = Result<v1::ChangeMembersResponse, Error>> + Send;

    /// Queries or renews a client lease on behalf of the member `from`.
    fn lease(
        &self,
        from: NodeId,
        client: Caller,
        request: pb::LeaseRequest,
        options: CallOptions,
    ) -> impl Future<Output = Result<LeaseTime, Error>> + Send;
}

/// The parts of a running member needed to serve peer calls.
pub struct PeerContext<L> {
    pub raft: Raft<Applier>,
    pub log: LogStore,
    /// The store for received snapshots.
    pub snapshots: Arc<SnapshotStore>,
    pub space: Arc<DiskSpace>,
    pub members: Arc<Members>,
    /// This member's own connections, which pace large answers.
    pub peer_clients: Arc<PeerClients>,
    pub read_leases: Arc<ReadLeases>,
    pub health: Arc<Health>,
    pub peers: Arc<Peers>,
    /// How long this member refuses to vote for another candidate after hearing from its leader.
    pub promise: Duration,
    /// Before this moment the member must not vote, because a promise that it made to a leader before
    /// restarting may still be in effect.
    pub vote_guard_until: Moment,
    /// Called for each message from a leader.
    pub leader_contact: Box<dyn Fn() + Send + Sync>,
    pub leader: L,
}

impl<L> PeerContext<L> {
    fn promise_ms(&self) -> u64 {
        self.promise.as_millis() as u64
    }

    /// Fails if a member was removed from the cluster. Unknown ids are allowed, because a lagging member must
    /// accept a leader that it does not know yet (Raft thesis, section 4.1).
    fn check_not_removed(&self, id: NodeId) -> Result<(), Error> {
        match self.members.status(id) {
            MemberStatus::Removed => Err(Error::Removed(id)),
            MemberStatus::Member | MemberStatus::Unknown => Ok(()),
        }
    }

    fn check_takes_part(&self) -> Result<(), Status> {
        match self.peers.stands_aside() {
            true => Err(refuse(Error::NotReady(STANDS_ASIDE.to_owned()))),
            false => Ok(()),
        }
    }

    /// Rejects a candidate that cannot be a member, to keep it from raising the term. An unknown candidate is
    /// legitimate only if it was added by an entry that this member has not applied yet. The candidate's log
    /// would contain that entry, so it cannot end before this member's last applied entry.
    fn check_candidate(&self, id: NodeId, request: &VoteRequest) -> Result<(), Error> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        match self.members.status(id) == MemberStatus::Unknown && request.last_log_id < applied {
            true => Err(Error::WrongCluster(format!("{id} is not a member of this cluster"))),
            false => Ok(()),
        }
    }

    /// Returns a validator for messages sent by member `from`.
    fn validator(&self, from: NodeId) -> Validator {
        Validator { from, own_term: self.log.term() }
    }
}

/// Marks a call that only a leader makes.
#[derive(Clone)]
struct FromLeader;

/// A member's peer service.
pub struct PeerService<F, L> {
    pub me: NodeId,
    /// The cluster id. Unset until this member has joined a cluster.
    pub cluster_id: Arc<OnceLock<ClusterId>>,
    pub env: Env,
    /// Handles the calls that do not need Raft.
    pub bootstrap: Arc<F>,
    /// Set once Raft is running.
    pub context: Arc<OnceLock<PeerContext<L>>>,
    pub refusals: Refusals,
    /// Accepts only members with a certificate. If `None`, peers are not authenticated.
    pub tls: Option<Arc<Acceptor>>,
    /// Stops the service and closes its streams.
    pub stop: CancellationToken,
}

impl<F: BootstrapHandler, L: LeaderHandler> PeerService<F, L> {
    /// Answers calls until `stop` is cancelled.
    pub async fn serve(self, connections: Arc<Connections>, incoming: Incoming) {
        let (keepalive, stop) = (self.env.net().keepalive(), self.stop.clone());
        let settings = Settings {
            calls_max: CALLS_PER_PEER_MAX,
            message_bytes_max: MESSAGE_BYTES_MAX,
            ping_interval: keepalive,
            ping_timeout: keepalive,
            pauses: None,
            http1: false,
            tls: self.tls.clone(),
        };
        let (cluster_id, context) = (self.cluster_id.clone(), self.context.clone());
        let members = peer_server::PeerServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let limited = members.clone().max_decoding_message_size(non_members::MESSAGE_BYTES_MAX);
        let members = Counted { service: members, context };
        let service = non_members::Router { cluster_id, members, non_members: limited };
        let service = service.map_response(pace_response);
        quorate_transport::serve(connections, settings, service, incoming, stop).await;
    }

    /// Reads the envelope of a call, and the address that the caller has dialled. Every call passes through here, so
    /// none is accepted from a peer that is too old.
    fn open<'a, T>(&self, request: &'a Request<T>) -> Result<(Envelope, &'a str), Status> {
        let envelope = Envelope::open(request.metadata());
        let envelope = envelope.map_err(|why| self.refusals.refuse(None, Error::Invalid(why)))?;

        let dialled = older_peers::dialled(request.metadata());
        let dialled = dialled.map_err(|error| self.refusals.refuse(Some(envelope), error))?;
        Ok((envelope, dialled))
    }

    /// Reads the envelope of a call, and reports it if it is meant for a member of another cluster.
    fn envelope<T>(&self, request: &Request<T>) -> Result<Envelope, Status> {
        let (envelope, dialled) = self.open(request)?;
        let Envelope { cluster_id, from: caller, to: called } = envelope;
        if cluster_id != 0 && called != 0 && self.cluster_id.get() != Some(&cluster_id) {
            let is_from_leader = request.extensions().get::<FromLeader>().is_some();
            self.bootstrap.called_by_stranger(Call { cluster_id, caller, called, is_from_leader }, dialled);
        }
        Ok(envelope)
    }

    /// Checks that a call is addressed to this member and comes from another one.
    fn addressed<T>(&self, request: &Request<T>) -> Result<Envelope, Status> {
        self.check_addressed(self.envelope(request)?)
    }

    fn check_addressed(&self, envelope: Envelope) -> Result<Envelope, Status> {
        if envelope.to == self.me && envelope.from != self.me {
            return Ok(envelope);
        }
        let Envelope { from, to, .. } = envelope;
        let why = format!("this is member {}, but the call is from member {from} to member {to}", self.me);
        Err(self.refusals.refuse(Some(envelope), Error::WrongCluster(why)))
    }

    /// Checks that a call comes from a member of this cluster. Returns the context and the
    /// envelope.
    fn admit<T>(&self, request: &Request<T>) -> Result<(&PeerContext<L>, Envelope), Status> {
        let (context, envelope) = self.admit_caller(request, self.addressed(request)?)?;
        context.check_takes_part()?;
        Ok((context, envelope))
    }

    /// Like [`admit`](Self::admit), for a call that only a leader makes. Also checks the address that the leader
    /// advertises.
    fn admit_leader<T>(&self, request: &mut Request<T>) -> Result<(&PeerContext<L>, Envelope), Status> {
        request.extensions_mut().insert(FromLeader);
        let (context, caller) = self.admit(request)?;
        let checked = context.leader.check_leader(caller.from, envelope::advertised(request.metadata()));
        checked.map_err(|error| self.refusals.refuse(Some(caller), error))?;
        Ok((context, caller))
    }

    /// Like [`admit`](Self::admit), but also refuses a caller that is a copy of a member (see `copies`).
    fn admit_original<'a, T>(
        &'a self,
        request: &Request<T>,
    ) -> impl Future<Output = Result<(&'a PeerContext<L>, Envelope), Status>> + use<'a, T, F, L> {
        let (admitted, process) = (self.admit(request), older_peers::process(request.metadata()));
        async move {
            let (context, caller) = admitted?;
            let refused = |error| self.refusals.refuse(Some(caller), error);
            context.check_not_a_copy(caller.from, process.map_err(refused)?).await.map_err(refused)?;
            Ok((context, caller))
        }
    }

    fn admit_caller<T>(
        &self,
        request: &Request<T>,
        envelope: Envelope,
    ) -> Result<(&PeerContext<L>, Envelope), Status> {
        let own = self.cluster_id.get();
        let own = own.ok_or_else(|| refuse(Error::NotReady("it has not joined a cluster yet".to_owned())))?;
        if *own != envelope.cluster_id {
            let error = Error::WrongCluster(format!(
                "member {} belongs to cluster {own}, but the caller, member {}, belongs to cluster {}",
                self.me, envelope.from, envelope.cluster_id
            ));
            return Err(self.refusals.refuse(Some(envelope), error));
        }
        let context = running(&self.context)?;
        if let Err(removed) = context.check_not_removed(envelope.from) {
            self.check_called_here(request, envelope)?;
            return Err(self.refusals.refuse(Some(envelope), removed));
        }
        Ok((context, envelope))
    }

    /// Fails if a member has dialled an address that is not this one's. A wrong name can lead to a staging clone, which
    /// has the same ids. What that says about the members must not stop the caller.
    fn check_called_here<T>(&self, request: &Request<T>, caller: Envelope) -> Result<(), Status> {
        let context = running(&self.context)?;
        let (_, dialled) = self.open(request)?;
        if caller.to == 0 || context.has_address(self.me, dialled) {
            return Ok(());
        }

        let why = format!("the call is for {dialled}, which is not the address of this member {}", self.me);
        Err(self.refusals.refuse(Some(caller), Error::WrongCluster(why)))
    }

    /// Decodes a request for a vote or a pre-vote.
    ///
    /// Refuses to vote for one lease period after a restart, because this member may have promised its leader
    /// not to vote just before it stopped (hazard H2 in docs/adr/0002-openraft.md). Leadership
    /// transfers are exempt, because the old leader has given up its lease.
    async fn vote_request(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<(&PeerContext<L>, VoteRequest), Status> {
        let (context, caller) = self.admit_original(&request).await?;
        let is_transfer = request.get_ref().leadership_transfer;
        let request = context.validator(caller.from).vote_request(request.into_inner());
        let mut request = request.map_err(|why| self.refusals.refuse(Some(caller), Error::Invalid(why)))?;
        context
            .check_candidate(caller.from, &request)
            .map_err(|why| self.refusals.refuse(Some(caller), why))?;
        context.peers.record(caller.from, Observation::Campaigned);
        // A transfer releases this member only from its promise to the leader that is handing over. The successor
        // campaigns in the term right after that leader's, so the transfer flag counts only if this member's own vote
        // is from the preceding term.
        let term = request.vote.leader_id.term;
        request.leadership_transfer_from =
            context.log.vote().filter(|own| is_transfer && own.leader_id.term + 1 == term);
        if request.leadership_transfer_from.is_none() && self.env.now() < context.vote_guard_until {
            return Err(Status::unavailable(format!(
                "member {} restarted less than one lease period ago and cannot vote yet",
                self.me
            )));
        }
        Ok((context, request))
    }
}

/// Returns the context, or an error if Raft has not started yet.
fn running<L>(context: &OnceLock<PeerContext<L>>) -> Result<&PeerContext<L>, Status> {
    context.get().ok_or_else(|| refuse(Error::NotReady("it is starting".to_owned())))
}

/// Passes an append to Raft, unless it shows that this member or its leader has lost entries. openraft itself
/// checks the former only on the leader, and only in debug builds (hazard H5 in ADR 0002).
///
/// Entries that do not fit on the disk are refused before Raft sees them, because a failed write would stop
/// this member. The leader resends them. Heartbeats have no entries and always pass. A notice gets no reply.
async fn append<L: LeaderHandler>(
    context: Arc<OnceLock<PeerContext<L>>>,
    me: NodeId,
    from: NodeId,
    address: Arc<str>,
    mut request: pb::AppendRequest,
) -> Result<Option<pb::AppendReply>, Status> {
    let context = running(&context)?;
    context.check_takes_part()?;
    let acknowledged = request.acknowledged.map(RaftLogId::from);
    let pb::AppendRequest { majority_delay_us, is_notice, .. } = request;
    let compared = std::mem::take(&mut request.compared);
    let append = context.validator(from).append(request).map_err(Status::invalid_argument)?;
    context.check_same_history(from, &address, &append, &compared).map_err(refuse)?;
    context.peers.pulse.beat();
    context.health.record_append(append.vote.leader_id.term, from, majority_delay_us);
    if let Some(acknowledged) = acknowledged.filter(|entry| context.log.has_forgotten(*entry, &append.vote)) {
        // An old disk may also have taken writes of its own since, which an append beyond its log cannot show.
        context.leader.compare_log(from, &address).await.map_err(refuse)?;
        return Err(refuse(context.leader.has_forgotten(acknowledged)));
    }
    let (purpose, bytes) = Purpose::of_append(&append);
    let _writing = context.space.accept(purpose, bytes).map_err(|shortage| refuse(shortage.on(me)))?;
    let last = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
    let last = Position { term: append.vote.leader_id.term, index: last.map_or(0, |id| id.index()) };
    let response = context.raft.append_entries(append).await.map_err(fatal)?;
    if response.is_ok() {
        context.read_leases.acknowledge(last);
        (context.leader_contact)();
    }
    Ok((!is_notice).then(|| pb::AppendReply {
        promise_ms: context.promise_ms(),
        low_space: context.space.report().map(Into::into),
        health: Some(context.health.report(&context.peers)),
        takes_notices: true,
        ..codec::append_reply_to_pb(response)
    }))
}

/// Returns the client's request id, and call options with this id and the remaining time.
fn request_options<T>(request: &Request<T>) -> (String, CallOptions) {
    let (id, timeout) = (request_id(request.metadata()), timeout(request.metadata()));
    (id.clone(), CallOptions { request_id: Some(id), timeout, ..CallOptions::default() })
}

/// Converts an error into a status with the reason in its details, which tells the caller that
/// nothing was done.
fn refuse(error: Error) -> Status {
    to_status(&error, "")
}

/// The status returned after Raft has stopped.
fn fatal(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft: {error}"))
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl<F: BootstrapHandler, L: LeaderHandler> peer_server::Peer for PeerService<F, L> {
    type AppendStream = BoxStream<'static, Result<pb::AppendReply, Status>>;
    type ReadIndexStream = BoxStream<'static, Result<pb::ReadIndexReply, Status>>;
    type ConfirmStream = BoxStream<'static, Result<pb::ConfirmReply, Status>>;

    /// Passes appends to Raft in order, without waiting for the earlier ones to be synced. The first failure closes the stream.
    async fn append(&self, mut request: Request<Streaming<pb::AppendRequest>>) -> Answer<Self::AppendStream> {
        let (_, caller) = self.admit_leader(&mut request)?;
        let (me, context, refusals) = (self.me, self.context.clone(), self.refusals.clone());
        let address = Arc::<str>::from(envelope::advertised(request.metadata()));
        let answers = request.into_inner();
        // `unconstrained` turns off tokio's cooperative yielding. If an append yielded before it reached Raft, a
        // later append could overtake it.
        let answers = answers.map_ok(move |request| {
            unconstrained(append(context.clone(), me, caller.from, address.clone(), request))
        });
        let answers = answers.try_buffered(IN_FLIGHT_MAX).try_filter_map(|reply| ready(Ok(reply)));
        let answers = answers.inspect_err(move |status| {
            if status.code() == Code::InvalidArgument {
                refusals.log(Some(caller), status.message());
            }
        });
        Ok(Response::new(answers.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Answer<pb::VoteReply> {
        let (context, request) = self.vote_request(request).await?;
        // openraft grants a vote despite this member's promise if the candidate is the leader that received the
        // promise. But the read leases which that leader has granted still rely on it (hazard H14 in ADR 0002). A
        // pre-vote applies the same rules without that exception, so the request must pass one first.
        if request.leadership_transfer_from.is_none() {
            let trial = context.raft.pre_vote(request.clone()).await.map_err(fatal)?;
            if !trial.vote_granted {
                return Ok(Response::new(trial.into()));
            }
        }
        let response = context.raft.vote(request).await.map_err(fatal)?;
        // Hold back the vote until the read leases that this member has granted have ended. Waiting before Raft's
        // decision would miss a lease that is granted between the wait and the vote.
        if response.vote_granted {
            context.read_leases.outwait_grants(Cause::Vote).await;
        }
        Ok(Response::new(response.into()))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Answer<pb::VoteReply> {
        let (context, request) = self.vote_request(request).await?;
        Ok(Response::new(context.raft.pre_vote(request).await.map_err(fatal)?.into()))
    }

    async fn snapshot(
        &self,
        mut request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Answer<pb::SnapshotReply> {
        let (context, caller) = self.admit_leader(&mut request)?;
        let validator = context.validator(caller.from);
        let address = envelope::advertised(request.metadata()).to_owned();
        snapshot::receive(context, self.me, validator, address, request.into_inner()).await.map(Response::new)
    }

    async fn transfer_leader(&self, request: Request<pb::TransferRequest>) -> Answer<pb::TransferReply> {
        let (context, caller) = self.admit(&request)?;
        let transfer = context.validator(caller.from).transfer(request.into_inner());
        let transfer = transfer.map_err(|why| self.refusals.refuse(Some(caller), Error::Invalid(why)))?;
        let response = transfer::receive(context, self.me, transfer).await.map_err(fatal)?;
        Ok(Response::new(codec::transfer_reply_to_pb(response)))
    }

    async fn read_index(
        &self,
        request: Request<Streaming<pb::ReadIndexRequest>>,
    ) -> Answer<Self::ReadIndexStream> {
        let (_, Envelope { from, .. }) = self.admit_original(&request).await?;
        let context = self.context.clone();
        let answers = request.into_inner().and_then(move |request| {
            let context = context.clone();
            async move {
                let (context, id) = (running(&context)?, request.request_id.clone());
                // The member may have been removed since it opened the stream. This error notifies it.
                context.check_not_removed(from).map_err(refuse)?;
                context.check_takes_part()?;
                let answer = context.leader.confirm_read_index(from, request).await;
                let read_index = answer.map_err(|error| to_status(&error, &id))?;
                Ok(pb::ReadIndexReply { read_index: Some(read_index.into()) })
            }
        });
        Ok(Response::new(answers.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }

    /// Answers without Raft's task, so that no append and no sync can delay a read.
    async fn confirm(
        &self,
        mut request: Request<Streaming<pb::ConfirmRequest>>,
    ) -> Answer<Self::ConfirmStream> {
        let (_, Envelope { from, .. }) = self.admit_leader(&mut request)?;
        let context = self.context.clone();
        let answers = request.into_inner().map(move |request| {
            let (round, context) = (request?.round, running(&context)?);
            context.check_takes_part()?;
            Ok(pb::ConfirmReply { round, voted_term: context.log.term_of_vote_for(from).unwrap_or(0) })
        });
        Ok(Response::new(answers.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }

    async fn borrow_lease(&self, request: Request<pb::BorrowRequest>) -> Answer<pb::BorrowReply> {
        let (context, caller) = self.admit_original(&request).await?;
        let grant = context.read_leases.lend(caller.from, request.get_ref().term).await;
        Ok(Response::new(grant.map_or_else(pb::BorrowReply::default, |grant| pb::BorrowReply {
            duration_us: grant.duration.as_micros() as u64,
            floor: grant.floor.index,
        })))
    }

    async fn recall_lease(&self, request: Request<pb::RecallRequest>) -> Answer<pb::RecallReply> {
        self.admit(&request)?.0.read_leases.void(Cause::Recall);
        Ok(Response::new(pb::RecallReply {}))
    }

    async fn propose(&self, request: Request<pb::ProposeRequest>) -> Answer<pb::ProposeReply> {
        let (context, caller) = self.admit(&request)?;
        let (id, options) = request_options(&request);
        let span = trace_context(request.metadata());
        let applied =
            trace::within(span, context.leader.propose(caller.from, request.into_inner(), options)).await;
        let applied = applied.map_err(|error| to_status(&error, &id))?;
        let reply = pb::ProposeReply { applied: applied.encode(), deduplicated: applied.deduplicated };
        let mut response = Response::new(reply);
        if response.get_ref().applied.len() > UNPACED_ANSWER_BYTES_MAX
            && let Some(link) = context.peer_clients.existing_link(caller.from)
        {
            response.extensions_mut().insert(link);
        }
        Ok(response)
    }

    async fn lease(&self, request: Request<pb::LeaseRequest>) -> Answer<pb::LeaseReply> {
        let (context, caller) = self.admit(&request)?;
        let (id, options) = request_options(&request);
        let answer = context
            .leader
            .lease(caller.from, envelope::client(request.metadata()), request.into_inner(), options)
            .await;
        let LeaseTime { read_index, remaining } = answer.map_err(|error| to_status(&error, &id))?;
        let remaining_ms = remaining.as_millis() as u64;
        Ok(Response::new(pb::LeaseReply { read_index: Some(read_index.into()), remaining_ms }))
    }

    async fn compare_state(&self, request: Request<pb::CompareRequest>) -> Answer<pb::Fingerprint> {
        let (context, caller) = self.admit(&request)?;
        context
            .leader
            .compare_state(caller.from, request.into_inner())
            .await
            .map(Response::new)
            .map_err(refuse)
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Answer<pb::JoinReply> {
        if request.get_ref().member_id == 0 {
            self.open(&request)?;
        } else {
            // The caller may know only the address of this member, not its id.
            let (_, caller) = self.admit_caller(&request, self.envelope(&request)?)?;
            self.check_called_here(&request, caller)?;
        }
        let context = running(&self.context)?;
        if context.peers.stands_aside() {
            // To a replica that joins, `NotReady` would mean that the cluster has lost its quorum.
            return Err(refuse(Error::ChangeRefused(format!("member {}: {STANDS_ASIDE}", self.me))));
        }
        let joined = context.leader.join(request.into_inner()).await;
        // The caller asks again, and logs these reasons if they last.
        let passes = |error: &Error| [Error::NoQuorum, in_progress()].contains(error);
        joined
            .map(Response::new)
            .map_err(|error| if passes(&error) { refuse(error) } else { self.refusals.refuse(None, error) })
    }

    async fn change_members(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Answer<v1::ChangeMembersResponse> {
        let (context, caller) = self.admit(&request)?;
        let (id, options) = request_options(&request);
        let changed = context
            .leader
            .change_members(caller.from, envelope::client(request.metadata()), request.into_inner(), options)
            .await;
        changed.map(Response::new).map_err(|error| to_status(&error, &id))
    }

    async fn locate(&self, request: Request<pb::LocateRequest>) -> Answer<pb::LocateReply> {
        // A starting member asks the peers of its last applied membership, which may have left long ago. So this call
        // must not make a new member at such an address believe that it has lost its data.
        let (caller, _) = self.open(&request)?;
        let (context, _) = self.admit_caller(&request, caller)?;
        self.check_called_here(&request, caller)?;
        context.locate(request.get_ref().member_id).await.map(Response::new).map_err(refuse)
    }

    async fn identify(&self, request: Request<pb::IdentifyRequest>) -> Answer<pb::IdentifyReply> {
        // The caller may know only the address of this member, not its id.
        let caller = self.envelope(&request)?;
        if caller.to != 0 {
            self.check_addressed(caller)?;
        }
        let mut reply = self.bootstrap.identify();
        if let Some(context) = self.context.get() {
            let is_member = self.cluster_id.get() == Some(&caller.cluster_id);
            if is_member {
                self.check_called_here(&request, caller)?;
            }

            reply.lateness_us = context.health.lateness().as_micros() as u64;
            reply.has_disk_room = context.space.has_room.load(Relaxed);
            reply.disk_left = Some(context.space.bytes_left());
            let pb::IdentifyRequest { wants_log, compared_index, lost_revision } = *request.get_ref();
            reply.leader_log = wants_log.then(|| context.leader_log(compared_index)).flatten();
            if let Some(revision) = lost_revision.filter(|_| is_member) {
                context.leader.note_member_ahead(caller.from, revision);
            }
        }
        Ok(Response::new(reply))
    }

    async fn found(&self, request: Request<pb::FoundRequest>) -> Answer<pb::FoundReply> {
        let caller = self.addressed(&request)?;
        let request = request.into_inner();
        let refused = |error| self.refusals.refuse(Some(caller), error);
        let members = codec::nodes_from_pb(request.members);
        let members = members.map_err(|error| refused(error.into()))?;
        if members.keys().next() != Some(&caller.from) {
            let why =
                format!("member {} cannot found the cluster: it does not have the lowest id", caller.from);
            return Err(refused(Error::WrongCluster(why)));
        }
        self.bootstrap.found(request.cluster_id, members).map_err(refused)?;
        Ok(Response::new(pb::FoundReply {}))
    }
}
