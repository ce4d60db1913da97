//! The etcd v3 API, which lets existing etcd clients use Quorate.
//!
//! The services translate this API into calls to the same [`Node`] that serves `quorate.v1`, so
//! both APIs see the same keys, revisions and leases. `error` maps Quorate's errors to etcd's.
//! `gate` applies the metadata that etcd reads. `call` parses the metadata that lets an etcd client choose a
//! read level, a session and guards.
//! docs/etcd.md lists the main differences from etcd. These are the smaller ones:
//!
//! - `RangeStream` can continue for a minute after its revision is compacted. With a sort target but no sort order,
//!   the result is one message of at most 16 MiB.
//! - A `Txn` with only compares is linearizable. If a put with `ignore_value` names a missing key and a missing
//!   lease, the error reports the key, as in etcd 3.5.
//! - `Compact` can succeed twice for one revision, if that is 0 or 1, or if the requests are concurrent.
//! - A member that is short of memory ends `Watch` streams with `UNAVAILABLE` or `INTERNAL`. Progress is reported
//!   after `watch_progress_interval` without an event.
//! - Waiters in `Lock` and `Campaign` outlast a leader change. A waiter whose call fails leaves the queue, even if
//!   its member dies. Both calls return the key's create revision in the metadata `quorate-fencing-token`.
//! - A member's name is its Quorate id. Members can be changed just after a start, and a learner can be added while a
//!   member is down. `MemberUpdate` keeps one peer URL, at which a running member must already respond.
//! - `Status` has Quorate's version in the metadata `quorate-version`. An alarm also applies to native clients. A
//!   member serves during `Defragment`, and computes one hash at a time.
//! - Tokens stay valid when roles change. Root can set a password for a user who has none. `AuthEnable` needs a user
//!   with the role `root` and a password, unless the member accepts client certificates. A lease without keys belongs
//!   to the user who granted it.
//! - With `WithRequireLeader`, new calls fail after four election timeouts without a leader, and at least 1 s.
//!   Streams end 3 to 4 s later, so they survive an election.
//! - After an unknown outcome, only these calls get `UNAVAILABLE`: `LeaseRevoke`, `LeaseKeepAlive`, `LeaseGrant`
//!   without an id, `Resign`, `Compact` and `Alarm`.
//! - With gzip, limits apply to the decompressed request. Responses are not compressed.
//! - Requests that would crash etcd, such as an unknown sort target, fail with `INVALID_ARGUMENT`.

mod auth;
mod call;
mod cluster;
mod convert;
mod election;
mod error;
mod gate;
pub mod gateway;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod queue;
mod snapshot;
mod txn;
mod watch;

use quorate_etcd_proto::{etcdserverpb as pb, mvccpb, v3electionpb, v3lockpb};
use quorate_node::{Node, Origin};
use quorate_store::state::Need;
use quorate_types::{CallOptions, Error, Header, NodeId};
use tonic::service::Routes;

use self::{
    call::EtcdCall,
    pb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
    },
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
pub use self::{
    call::METADATA,
    error::EtcdError,
    gate::{refusal, serves},
};

/// The etcd release that this API corresponds to. Clients use it for feature detection: Kubernetes,
/// for example, checks it before requesting watch progress.
const VERSION: &str = "3.6.5";

/// The path prefix of [`KvService`].
pub const KV_PATH: &str = "/etcdserverpb.KV/";

/// The unary calls that wait for other clients: to release a lock, to resign, or to take their large answers. Only
/// the client's own deadline applies to such a wait.
const WAITING: [&str; 5] = [
    "/v3lockpb.Lock/Lock",
    "/v3electionpb.Election/Campaign",
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
];

/// The full names of all services.
pub const SERVICES: [&str; 8] = [
    kv_server::SERVICE_NAME,
    pb::watch_server::SERVICE_NAME,
    pb::lease_server::SERVICE_NAME,
    pb::cluster_server::SERVICE_NAME,
    pb::maintenance_server::SERVICE_NAME,
    pb::auth_server::SERVICE_NAME,
    v3lockpb::lock_server::SERVICE_NAME,
    v3electionpb::election_server::SERVICE_NAME,
];

/// `etcdserverpb.KV`.
pub type KvService = KvServer<Etcd>;

/// Returns whether the call to `path` may wait for other clients.
pub fn waits(path: &str) -> bool {
    WAITING.contains(&path)
}

/// Handles the calls of all [`SERVICES`]. Each service has its own file.
#[derive(Clone)]
pub struct Etcd {
    node: Node,
}

impl Etcd {
    pub fn new(node: &Node) -> Etcd {
        Etcd { node: node.clone() }
    }

    /// Creates the `etcdserverpb.KV` service, which receives most of the calls.
    pub fn kv(&self) -> KvService {
        KvServer::new(self.clone()).max_decoding_message_size(self.node.limits().request_bytes_max)
    }

    /// Adds every etcd service except `KV` to `routes`.
    pub fn add_to(&self, routes: Routes) -> Routes {
        let bytes_max = self.node.limits().request_bytes_max;
        routes
            .add_service(WatchServer::new(self.clone()).max_decoding_message_size(bytes_max))
            .add_service(LeaseServer::new(self.clone()).max_decoding_message_size(bytes_max))
            .add_service(ClusterServer::new(self.clone()).max_decoding_message_size(bytes_max))
            .add_service(MaintenanceServer::new(self.clone()).max_decoding_message_size(bytes_max))
            .add_service(AuthServer::new(self.clone()).max_decoding_message_size(bytes_max))
            .add_service(LockServer::new(self.clone()).max_decoding_message_size(bytes_max))
            .add_service(ElectionServer::new(self.clone()).max_decoding_message_size(bytes_max))
    }

    /// Returns a node handle that acts on behalf of the client that sent `call`.
    fn node(&self, call: &EtcdCall) -> Node {
        let EtcdCall { context, .. } = call;
        let origin = Origin::EtcdClient(context.origin().client());
        self.node.on_behalf_of(origin, context.caller().clone()).audited_as(context.audited())
    }

    /// Returns a header with this member's current revision and term.
    fn header(&self) -> pb::ResponseHeader {
        header(&self.node.header(""))
    }

    /// Converts a member's id to the one that etcd clients see, or back. etcd tools expect large
    /// ids that differ between clusters.
    fn member_id(&self, id: NodeId) -> u64 {
        id ^ self.node.header("").cluster_id
    }

    /// Waits until this member has applied everything that was committed when the call arrived.
    async fn catch_up(&self, call: &EtcdCall, options: CallOptions) -> Result<(), Error> {
        let node = self.node(call).without_failover();
        node.read_auth(options).await?;
        node.check(Need::Identity)
    }
}

fn header(header: &Header) -> pb::ResponseHeader {
    pb::ResponseHeader {
        cluster_id: header.cluster_id,
        member_id: header.member_id ^ header.cluster_id,
        revision: header.revision as i64,
        raft_term: header.term,
    }
}
