//! The APIs of a member's client port: Quorate's gRPC API, etcd's API, plain HTTP, and the pages for operators.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! All of them translate to calls of one [`Node`], so they share its keys, revisions, leases and locks.
//! [`services()`] builds the stack that `quorate-transport` serves:
//!
//! ```text
//!   Pages ─┬─ /livez, /readyz, /metrics                          probes
//!          ├─ /v1/…  JSON ─┐                                     rest
//!          ├─ /v3/…  JSON ─┤                                     etcd::gateway
//!          └─ gRPC ────────┴─▶ RequestService ─▶ Services ─┬─▶ native ─┬─▶ Node
//!                                                          └─▶ etcd ───┘
//! ```
//!
//! # The path of a call
//!
//! 1. [`Pages`] answers probes itself, and turns a JSON request into a gRPC call. A JSON request therefore passes
//!    the same checks as a gRPC call, after a few limits on its size. Requests of web pages are refused (`browser`).
//! 2. [`RequestService`] gives the call an id and a deadline ([`request`]). It identifies the caller, and checks that
//!    the caller may use the method (`access`). The node checks the permissions for keys later.
//! 3. [`Services`] routes the call to a *handler*.
//! 4. The handler converts the message, calls the node, and converts the result back.
//!    [`quorate_common::pb::convert::error`] turns errors into gRPC statuses, including tonic's own refusals
//!    (`refusal`). etcd's clients compare error texts, so [`etcd`] has its own table.
//!
//! The node handles queueing and admission control, and the client handles retries.
//!
//! # Very small and very large messages
//!
//! tonic allocates buffers for every call, and holds each message in memory as a whole. Small gets and puts avoid
//! the buffers by going straight to their handlers (`fast_path`). A large response is read page by page while it is
//! sent (`large`), so a range of a million keys needs little memory. Every other large response is built on one of a
//! few blocking threads, which all APIs share.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

mod access;
mod browser;
pub mod charges;
pub mod context;
mod deadline;
pub mod etcd;
mod fast_path;
mod json_body;
mod large;
mod metadata;
mod native;
mod probes;
mod raw_codec;
mod refusal;
pub mod request;
mod rest;
#[cfg(test)]
mod retry_tests;
mod services;
mod slots;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_common::pb::{
    DESCRIPTORS,
    v1::{
        auth_admin_server::{self, AuthAdminServer},
        auth_server::{self, AuthServer},
        cluster_server::{self, ClusterServer},
        election_server::{self, ElectionServer},
        history_server::{self, HistoryServer},
        kv_server::{self, KvServer},
        lease_server::{self, LeaseServer},
        leased_kv_server::{self, LeasedKvServer},
        lock_server::{self, LockServer},
        maintenance_server::{self, MaintenanceServer},
        session_server::{self, SessionServer},
        watch_server::{self, WatchServer},
    },
};
use quorate_node::{Node, Origin};
use quorate_transport::Connections;
use quorate_types::Limits;
use tonic::{Status, service::Routes};
use tonic_reflection::server::Builder as Reflection;

use self::{context::RpcContext, fast_path::FastPath};
pub use self::{
    probes::{
        calls::Calls,
        checks::{livez, readyz},
        health::HealthSwitch,
        metrics::{ClientPort, render as render_metrics, take as sample_metrics},
        pages::Pages,
        port::ProbePages,
    },
    request::RequestService,
    rest::HttpError,
    services::Services,
};

/// The full names of all services in the package `quorate.v1`.
pub const SERVICES: [&str; 12] = [
    kv_server::SERVICE_NAME,
    lease_server::SERVICE_NAME,
    leased_kv_server::SERVICE_NAME,
    session_server::SERVICE_NAME,
    watch_server::SERVICE_NAME,
    history_server::SERVICE_NAME,
    lock_server::SERVICE_NAME,
    election_server::SERVICE_NAME,
    cluster_server::SERVICE_NAME,
    maintenance_server::SERVICE_NAME,
    auth_server::SERVICE_NAME,
    auth_admin_server::SERVICE_NAME,
];

