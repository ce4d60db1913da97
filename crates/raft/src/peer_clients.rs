//! Peer clients. There is one HTTP/2 connection to each peer, shared by all calls.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use prost::Message;
use quorate_common::{
    env::{Dialer, Net},
    pb::{
        convert::{RequestKind, from_status},
        v1,
    },
};
use quorate_store::state::{Applied, Caller};
use quorate_types::{ClusterId, Error, LogId, NodeId, input::Address, phrases};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Request, Response, Status, metadata::AsciiMetadataValue};

use crate::{
    codec,
    envelope::{
        Envelope, with_advertised, with_client, with_process, with_request_id, with_timeout, with_trace,
    },
    link::{Link, PacedChannel, Pacing},
    members::Members,
    request_stream::RequestStream,
    traffic::{PeerChannel, PeerTraffic, Traffic},
    types::{Peer, RaftLogId},
    wire::{self as pb, peer_client::PeerClient as GrpcClient},
};

/// The maximum size of a peer message. It is far above the batch size limit, so that an entry holding
/// the largest request always fits.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The heartbeat interval that clients assume unless they are given one.
const HEARTBEAT: Duration = Duration::from_millis(50);

/// The least time between two connections to an address that leads to the wrong process.
const REDIAL_INTERVAL: Duration = Duration::from_millis(250);

/// A member's clients for all of its peers.
pub struct PeerClients {
    me: NodeId,
    /// The random number that tells this process from copies of the same member.
    process: u64,
    /// The peer address that this member advertises.
    own_addr: Option<AsciiMetadataValue>,
    cluster_id: ClusterId,
    net: Arc<dyn Net>,
    /// Addresses that replace the published ones, for members behind a proxy or address
    /// translation.
    dial_overrides: BTreeMap<NodeId, String>,
    members: Arc<Members>,
    links: Mutex<BTreeMap<NodeId, Dialled>>,
    pacing: Pacing,
    /// The last entry that each peer acknowledged to this leader, and the term in which it did so.
    acknowledged: Mutex<BTreeMap<NodeId, (u64, RaftLogId)>>,
    removed: watch::Sender<bool>,
    traffic: Traffic,
}

/// The connection to a member's address.
struct Dialled {
    addr: String,
    link: Arc<Link>,
    at: Instant,
    dialer: Arc<Dialer>,
}

#[derive(Clone)]
pub struct PeerClient {
    /// The client for small messages. See [`PeerClient::paced`] for large ones.
    pub grpc: GrpcClient<PeerChannel>,
    pub link: Arc<Link>,
    own_process: u64,
    own_addr: Option<AsciiMetadataValue>,
    removed: watch::Sender<bool>,
}

impl PeerClients {
    /// Creates the clients. They connect when they are first used.
    pub fn new(
        me: NodeId,
        cluster_id: ClusterId,
        net: Arc<dyn Net>,
        dial_overrides: BTreeMap<NodeId, String>,
    ) -> PeerClients {
        let pacing = Pacing { heartbeat: HEARTBEAT, origin: Instant::now() };
        let (links, acknowledged) = (Mutex::default(), Mutex::default());
        let (members, removed, traffic) = (Arc::default(), watch::Sender::default(), Traffic::default());
        PeerClients {
            me,
            process: 0,
            own_addr: None,
            cluster_id,
            net,
            dial_overrides,
            members,
            links,
            pacing,
            acknowledged,
            removed,
            traffic,
        }
    }

    /// Creates clients whose calls name no sender and no cluster, to find out who answers at an address. A member of
    /// another cluster could conclude from a named call that it has lost its data.
    pub fn anonymous(net: Arc<dyn Net>, dial_overrides: BTreeMap<NodeId, String>) -> PeerClients {
        PeerClients::new(0, 0, net, dial_overrides)
    }

    /// Makes the clients pace large messages so that heartbeats are answered within `heartbeat`.
    pub fn with_heartbeat(self, heartbeat: Duration) -> PeerClients {
        PeerClients { pacing: Pacing { heartbeat, ..self.pacing }, ..self }
    }

    /// Makes the clients identify their sender. Calls that count toward a quorum carry `process`, and the calls that
    /// this member makes as the leader carry `own_addr`.
    pub fn with_process(self, process: u64, own_addr: &str) -> PeerClients {
        PeerClients { process, own_addr: own_addr.parse().ok(), ..self }
    }

    /// Makes the clients look up current addresses in `members`. The address that openraft passes can be
    /// stale, because it dates from when replication to that member started.
    pub fn with_members(self, members: Arc<Members>) -> PeerClients {
        PeerClients { members, ..self }
    }

