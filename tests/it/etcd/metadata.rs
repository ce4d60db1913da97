//! Tests the features that etcd clients can access through gRPC metadata: read levels, evidence,
//! fencing and sessions.

use tonic::{Request, Response, Status, client::Grpc, metadata::MetadataMap};

use prost_reflect::DynamicMessage;
use quorate_client::pb::v1;

use super::text::{self, Codec, Names};
use crate::api::server::{self, Member};

async fn send(
    member: &Member,
    request: &str,
    metadata: &[(&'static str, &str)],
) -> Result<Response<DynamicMessage>, Status> {
    let (method, message) = text::request(request, &Names::default());
    let mut request = Request::new(message);
    for (name, value) in metadata {
        request.metadata_mut().insert(*name, value.parse().expect("ASCII"));
    }
    let mut grpc = Grpc::new(member.channel.clone());
    grpc.ready().await.expect("a connection");
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    grpc.unary(request, path.parse().expect("a path"), Codec::new(&method)).await
}

fn text<'a>(metadata: &'a MetadataMap, name: &str) -> Option<&'a str> {
    metadata.get(name).map(|value| value.to_str().expect("ASCII"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_says_how_fresh_it_is_and_can_ask_for_any_level() {
    let member = server::start().await;
    send(&member, "KV.Put key='a' value='1'", &[]).await.expect("put");
    for (request, metadata, level) in [
        ("KV.Range key='a'", None, "linearizable"),
        ("KV.Range key='a' serializable=true", None, "eventual"),
        ("KV.Range key='a'", Some("bounded; max-age=10s"), "bounded"),
        ("KV.Range key='a'", Some("lease; route=leader"), "lease"),
    ] {
        let metadata: Vec<_> = metadata.map(|level| ("quorate-consistency", level)).into_iter().collect();
        let read = send(&member, request, &metadata).await.expect(request);
        assert_eq!(text(read.metadata(), "quorate-level"), Some(level), "{request}");
        assert!(text(read.metadata(), "quorate-staleness-ms").is_some(), "{request}");
    }
    let refused = send(&member, "KV.Range key='a'", &[("quorate-consistency", "fast")]).await;
    assert_eq!(refused.expect_err("an unknown level").code(), tonic::Code::InvalidArgument);
    let behind = [("quorate-consistency", "eventual; route=follower")];
    let refused = send(&member, "KV.Range key='a'", &behind).await.expect_err("no follower");
    assert_eq!(text(refused.metadata(), "quorate-reason"), Some("wrong_route"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_that_would_not_be_checked_is_refused() {
    let member = server::start().await;
    for name in ["quorate-guard", "quorate_guard", "quorate-fencing-token"] {
        let refused = send(&member, "KV.Put key='a' value='1'", &[(name, "1:m")]).await.expect_err(name);
        assert!(
            refused.message().contains(name) && refused.message().contains("quorate-guard-bin"),
            "{refused}"
        );
    }
    let mut native = Request::new(v1::PutRequest { key: "a".into(), ..Default::default() });
    native.metadata_mut().insert_bin("quorate-guard-bin", tonic::metadata::MetadataValue::from_bytes(b"1:m"));
    let refused =
        v1::kv_client::KvClient::new(member.channel.clone()).put(native).await.expect_err("a refusal");
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    let read = send(&member, "KV.Range key='a'", &[]).await.expect("a read");
    assert!(!read.get_ref().has_field_by_name("kvs"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_has_a_fencing_token_that_guards_writes() {
    let member = server::start().await;
    send(&member, "Lease.LeaseGrant ID=255 TTL=60", &[]).await.expect("a lease");
    let locked = send(&member, "Lock.Lock name='m' lease=255", &[]).await.expect("the lock");
    let token = text(locked.metadata(), "quorate-fencing-token").expect("a token").to_owned();

    let put = async |token: &str| {
        let (method, message) = text::request("KV.Put key='a'", &Names::default());
        let mut request = Request::new(message);
        let guard = format!("{token}:m/ff");
        let guard = tonic::metadata::BinaryMetadataValue::from_bytes(guard.as_bytes());
        request.metadata_mut().insert_bin("quorate-guard-bin", guard);
        let mut grpc = Grpc::new(member.channel.clone());
        grpc.ready().await.expect("a connection");
        grpc.unary(request, "/etcdserverpb.KV/Put".parse().expect("a path"), Codec::new(&method)).await
    };
    put(&token).await.expect("the lock is held");
    send(&member, "Lock.Unlock key='m/ff'", &[]).await.expect("unlocked");
    let refused = put(&token).await.expect_err("the lock is lost");
    assert_eq!(text(refused.metadata(), "quorate-reason"), Some("lock_lost"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_in_a_session_is_applied_once() {
    let member = server::start().await;
    let open = [("quorate-session", "open")];
    let session = send(&member, "Lease.LeaseGrant TTL=60", &open).await.expect("a session").into_inner();
    let id = session.get_field_by_name("ID").expect("a field").as_i64().expect("a number");
    let metadata = format!("{id}; seq=1");
    for is_repeated in [false, true] {
        let written = send(&member, "KV.Put key='a'", &[("quorate-session", &metadata)]).await.expect("put");
        assert_eq!(text::revision(written.get_ref()), 2);
        let expected = is_repeated.then_some("true");
        assert_eq!(text(written.metadata(), "quorate-deduplicated"), expected);
    }
}