/// Handles the calls of all [`SERVICES`]. Each service has its own file.
#[derive(Clone)]
pub struct Handlers {
    node: Node,
    /// The client connections, for status reports.
    connections: Arc<Connections>,
    /// The commit of this build, for status reports.
    commit: &'static str,
    /// Counts the calls that arrive on pipelines.
    calls: Arc<Calls>,
}

impl Handlers {
    /// Returns a node handle that acts on behalf of the client that sent `call`.
    fn node(&self, call: &RpcContext) -> Node {
        let origin = call.origin();
        self.node_for(if call.memory().is_in_burst() { Origin::Burst(origin.client()) } else { origin }, call)
    }

    fn node_for(&self, origin: Origin, call: &RpcContext) -> Node {
        self.node.on_behalf_of(origin, call.caller().clone()).audited_as(call.audited())
    }
}

/// The result of a handler.
type Reply<T> = Result<tonic::Response<T>, Status>;

/// The messages of a gRPC stream.
type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Returns the size of the largest message that a service accepts. This can exceed the limit per request,
/// because a pipeline message carries many requests.
pub fn message_bytes_max(limits: &Limits) -> usize {
    limits.request_bytes_max.max(native::pipeline::REQUEST_BYTES_MIN)
}

/// Returns the size of the largest JSON request. Escapes and base64 need more room than protobuf.
fn json_bytes_max(limits: &Limits) -> usize {
    limits.request_bytes_max.saturating_mul(2)
}

/// Creates the services that `node` exposes on `port`: all [`SERVICES`], the etcd API,
/// health, reflection, and the operator pages. The health service initially reports `NOT_SERVING`.
pub fn services(
    node: &Node,
    port: ClientPort,
) -> BoxFuture<'_, (Pages<RequestService<Services>>, HealthSwitch)> {
    Box::pin(async move {
        let bytes_max = node.limits().request_bytes_max;
        let handlers = Handlers {
            node: node.clone(),
            connections: port.connections.clone(),
            commit: port.commit,
            calls: port.calls.clone(),
        };
        let (health, health_service) = HealthSwitch::new(node).await;
        let others = Routes::new(health_service.max_decoding_message_size(bytes_max))
            .add_service(LeaseServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(LeasedKvServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(SessionServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(WatchServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(HistoryServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(LockServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(ElectionServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(AuthServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(AuthAdminServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(ClusterServer::new(handlers.clone()).max_decoding_message_size(bytes_max))
            .add_service(MaintenanceServer::new(handlers.clone()).max_decoding_message_size(bytes_max));
        let etcd = etcd::Etcd::new(node);
        let others = etcd.add_to(others);
        let kv = KvServer::new(handlers.clone()).max_decoding_message_size(message_bytes_max(node.limits()));
        let (kv, etcd_kv) =
            (FastPath::new(kv, handlers, bytes_max), FastPath::new(etcd.kv(), etcd.clone(), bytes_max));
        let others = add_reflection(others, bytes_max).prepare();
        let services = Services { kv, etcd: etcd.clone(), etcd_kv, others };
        let grpc = RequestService::new(node.config(), services).counting(port.calls.clone()).guarded_by(node);
        (Pages { grpc, node: node.clone(), port, etcd }, health)
    })
}

/// Adds both versions of server reflection, since many tools support only the older one.
fn add_reflection(routes: Routes, bytes_max: usize) -> Routes {
    const VALID: &str = "the compiled-in descriptors are valid";
    let builder = || {
        let health = "grpc.health.v1.Health";
        SERVICES.iter().chain(&etcd::SERVICES).chain([&health]).fold(
            Reflection::configure()
                .register_encoded_file_descriptor_set(DESCRIPTORS)
                .register_encoded_file_descriptor_set(quorate_etcd_proto::DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET),
            |builder, name| builder.with_service_name(*name),
        )
    };
    routes
        .add_service(builder().build_v1().expect(VALID).max_decoding_message_size(bytes_max))
        .add_service(builder().build_v1alpha().expect(VALID).max_decoding_message_size(bytes_max))
}
