//! Tests [`RequestService`] and the translation of tonic's errors over a real connection to a stub service.

#[path = "../../../tests/it/support/idle_time.rs"]
mod idle_time;

use std::{future, time::Duration};

use quorate_common::pb::{
    convert::{self, RequestKind},
    v1::{self, maintenance_server::MaintenanceServer},
};
use quorate_config::Config;
use quorate_transport::{Connections, Limits, Settings};
use quorate_types::Error;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{
    Code, Request, Response, Status,
    codegen::http::uri::PathAndQuery,
    service::Routes,
    transport::{Channel, server::TcpIncoming},
};

use crate::{RequestService, context::RpcContext};

const BYTES_MAX: usize = 100;
const ID: &str = "x-request-id";

/// A request for this revision is never answered. For other revisions, the `hash` field echoes the request
/// id.
const NEVER_ANSWERED: u64 = u64::MAX;

struct Echo;

#[tonic::async_trait]
impl v1::maintenance_server::Maintenance for Echo {
    type BackupStream = super::Messages<v1::BackupResponse>;

    async fn backup(&self, _: Request<v1::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        Err(Status::unimplemented("backup"))
    }

    async fn import(&self, _: Request<v1::ImportRequest>) -> Result<Response<v1::ImportResponse>, Status> {
        Err(Status::unimplemented("import"))
    }

    async fn state_hash(
        &self,
        request: Request<v1::StateHashRequest>,
    ) -> Result<Response<v1::StateHashResponse>, Status> {
        let (call, request) = RpcContext::split(request)?;
        let response = match request.revision {
            NEVER_ANSWERED => call.within("nothing", future::pending()).await,
            revision => Ok(v1::StateHashResponse { hash: call.id().into(), revision, ..Default::default() }),
        };
        call.respond(response)
    }
}

async fn channel() -> Channel {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    let echo = MaintenanceServer::new(Echo).max_decoding_message_size(BYTES_MAX);
    let services = super::add_reflection(Routes::new(echo), BYTES_MAX).prepare();
    let limits = Limits { connections_max: 8, bytes_name: "limits.test", bytes_max: 1 << 20 };
    let time = Duration::from_secs(60);
    let settings = Settings {
        calls_max: 8,
        message_bytes_max: BYTES_MAX,
        ping_interval: time,
        ping_timeout: time,
        pauses: None,
        http1: false,
        tls: None,
    };
    tokio::spawn(quorate_transport::serve(
        Connections::new(&limits),
        settings,
        RequestService::new(&Config::default(), services),
        TcpIncoming::from(listener),
        CancellationToken::new(),
    ));
    Channel::from_shared(format!("http://{address}")).expect("a uri").connect().await.expect("connected")
}