    /// Returns the client for the member `target`. `addr` is the fallback if no newer address is known.
    ///
    /// # Errors
    /// [`Error::Connection`] if the address is malformed. The member is then as unreachable as one that is down, until
    /// its address is corrected.
    pub fn to(&self, target: NodeId, addr: &str) -> Result<PeerClient, Error> {
        self.client(target, addr, |dialled, meant_for| self.link(target, dialled, meant_for))
    }

    /// Like [`PeerClients::to`], but the client has a connection of its own, on which no other message delays its calls.
    pub fn on_new_connection(&self, target: NodeId, addr: &str) -> Result<PeerClient, Error> {
        self.client(target, addr, |dialled, meant_for| {
            Ok(self.new_link(target, self.dialer(target, dialled)?, meant_for))
        })
    }

    /// Builds a client. `link` gets the address to dial, and the address that the member advertises.
    fn client(
        &self,
        target: NodeId,
        addr: &str,
        link: impl FnOnce(&str, &str) -> Result<Arc<Link>, Error>,
    ) -> Result<PeerClient, Error> {
        let newest = self.members.peer_addr(target);
        let addr = newest.as_deref().unwrap_or(addr);
        let link = link(self.dial_overrides.get(&target).map_or(addr, String::as_str), addr)?;

        let grpc = GrpcClient::new(link.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let (own_process, own_addr) = (self.process, self.own_addr.clone());
        Ok(PeerClient { grpc, link, own_process, own_addr, removed: self.removed.clone() })
    }

    /// Returns the link to a member, if this member has called it before.
    pub fn existing_link(&self, target: NodeId) -> Option<Arc<Link>> {
        self.links.lock().get(&target).map(|dialled| dialled.link.clone())
    }

    /// Returns the traffic with each other member.
    pub fn traffic(&self) -> Vec<(NodeId, Arc<PeerTraffic>)> {
        self.traffic.all(&self.members, self.me)
    }

    /// Returns the traffic with the sender of a call.
    pub fn traffic_from(&self, sender: NodeId) -> Option<Arc<PeerTraffic>> {
        self.traffic.with_caller(sender)
    }

    /// Whether `address` is the peer address that this member advertises.
    pub fn advertises(&self, address: &str) -> bool {
        self.own_addr.as_ref().is_some_and(|own| own == address)
    }

    /// Becomes true when a peer reports that this member was removed from the cluster.
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Records that a member has acknowledged `entry`, and everything before it, to this member as
    /// the leader of `term`.
    pub fn record_acknowledged(&self, member: NodeId, term: u64, entry: RaftLogId) {
        let mut known = self.acknowledged.lock();
        let known = known.entry(member).or_insert((term, entry));
        *known = (*known).max((term, entry));
    }

    /// The last entry that a member has acknowledged to this member as the leader of `term`.
    pub fn last_acknowledged(&self, member: NodeId, term: u64) -> Option<RaftLogId> {
        let known = self.acknowledged.lock();
        known.get(&member).filter(|(in_term, _)| *in_term == term).map(|(_, entry)| *entry)
    }

    /// Returns the link to `target` at `addr`, and creates it if necessary. `meant_for` is the address that the
    /// member advertises. It differs from `addr` if a dial override applies.
    fn link(&self, target: NodeId, addr: &str, meant_for: &str) -> Result<Arc<Link>, Error> {
        let mut links = self.links.lock();
        let dialer = match links.get(&target).filter(|known| known.addr == addr) {
            Some(known) if known.link.is_misdirected() && known.at.elapsed() >= REDIAL_INTERVAL => {
                known.dialer.try_another();
                known.dialer.clone()
            }
            Some(known) => return Ok(known.link.clone()),
            None => self.dialer(target, addr)?,
        };
        let link = self.new_link(target, dialer.clone(), meant_for);
        links.insert(
            target,
            Dialled { addr: addr.to_owned(), link: link.clone(), at: Instant::now(), dialer },
        );
        Ok(link)
    }

    fn dialer(&self, target: NodeId, addr: &str) -> Result<Arc<Dialer>, Error> {
        let unreachable =
            |why| Error::Connection { endpoint: format!("member {target}"), why, maybe_committed: false };
        Dialer::new(self.net.clone(), &Address::tidy(addr)).map_err(unreachable)
    }

    fn new_link(&self, target: NodeId, dialer: Arc<Dialer>, meant_for: &str) -> Arc<Link> {
        let envelope = Envelope { cluster_id: self.cluster_id, from: self.me, to: target };
        let meant_for = Address::tidy(meant_for).parse().ok();
        let channel = PeerChannel::new(dialer.channel(), self.traffic.with(target), meant_for);
        Link::new(channel, envelope, self.pacing)
    }
}

impl PeerClient {
    /// Creates a request addressed to this peer from a message or a stream of messages.
    pub fn request<T>(&self, message: T) -> Request<T> {
        self.link.envelope.wrap(message)
    }

