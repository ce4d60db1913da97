//! Operator pages, served over HTTP/1.1 and HTTP/2: `/livez`, `/readyz` and `/metrics`, plus
//! `/health` and `/version` for etcd tooling. Requests to `/v3/…` go to the JSON gateway.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, Either},
};
use http::{Method, Request, Response, StatusCode, Version, header, request::Parts};
use quorate_types::{Error, Level};
use tonic::body::Body;
use tower::Service;

use super::metrics::{self, ClientPort};
use crate::{
    api::etcd::{Etcd, gateway},
    node::Node,
    transport::CallMemory,
};

/// How long `/readyz?sync` waits for the member to catch up.
const SYNC_TIME_MAX: Duration = Duration::from_secs(5);

/// A member is not ready if it has not heard from its leader for this many election timeouts.
const SILENT_TIMEOUTS: u32 = 3;

/// Serves the pages, and forwards API calls, which always use POST, to the gRPC services.
#[derive(Clone)]
pub struct Pages<S> {
    pub grpc: S,
    pub node: Node,
    pub port: ClientPort,
    pub etcd: Etcd,
}

impl<S> Service<Request<Body>> for Pages<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.grpc.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if request.method() == Method::POST {
            if gateway::is_route(request.uri().path()) {
                return Either::Right(gateway::answer(self.grpc.clone(), request).map(Ok).boxed());
            }
            if request.version() == Version::HTTP_2 {
                return Either::Left(self.grpc.call(request));
            }
        }
        let (node, port, etcd) = (self.node.clone(), self.port.clone(), self.etcd.clone());
        let (head, _) = request.into_parts();
        let answering = async move {
            if let Err(error) = check_memory(&head) {
                return Ok(text(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")));
            }
            let mut response = answer(&head, &node, &port, &etcd).await;
            if head.method == Method::HEAD {
                *response.body_mut() = Body::empty();
            }
            Ok(response)
        };
        Either::Right(answering.boxed())
    }
}

/// Refuses a request if the memory budget is exhausted. `/livez` is exempt, because a failed probe
/// would restart a healthy member.
fn check_memory(request: &Parts) -> Result<(), Error> {
    match request.extensions.get::<Arc<CallMemory>>() {
        Some(memory) if request.uri.path() != "/livez" => memory.check(0),
        _ => Ok(()),
    }
}

async fn answer(request: &Parts, node: &Node, port: &ClientPort, etcd: &Etcd) -> Response<Body> {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let why = "pages require GET, and gRPC requires HTTP/2\n";
        return text(StatusCode::METHOD_NOT_ALLOWED, why.to_owned());
    }
    let has =
        |option: &str| request.uri.query().is_some_and(|query| query.split('&').any(|one| one == option));
    match request.uri.path() {
        "/livez" => report(&[check_liveness(node)], has("verbose")),
        "/readyz" => {
            let mut checks = check_readiness(node).await;
            if has("sync") {
                checks.push(check_sync(node).await);
            }
            report(&checks, has("verbose"))
        }
        "/metrics" => match metrics::page(node, port).await {
            Ok(page) => with_type(StatusCode::OK, metrics::CONTENT_TYPE, page),
            Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        },
        path => {
            let page = gateway::page(etcd, path, request.uri.query().unwrap_or_default()).await;
            page.unwrap_or_else(|| {
                let known = "/livez, /readyz, /metrics, /health or /version";
                text(StatusCode::NOT_FOUND, format!("no page at {path}: try {known}\n"))
            })
        }
    }
}

/// The name and result of a check. The error says why the check failed.
type Check = (&'static str, Result<(), String>);

/// Checks whether the process should keep running.
fn check_liveness(node: &Node) -> Check {
    ("member", node.failed().now_or_never().map_or(Ok(()), Err))
}

/// Checks whether the member can serve linearizable reads and writes.
async fn check_readiness(node: &Node) -> Vec<Check> {
    let status = node.status().await;
    let expect = |holds: bool, why: &str| if holds { Ok(()) } else { Err(why.to_owned()) };
    let silence_max = node.config().election_timeout_max * SILENT_TIMEOUTS;
    let in_contact = status.leader_contact_age.is_some_and(|age| age < silence_max);
    vec![
        check_liveness(node),
        ("recovery", expect(status.ready, "the member has not recovered or cannot reach a quorum")),
        ("leader", expect(status.leader_id.is_some() && in_contact, "no recent contact with a leader")),
    ]
}

/// Waits until the member has applied everything that was committed when the request arrived.
async fn check_sync(node: &Node) -> Check {
    let read = node.get("/").at(Level::Linearizable).timeout(SYNC_TIME_MAX).await;
    ("sync", read.map(drop).map_err(|error| error.to_string()))
}

/// Returns 200 if all checks passed, otherwise 503. Lists the checks if any failed or `verbose` is set.
fn report(checks: &[Check], verbose: bool) -> Response<Body> {
    let failed = checks.iter().any(|(_, result)| result.is_err());
    if !failed && !verbose {
        return text(StatusCode::OK, "ok\n".to_owned());
    }
    let line = |(name, result): &Check| match result {
        Ok(()) => format!("[+] {name}: ok\n"),
        Err(why) => format!("[-] {name}: {why}\n"),
    };
    let status = if failed { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    text(status, checks.iter().map(line).collect())
}

pub(super) fn text(status: StatusCode, text: String) -> Response<Body> {
    with_type(status, "text/plain; charset=utf-8", text)
}

pub(super) fn with_type(status: StatusCode, content_type: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn livez_is_served_when_memory_is_exhausted() {
        for (path, is_served) in [("/livez", true), ("/livez?verbose", true), ("/metrics", false)] {
            let request = Request::get(path).extension(CallMemory::limited(0)).body(()).expect("a request");
            assert_eq!(check_memory(&request.into_parts().0).is_ok(), is_served, "{path}");
        }
    }
}