/// Calls `StateHash` with an arbitrary message in place of a `StateHashRequest`.
async fn send<T>(
    message: T,
    metadata: &[(&'static str, &str)],
) -> Result<Response<v1::StateHashResponse>, Status>
where
    T: prost::Message + Default + 'static,
{
    let mut grpc = tonic::client::Grpc::new(channel().await);
    grpc.ready().await.expect("ready");
    let mut request = Request::new(message);
    for (name, value) in metadata {
        request.metadata_mut().insert(*name, value.parse().expect("a value"));
    }
    let path = PathAndQuery::from_static("/quorate.v1.Maintenance/StateHash");
    grpc.unary(request, path, tonic_prost::ProstCodec::default()).await
}

fn hash_at(revision: u64) -> v1::StateHashRequest {
    v1::StateHashRequest { revision }
}

fn error(status: &Status) -> Error {
    assert!(!status.details().is_empty(), "no details: {status:?}");
    convert::from_status(status, "the server", RequestKind::Read)
}

#[tokio::test]
async fn the_request_id_reaches_the_handler_and_is_echoed_in_the_response() {
    let answer = send(hash_at(1), &[(ID, "order-17")]).await.expect("an answer");
    assert_eq!(answer.metadata().get(ID).expect("an id"), "order-17");
    assert_eq!(answer.get_ref().hash, "order-17");

    let refused = send(hash_at(1), &[(ID, "order-17"), ("grpc-timeout", "soon")]).await.expect_err("refused");
    assert_eq!(convert::error::request_id(&refused).as_deref(), Some("order-17"));
    assert_eq!(refused.metadata().get(ID).expect("an id"), "order-17");
}

#[tokio::test]
async fn the_member_answers_before_tonics_timeout() {
    idle_time::start();
    for timeout in ["400m", "500000u"] {
        let status = send(hash_at(NEVER_ANSWERED), &[("grpc-timeout", timeout)]).await.expect_err("too late");
        assert_eq!(status.code(), Code::DeadlineExceeded, "{timeout}");
        let timed_out = Error::Deadline { waiting_for: "nothing".into(), maybe_committed: false };
        assert_eq!(error(&status), timed_out, "{timeout}");
    }
}

#[tokio::test]
async fn the_error_for_invalid_metadata_names_the_culprit() {
    let status = send(hash_at(1), &[("grpc-timeout", "5 minutes")]).await.expect_err("refused");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().contains("\"5 minutes\""), "{status:?}");

    let status = send(hash_at(1), &[(ID, &"x".repeat(65))]).await.expect_err("refused");
    assert_eq!(error(&status), Error::TooLarge { what: ID.to_owned(), limit: 64, actual: 65 });
}

#[tokio::test]
async fn unknown_fields_are_ignored() {
    let from_the_future = v1::KeyValue { create_revision: 3, mod_revision: 4, ..Default::default() };
    let answer = send(from_the_future, &[(ID, "order-18")]).await.expect("an answer");
    assert_eq!(answer.get_ref().hash, "order-18");
}

#[tokio::test]
async fn an_undecodable_message_is_invalid() {
    let status =
        send(v1::PutRequest { key: "a text".into(), ..Default::default() }, &[]).await.expect_err("refused");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(matches!(error(&status), Error::Invalid(why) if why.contains("cannot be read")), "{status:?}");
}

#[tokio::test]
async fn the_error_for_a_large_message_names_its_size_and_the_limit() {
    let status = send(v1::PutRequest { key: vec![b'k'; 100].into(), ..Default::default() }, &[]).await;
    let what = "limits.request_bytes_max".to_owned();
    let too_large = Error::TooLarge { what, limit: BYTES_MAX as u64, actual: 102 };
    assert_eq!(error(&status.expect_err("refused")), too_large);
}

#[tokio::test]
async fn an_unregistered_service_returns_unimplemented() {
    let mut client = v1::kv_client::KvClient::new(channel().await);
    let status = client.put(v1::PutRequest::default()).await.expect_err("not served here");
    assert_eq!(status.code(), Code::Unimplemented);
    let error = convert::from_status(&status, "the server", RequestKind::Write);
    assert!(matches!(error, Error::Protocol(_)) && !error.maybe_committed());
}

#[tokio::test]
async fn reflection_lists_the_client_services_and_not_the_peer_service() {
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };
    let listing = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let answers = ServerReflectionClient::new(channel().await)
        .server_reflection_info(futures::stream::iter([listing]))
        .await;
    let answer = answers
        .expect("answers")
        .into_inner()
        .message()
        .await
        .expect("an answer")
        .expect("the stream is open");
    let Some(MessageResponse::ListServicesResponse(list)) = answer.message_response else {
        panic!("{answer:?}");
    };
    let mut names: Vec<_> = list.service.into_iter().map(|service| service.name).collect();
    names.sort();
    let mut expected = ["grpc.health.v1.Health"].to_vec();
    expected.extend(super::SERVICES);
    expected.extend(["etcdserverpb.Auth", "etcdserverpb.Cluster", "etcdserverpb.KV", "etcdserverpb.Lease"]);
    expected.extend([
        "etcdserverpb.Maintenance",
        "etcdserverpb.Watch",
        "v3electionpb.Election",
        "v3lockpb.Lock",
    ]);
    expected.sort();
    assert_eq!(names, expected);
}

#[tokio::test]
async fn reflection_does_not_answer_a_message_above_the_limit() {
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest,
    };
    let padded = ServerReflectionRequest {
        host: "x".repeat(BYTES_MAX),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let mut client = ServerReflectionClient::new(channel().await);
    let answers = client.server_reflection_info(futures::stream::iter([padded])).await;
    let answer = answers.expect("the headers").into_inner().message().await;
    assert!(!matches!(answer, Ok(Some(_))), "{answer:?}");
}