    /// Creates a request that the peer accepts only from the process at this member's address.
    pub fn checked_request<T>(&self, message: T) -> Request<T> {
        with_process(self.request(message), self.own_process)
    }

    /// Creates a request with entries or a snapshot, which says where this leader runs.
    pub fn leader_request<T>(&self, message: T) -> Request<T> {
        with_advertised(self.request(message), self.own_addr.as_ref())
    }

    /// Returns a client for messages that may be large enough to delay heartbeats.
    pub fn paced(&self) -> GrpcClient<PacedChannel> {
        GrpcClient::new(PacedChannel::new(self.link.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub async fn read_index(
        &self,
        stream: &mut ReadIndexStream,
        request: pb::ReadIndexRequest,
    ) -> Result<LogId, Error> {
        let open = async |requests| self.grpc.clone().read_index(self.checked_request(requests)).await;
        let reply = stream.send(request, open).await;
        let reply = self.answered(reply, RequestKind::Read)?;
        self.required("read_index", reply.read_index)
    }

    /// Asks the leader for the rest of its lease.
    pub async fn borrow_lease(&mut self, request: pb::BorrowRequest) -> Result<pb::BorrowReply, Error> {
        let request = self.checked_request(request);
        let reply = self.grpc.borrow_lease(request).await;
        self.answered(reply, RequestKind::Read).map(Response::into_inner)
    }

    /// Makes the peer give up the lease that it has borrowed.
    pub async fn recall_lease(&mut self) -> Result<(), Error> {
        let request = self.request(pb::RecallRequest {});
        let reply = self.grpc.recall_lease(request).await;
        self.answered(reply, RequestKind::Read).map(drop)
    }

    /// Forwards an encoded command to the leader, which proposes it unless the timeout `left` has
    /// already expired.
    pub async fn propose(
        &mut self,
        request: pb::ProposeRequest,
        request_id: &str,
        left: Duration,
    ) -> Result<Applied, Error> {
        let bytes = request.encoded_len();
        let request = with_trace(with_request_id(self.request(request), request_id));
        // The leader gets a slightly shorter timeout, so that its answer arrives in time.
        let request = with_timeout(request, left.mul_f64(0.9));
        let reply = self.paced().propose(request).await;
        let pb::ProposeReply { applied, deduplicated } =
            self.answered(reply, RequestKind::Write)?.into_inner();
        self.link.answered(bytes);
        let applied = Applied::decode(&applied).map_err(|error| Error::UnknownOutcome(error.to_string()))?;
        Ok(Applied { deduplicated, ..applied })
    }

    /// Asks the leader for the remaining time of a client's lease, or renews it.
    pub async fn lease(
        &mut self,
        request: pb::LeaseRequest,
        client: &Caller,
        request_id: &str,
    ) -> Result<LeaseTime, Error> {
        let request = with_request_id(self.request(request), request_id);
        let reply = self.grpc.lease(with_client(request, client)).await;
        let reply = self.answered(reply, RequestKind::Read)?.into_inner();
        let read_index = self.required("read_index", reply.read_index)?;
        Ok(LeaseTime { read_index, remaining: Duration::from_millis(reply.remaining_ms) })
    }

    pub async fn compare_state(&self, request: pb::CompareRequest) -> Result<pb::Fingerprint, Error> {
        let reply = self.paced().compare_state(self.request(request)).await;
        self.answered(reply, RequestKind::Read).map(Response::into_inner)
    }

    /// Asks which process the peer finds at the address of the member `member_id`.
    /// Fails with [`Error::Removed`] if the peer knows this member as removed.
    pub async fn locate(&mut self, member_id: NodeId) -> Result<pb::LocateReply, Error> {
        let request = self.request(pb::LocateRequest { member_id });
        let reply = self.grpc.locate(request).await;
        reply.map(Response::into_inner).map_err(|status| self.note_failure(&status, RequestKind::Read))
    }

    pub async fn identify(&mut self, request: pb::IdentifyRequest) -> Result<pb::IdentifyReply, Error> {
        let request = self.request(request);
        let reply = self.grpc.identify(request).await;
        let peer = reply.map_err(|status| self.failed_first_call(&status))?.into_inner();

        if peer.cluster_id == self.link.envelope.cluster_id {
            self.link.process.store(peer.process, Relaxed);
        } else {
            self.link.mark_misdirected();
        }
        Ok(peer)
    }

    /// Makes the peer a founding member of `cluster_id`.
    pub async fn found(
        &mut self,
        cluster_id: ClusterId,
        members: &BTreeMap<NodeId, Peer>,
    ) -> Result<(), Error> {
        let message = pb::FoundRequest { cluster_id, members: codec::nodes_to_pb(members) };
        let request = self.request(message);
        let reply = self.grpc.found(request).await;
        self.answered(reply, RequestKind::Read).map(drop)
    }

    /// Asks to join the cluster, or announces the addresses of an existing member.
    pub async fn join(&mut self, request: pb::JoinRequest) -> Result<pb::JoinReply, Error> {
        let request = self.request(request);
        let reply = self.grpc.join(request).await;
        reply.map(Response::into_inner).map_err(|status| self.failed_first_call(&status))
    }

    /// Requests a membership change. The peer must be the leader.
    pub async fn change_members(
        &mut self,
        request: v1::ChangeMembersRequest,
        client: &Caller,
        request_id: &str,
        left: Duration,
    ) -> Result<v1::ChangeMembersResponse, Error> {
        let request = with_timeout(with_request_id(self.request(request), request_id), left.mul_f64(0.9));
        let reply = self.grpc.change_members(with_client(request, client)).await;
        self.answered(reply, RequestKind::Write).map(Response::into_inner)
    }

    fn answered<T>(&self, reply: Result<T, Status>, kind: RequestKind) -> Result<T, Error> {
        reply.map_err(|status| self.failed(&status, kind))
    }

    /// Converts the status of a failed call. If this member has been removed from the cluster, the error says that it has
    /// stopped, so that the request that it was serving can go to another member.
    pub fn failed(&self, status: &Status, kind: RequestKind) -> Error {
        match self.note_failure(status, kind) {
            removed if removed == Error::Removed(self.link.envelope.from) => {
                Error::Stopped(removed.to_string())
            }
            error => error,
        }
    }

    /// Like [`PeerClient::failed`], for the calls that begin a contact. Every peer port knows them, so an address that
    /// does not is wrong.
    fn failed_first_call(&self, status: &Status) -> Error {
        let error = self.failed(status, RequestKind::Read);
        if status.code() != Code::Unimplemented && !phrases::is_unknown_metadata(&error) {
            return error;
        }

        self.link.mark_misdirected();
        Error::Connection {
            endpoint: format!("member {}", self.link.envelope.to),
            why: "it is a client port, or another program's: give the member's peer address".to_owned(),
            maybe_committed: false,
        }
    }

    /// Notes what a failed call says about the connection and about this member, and returns the peer's error.
    fn note_failure(&self, status: &Status, kind: RequestKind) -> Error {
        let error = from_status(status, &format!("member {}", self.link.envelope.to), kind);
        if matches!(error, Error::WrongCluster(_)) {
            self.link.mark_misdirected();
        }
        if error == Error::Removed(self.link.envelope.from) {
            self.removed.send_replace(true);
        }
        error
    }

    fn required(&self, field: &str, id: Option<pb::LogId>) -> Result<LogId, Error> {
        let missing = || Error::Protocol(format!("member {}'s reply has no {field}", self.link.envelope.to));
        id.map(LogId::from).ok_or_else(missing)
    }
}

/// The remaining time of a client lease, according to the leader.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTime {
    /// The leader's term, and the last entry that it has applied. A member must apply that entry before it
    /// reads the lease's other fields or its keys.
    pub read_index: LogId,
    /// The remaining time. After a renewal, this is the full time to live, counted from the start
    /// of the call.
    pub remaining: Duration,
}

/// A stream of read index requests to one leader.
pub type ReadIndexStream = RequestStream<pb::ReadIndexRequest, pb::ReadIndexReply>;

#[cfg(test)]
mod tests {
    use quorate_common::{env::Env, pb::convert::to_status};

    use super::*;

    #[tokio::test]
    async fn a_member_that_learns_of_its_removal_from_a_forwarded_call_lets_the_client_retry() {
        let clients = PeerClients::new(3, 7, Env::real().net(), BTreeMap::new());
        let leader = clients.to(1, "127.0.0.1:1").unwrap();
        let error = leader.failed(&to_status(&Error::Removed(3), ""), RequestKind::Write);
        assert!(matches!(error, Error::Stopped(_)), "{error:?}");
        assert!(*clients.removal().borrow());
    }

    #[tokio::test]
    async fn a_member_with_a_malformed_address_is_unreachable() {
        let clients = PeerClients::new(3, 7, Env::real().net(), BTreeMap::new());
        let error = clients.to(1, "no address").err().expect("no client");
        assert!(matches!(error, Error::Connection { maybe_committed: false, .. }), "{error:?}");
    }
}
