//! Tests what etcd's clients put on the wire besides their requests: compression and metadata.

use std::time::Duration;

use futures::{StreamExt, stream};
use http::uri::PathAndQuery;
use prost::Message;
use quorate::{Limits, testing::Cluster};
use quorate_client::pb::v1;
use quorate_etcd_proto::{
    etcdserverpb::{self as pb, watch_request::RequestUnion},
    v3electionpb::LeaderRequest,
};
use tokio::time::{Instant, timeout};
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    codec::CompressionEncoding::Gzip,
    metadata::{AsciiMetadataValue, MetadataMap},
    transport::Channel,
};
use tonic_prost::ProstCodec;

use crate::{
    api::server,
    support::{self, SOON, embedded, eventually},
};

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";

/// A client that sends the same metadata with every call.
#[derive(Clone)]
pub struct Caller {
    grpc: Grpc<Channel>,
    metadata: MetadataMap,
}

impl Caller {
    pub async fn connect(address: &str) -> Caller {
        let endpoint = Channel::from_shared(format!("http://{address}")).expect("a uri");
        Caller { grpc: Grpc::new(endpoint.connect().await.expect("connected")), metadata: MetadataMap::new() }
    }

    pub fn with(&self, name: &'static str, value: &[u8]) -> Caller {
        let mut caller = self.clone();
        caller.metadata.insert(name, AsciiMetadataValue::try_from(value).expect("a header value"));
        caller
    }

    async fn prepare<T>(&self, message: T) -> (Grpc<Channel>, Request<T>) {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.expect("a connection");
        (grpc, Request::from_parts(self.metadata.clone(), Default::default(), message))
    }

    /// Makes a unary call, and ignores the fields of its answer.
    pub async fn call(&self, path: &'static str, message: impl Message + 'static) -> Result<(), Status> {
        let (mut grpc, request) = self.prepare(message).await;
        grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::<_, ()>::default()).await.map(drop)
    }

    /// Opens a stream and sends `messages`. The request ends after them only if `ends` is set.
    async fn open<T: Message + Default + 'static>(
        &self,
        path: &'static str,
        messages: Vec<impl Message + 'static>,
        ends: bool,
    ) -> Result<Streaming<T>, Status> {
        let rest = stream::pending().take(usize::from(!ends));
        let (mut grpc, request) = self.prepare(stream::iter(messages).chain(rest)).await;
        Ok(grpc
            .streaming(request, PathAndQuery::from_static(path), ProstCodec::default())
            .await?
            .into_inner())
    }

    pub async fn watch(&self, keys: &[&str]) -> Result<Streaming<pb::WatchResponse>, Status> {
        let create = |key: &&str| {
            let key = key.as_bytes().to_vec().into();
            let create = pb::WatchCreateRequest { key, progress_notify: true, ..Default::default() };
            pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
        };
        self.open("/etcdserverpb.Watch/Watch", keys.iter().map(create).collect::<Vec<_>>(), false).await
    }
}

pub fn put(bytes: usize) -> pb::PutRequest {
    pb::PutRequest { key: "a".into(), value: vec![b'v'; bytes].into(), ..Default::default() }
}

/// Returns the error that ends a stream.
async fn end_of<T>(mut messages: Streaming<T>) -> Status {
    loop {
        match timeout(SOON, messages.message()).await.expect("the stream ends") {
            Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
            Err(status) => return status,
        }
    }
}

#[track_caller]
pub fn assert_error(status: Status, code: Code, text: &str) {
    assert_eq!((status.code(), status.message()), (code, text));
}

