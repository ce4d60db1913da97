//! Makes the calls that stay open, through each API.

use base64::{Engine, prelude::BASE64_STANDARD};
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use prost::Message;
use quorate::{Range, Watch};
use quorate_client::pb::v1::{self, lease_client::LeaseClient};
use quorate_etcd_proto::{etcdserverpb, v3electionpb, v3lockpb};
use serde_json::json;
use tonic::{Status, body::Body, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;
use tower::ServiceExt;

use super::*;
use crate::support::{self, NEVER};

/// A call that does not end by itself.
#[derive(Clone, Copy, Debug)]
pub enum Lasting {
    /// A read that waits for a revision in the far future.
    Read,
    KeepAlive,
    EtcdKeepAlive,
    Pipeline,
    Watch,
    EtcdWatch,
    Observe,
    EtcdObserve,
    Acquire,
    Campaign,
    EtcdLock,
    EtcdCampaign,
    HttpLock,
    HttpPoll,
    GatewayLock,
    GatewayWatch,
}

/// How a call reaches the member.
#[derive(Clone)]
pub enum Link {
    Http2(Channel),
    /// A new connection to this address.
    Http1(String),
}

/// The client that makes a call.
#[derive(Clone, Copy)]
pub struct Caller {
    /// The name of the lock, the election or the watched key.
    pub name: &'static str,
    /// The caller's lease. Over HTTP, the id of the request is derived from it.
    pub lease: LeaseId,
}

impl Lasting {
    /// Whether the call joins the queue of a lock or an election.
    pub fn is_waiter(self) -> bool {
        use Lasting::*;
        matches!(self, Acquire | Campaign | EtcdLock | EtcdCampaign | HttpLock | GatewayLock)
    }

    /// Makes the call, and reads its responses. Returns `Ok` if it ends without an error, and otherwise the error's text.
    pub async fn run(self, link: Link, Caller { name, lease }: Caller) -> Result<(), String> {
        let encoded = BASE64_STANDARD.encode(name);
        let wait_ms = NEVER.as_millis() as u64;

        let (method, path, body) = match self {
            Lasting::HttpLock => {
                let body = json!({ "id": format!("{lease:016}"), "ttl_ms": wait_ms, "wait_ms": wait_ms });
                ("POST", format!("/v1/locks/{name}"), body.to_string())
            }
            Lasting::HttpPoll => {
                ("GET", format!("/v1/watch/{name}?after_revision=1&wait_ms={wait_ms}"), String::new())
            }
            Lasting::GatewayLock => {
                ("POST", "/v3/lock/lock".to_owned(), json!({ "name": encoded, "lease": lease }).to_string())
            }
            Lasting::GatewayWatch => {
                ("POST", "/v3/watch".to_owned(), json!({ "create_request": { "key": encoded } }).to_string())
            }
            _ => {
                let Link::Http2(channel) = link else { panic!("{self:?} needs HTTP/2") };
                return self
                    .run_grpc(channel, name, lease)
                    .await
                    .map_err(|status| status.message().to_owned());
            }
        };

        let (status, text) = match link {
            Link::Http1(addr) => {
                support::http::send(&addr, method, &path, &body).await.map_err(|it| it.to_string())?
            }
            Link::Http2(channel) => send_over_http2(channel, method, &path, body).await,
        };
        if status == 200 { Ok(()) } else { Err(text) }
    }

    async fn run_grpc(self, channel: Channel, name: &'static str, lease: LeaseId) -> Result<(), Status> {
        let call = |path| Call { channel, path };
        let keys = KeyRange::key(name);
        let (name, etcd_lease) = (name.into(), lease as i64);

        match self {
            Lasting::Read => {
                let level = v1::Level::Session.into();
                let consistency = v1::Consistency { level, min_revision: 1 << 40, ..Default::default() };
                let request =
                    v1::RangeRequest { query: Some(Range::new(keys).into()), consistency: Some(consistency) };
                call("/quorate.v1.Kv/Range").send(request).await
            }
            Lasting::KeepAlive => {
                call("/quorate.v1.Lease/KeepAlive").stream(v1::LeaseKeepAliveRequest { id: lease }).await
            }
            Lasting::EtcdKeepAlive => {
                let request = etcdserverpb::LeaseKeepAliveRequest { id: etcd_lease };
                call("/etcdserverpb.Lease/LeaseKeepAlive").stream(request).await
            }
            Lasting::Pipeline => {
                let calls = vec![v1::PipelineCall { id: 1, ..Default::default() }];
                call("/quorate.v1.Kv/Pipeline").stream(v1::PipelineRequest { calls }).await
            }
            Lasting::Watch => {
                let request = Some(v1::watch_request::Request::Create(Watch::new(keys).into()));
                call("/quorate.v1.Watch/Watch").stream(v1::WatchRequest { request }).await
            }
            Lasting::EtcdWatch => {
                let create = etcdserverpb::WatchCreateRequest { key: name, ..Default::default() };
                let request_union = Some(etcdserverpb::watch_request::RequestUnion::CreateRequest(create));
                call("/etcdserverpb.Watch/Watch").stream(etcdserverpb::WatchRequest { request_union }).await
            }
            Lasting::Observe => {
                call("/quorate.v1.Election/Observe")
                    .send(v1::ObserveRequest { name, ..Default::default() })
                    .await
            }
            Lasting::EtcdObserve => {
                call("/v3electionpb.Election/Observe").send(v3electionpb::LeaderRequest { name }).await
            }
            Lasting::Acquire => {
                let request = v1::LockAcquireRequest { name, session_id: lease, ..Default::default() };
                call("/quorate.v1.Lock/Acquire").send(request).await
            }
            Lasting::Campaign => {
                let request = v1::CampaignRequest { name, session_id: lease, value: "v".into() };
                call("/quorate.v1.Election/Campaign").send(request).await
            }
            Lasting::EtcdLock => {
                call("/v3lockpb.Lock/Lock").send(v3lockpb::LockRequest { name, lease: etcd_lease }).await
            }
            Lasting::EtcdCampaign => {
                let request = v3electionpb::CampaignRequest { name, lease: etcd_lease, value: "v".into() };
                call("/v3electionpb.Election/Campaign").send(request).await
            }
            _ => unreachable!("{self:?} is not a gRPC call"),
        }
    }
}

/// A gRPC call whose responses are not decoded.
struct Call {
    channel: Channel,
    path: &'static str,
}

impl Call {
    /// Sends the call's only request.
    async fn send<M: Message + 'static>(self, request: M) -> Result<(), Status> {
        self.run(request, 1).await
    }

    /// Sends one request, and keeps the stream of requests open.
    async fn stream<M: Message + 'static>(self, request: M) -> Result<(), Status> {
        self.run(request, usize::MAX).await
    }

    async fn run<M: Message + 'static>(self, first: M, requests_max: usize) -> Result<(), Status> {
        let requests = stream::iter([first]).chain(stream::pending()).take(requests_max);
        let mut grpc = Grpc::new(self.channel);
        grpc.ready().await.unwrap();

        let codec = ProstCodec::<M, ()>::default();
        let responses = grpc.streaming(tonic::Request::new(requests), self.path.parse().unwrap(), codec);
        let mut responses = responses.await?.into_inner();
        while responses.message().await?.is_some() {}
        Ok(())
    }
}

async fn send_over_http2(channel: Channel, method: &str, path: &str, body: String) -> (u16, String) {
    let request = http::Request::builder().method(method).uri(path).body(Body::new(body)).unwrap();
    let (head, body) = channel.oneshot(request).await.unwrap().into_parts();

    let text = body.collect().await.unwrap().to_bytes();
    (head.status.as_u16(), String::from_utf8_lossy(&text).into_owned())
}

/// Grants the leases with the ids 1 to `count`.
pub async fn grant_leases(channel: &Channel, count: usize) {
    let grant = async |id| {
        let request = v1::LeaseGrantRequest { id, ttl_ms: NEVER.as_millis() as u64, write_options: None };
        LeaseClient::new(channel.clone()).grant(request).await.unwrap();
    };
    futures::future::join_all((1..=count as u64).map(grant)).await;
}
