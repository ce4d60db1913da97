//! Checks that no client's library repeats a write whose outcome is unknown, whichever error reports it.

use std::{future, time::Duration};

use http::{Request, Response, StatusCode};
use quorate_config::Config;
use quorate_transport::CallMemory;
use quorate_types::Error;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status, body::Body};
use tower::ServiceExt;

use super::{
    RequestService,
    context::RpcContext,
    etcd::{EtcdError, gateway},
    rest::HttpError,
};

/// After these messages, clientv3 or jetcd logs in again and repeats the call.
const LOGIN_MESSAGES: [&str; 3] = [
    "etcdserver: invalid auth token",
    "etcdserver: user name is empty",
    "etcdserver: revision of auth store is old",
];

/// Returns the client that repeats a write after this status, if there is one.
fn repeater(status: &Status) -> Option<&'static str> {
    let has_pushback = status.metadata().get("grpc-retry-pushback-ms").is_some_and(|ms| ms == "-1");
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => Some("clientv3, in any call (retry_interceptor.go)"),
        Code::Unavailable => Some("clientv3, in lease calls (retry.go), and jetcd (support/Errors.java)"),
        _ if LOGIN_MESSAGES.contains(&status.message()) => Some("clientv3 and jetcd, after a login"),
        _ if !has_pushback => Some("gRPC, if the client has a retry policy"),
        _ => None,
    }
}

/// Returns whether an HTTP response says that the request had no effect. Proxies and libraries then repeat it.
fn invites_retry(response: &Response<Body>) -> bool {
    response.status().is_client_error()
        || [StatusCode::SERVICE_UNAVAILABLE, StatusCode::INSUFFICIENT_STORAGE].contains(&response.status())
        || response.headers().contains_key("retry-after")
}

fn unknown_outcomes() -> Vec<Error> {
    let unknown: Vec<_> = Error::samples().into_iter().filter(Error::maybe_committed).collect();
    assert!(!unknown.is_empty());
    unknown
}

/// Returns each status that the etcd API can make of the error of a write.
fn etcd_statuses(error: &Error) -> [Status; 4] {
    let plain = || EtcdError::from(error.clone());
    let of_lock = || plain().unknown();
    [plain(), plain().at_deadline(), of_lock(), of_lock().at_deadline()].map(Status::from)
}

#[test]
fn no_etcd_client_repeats_a_write_whose_outcome_is_unknown() {
    for error in unknown_outcomes() {
        for status in etcd_statuses(&error) {
            assert_eq!(repeater(&status), None, "{error:?} becomes {status:?}");
            // clientv3 recognizes `ErrTimeout` and its siblings by their messages.
            assert!(status.message().starts_with("etcdserver: request timed out"), "{status:?}");
            assert!(!invites_retry(&gateway::failure(&status)), "{status:?} in the gateway");
        }
    }
}

#[test]
fn no_http_status_invites_the_retry_of_a_write_whose_outcome_is_unknown() {
    for error in unknown_outcomes() {
        assert!(!invites_retry(&HttpError::Call(error.clone()).into_response()), "{error:?}");
    }
    // These codes reach the HTTP API without details if its call of the gRPC service is aborted.
    for code in [Code::Unknown, Code::Unavailable, Code::Internal, Code::Cancelled, Code::DeadlineExceeded] {
        assert!(!invites_retry(&HttpError::from(Status::new(code, "")).into_response()), "{code:?}");
    }
}

#[test]
fn the_metadata_says_whether_the_outcome_is_unknown() {
    for error in Error::samples() {
        for status in etcd_statuses(&error) {
            let is_marked = status.metadata().contains_key("quorate-maybe-committed");
            assert_eq!(is_marked, error.maybe_committed(), "{error:?}");
        }
    }
}

#[test]
fn etcd_clients_still_try_again_if_that_is_harmless() {
    for error in [Error::NoLeader, Error::NoQuorum, Error::ShuttingDown, Error::deadline("a leader")] {
        assert_eq!(EtcdError::from(error.clone()).code, Code::Unavailable, "{error:?}");
    }
    for error in unknown_outcomes() {
        let status = Status::from(EtcdError::from(error).repeatable());
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert!(!status.metadata().contains_key("grpc-retry-pushback-ms"), "{status:?}");
    }
}

/// Sends a call with a timeout of one second to `handler`. Returns the status, and how long it took.
async fn timed_call<F>(path: &str, handler: fn(RpcContext) -> F) -> (Status, Duration)
where
    F: Future<Output = Status> + Send + 'static,
{
    let service = tower::service_fn(move |mut request: Request<Body>| {
        let status = handler(request.extensions_mut().remove().expect("a context"));
        async { Ok::<_, !>(status.await.into_http()) }
    });
    let request = Request::post(path).header("grpc-timeout", "1S").extension(CallMemory::unlimited());
    let request = request.body(Body::empty()).expect("a request");
    let began = Instant::now();
    let Ok(response) = RequestService::new(&Config::default(), service).oneshot(request).await;
    (Status::from_header_map(response.headers()).expect("a status"), began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn an_etcd_client_gets_no_timeout_before_its_deadline() {
    let time_out = |call: RpcContext| async move {
        sleep_until(call.deadline()).await;
        Status::deadline_exceeded("")
    };
    for path in ["/etcdserverpb.KV/Put", "/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"] {
        assert_eq!(timed_call(path, time_out).await.1, Duration::from_secs(1), "{path}");
    }
    assert_eq!(timed_call("/quorate.v1.Kv/Put", time_out).await.1, Duration::from_millis(950));
    let refuse = |_| future::ready(Status::unavailable(""));
    assert_eq!(timed_call("/etcdserverpb.KV/Put", refuse).await.1, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn no_etcd_client_repeats_a_write_whose_handler_never_answers() {
    let (status, _) = timed_call("/etcdserverpb.KV/Put", |_| future::pending()).await;
    assert_eq!(repeater(&status), None, "{status:?}");
}