#[tokio::test(flavor = "multi_thread")]
async fn both_apis_accept_gzip_in_calls_and_streams() {
    let member = server::start().await;
    let plain = Caller::connect(&member.address).await;
    let gzip = Caller { grpc: plain.grpc.clone().send_compressed(Gzip), ..plain.clone() };
    let mut responses = gzip.watch(&["a", "b"]).await.expect("a stream");
    for id in 0..2 {
        assert_eq!(responses.message().await.expect("open").expect("created").watch_id, id);
    }
    let mut next_value_bytes = async || {
        let mut response = responses.message().await.expect("open").expect("an event");
        response.events.remove(0).kv.expect("a pair").value.len()
    };
    gzip.call(PUT, put(500_000)).await.expect("etcd's put");
    assert_eq!(next_value_bytes().await, 500_000);
    let own = v1::PutRequest { key: "b".into(), value: "vv".into(), ..Default::default() };
    gzip.call("/quorate.v1.Kv/Put", own).await.expect("Quorate's put");
    assert_eq!(next_value_bytes().await, 2);

    let refused = gzip.call(PUT, put(5 << 20)).await.expect_err("too large once it is decompressed");
    assert!(refused.message().contains("limits.request_bytes_max"), "{refused}");
    let refused = plain.with("grpc-encoding", b"snappy").call(PUT, put(1)).await.expect_err("unknown");
    assert_eq!(refused.code(), Code::Unimplemented);
    assert_eq!(refused.metadata().get("grpc-accept-encoding").expect("a list"), "gzip,identity");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_metadata_that_etcd_refuses_fails_a_call() {
    let member = server::start().await;
    let caller = Caller::connect(&member.address).await;
    for (name, value) in
        [("client-api-version", &b"3.5"[..]), ("x-request-id", &[b'x'; 300]), ("token", b"old")]
    {
        caller.with(name, value).call(PUT, put(1)).await.expect(name);
    }
    let refused = caller.with("client-api-version", b"\xff").call(PUT, put(1)).await.expect_err("not UTF-8");
    assert_error(refused, Code::InvalidArgument, "etcdserver: invalid client api version");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_watch_reports_its_progress_at_the_configured_interval() {
    let interval = Duration::from_millis(100);
    let cluster =
        embedded::start_with(1, |config| config.watch_progress_interval = interval).await.expect("started");
    let responses = Caller::connect(&cluster.endpoints()[0]).await.watch(&["a"]).await.expect("a stream");
    let reports = timeout(SOON, responses.skip(1).take(2).collect::<Vec<_>>()).await.expect("two reports");
    let is_report = |report: &pb::WatchResponse| report.events.is_empty() && !report.canceled;
    assert_eq!(reports.into_iter().flatten().filter(is_report).count(), 2);
}

/// clientv3 gives its watches up after any code but `UNAVAILABLE` and `INTERNAL`.
#[tokio::test(flavor = "multi_thread")]
async fn a_lack_of_memory_ends_a_watch_with_a_code_after_which_it_is_resumed() {
    let member = server::start_with(Limits { client_bytes_max: Some(16 << 20), ..Limits::default() }).await;
    // Each stream keeps the buffer of its largest request, and a connection gets half of the budget.
    let (caller, key, mut open) = (Caller::connect(&member.address).await, "k".repeat(1 << 20), Vec::new());
    let refused = loop {
        let mut responses = caller.watch(&[&key]).await.expect("a stream");
        match responses.message().await {
            Ok(_) => open.push(responses),
            Err(status) => break status,
        }
    };
    assert_error(refused, Code::Unavailable, "etcdserver: too many requests");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_leader_calls_that_need_one_are_refused_and_streams_end_later() {
    let cluster = Cluster::start(3).await.expect("started");
    let address = cluster.endpoints().remove(0);
    let plain = Caller::connect(&address).await;
    let needy = plain.with("hasleader", b"true");
    let open = async || {
        let election = vec![LeaderRequest { name: "e".into() }];
        let opened = Instant::now();
        let watches = needy.watch(&["a"]).await?;
        let renewals =
            needy.open::<()>("/etcdserverpb.Lease/LeaseKeepAlive", Vec::<()>::new(), false).await?;
        let leaders = needy.open::<()>("/v3electionpb.Election/Observe", election, true).await?;
        Ok::<_, Status>((opened, watches, renewals, leaders))
    };
    let (opened, watches, renewals, leaders) =
        eventually("three streams", SOON, async || open().await.map_err(|status| status.to_string())).await;
    cluster.isolate(1);

    let no_leader = |status| assert_error(status, Code::Unavailable, "etcdserver: no leader");
    no_leader(end_of(watches).await);
    assert!(opened.elapsed() > Duration::from_secs(3), "etcd is more patient than {:?}", opened.elapsed());
    no_leader(end_of(renewals).await);
    // The observer's first read may have been cut off, which is another error.
    end_of(leaders).await;

    let local = || pb::RangeRequest { key: "a".into(), serializable: true, ..Default::default() };
    no_leader(needy.call(RANGE, local()).await.expect_err("a call that needs a leader"));
    no_leader(needy.watch(&["a"]).await.expect_err("a new stream"));
    plain.call(RANGE, local()).await.expect("a call that does not");
    let page = async |path| support::http::request(&address, "GET", path).await.expect("an answer");
    assert_eq!(page("/health").await, (503, r#"{"health":"false","reason":"RAFT NO LEADER"}"#.to_owned()));
    for (path, code) in
        [("/readyz", 503), ("/readyz/leader", 503), ("/readyz?exclude=linearizable_read", 200)]
    {
        assert_eq!(page(path).await.0, code, "{path}");
    }
}
