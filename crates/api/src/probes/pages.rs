//! Operator pages, served over HTTP/1.1 and HTTP/2: `/livez`, `/readyz` and `/metrics`, plus
//! `/health` and `/version` for etcd tooling. Requests to `/v3/…` go to etcd's JSON gateway, and those to
//! `/v1/…` to the HTTP API.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt,
    future::{self, BoxFuture, Either},
};
use http::{Method, Request, Response, StatusCode, Version, header, request::Parts};
use quorate_node::Node;
use quorate_transport::CallMemory;
use quorate_types::Error;
use tonic::body::Body;
use tower::Service;

use super::{
    checks::{self, Check, LIVENESS, Outcome, READINESS},
    metrics::{self, ClientPort},
};
use crate::{
    browser,
    etcd::{Etcd, gateway},
    rest,
};

/// The list of pages that the answer to an unknown path suggests.
const PAGES: &str = "/livez, /readyz, /metrics, /health, /version or /v1/openapi.yaml";

/// Serves the pages, and forwards gRPC calls, which always use POST, to the gRPC services.
#[derive(Clone)]
pub struct Pages<S> {
    pub grpc: S,
    pub node: Node,
    pub port: ClientPort,
    pub etcd: Etcd,
}

impl<S> Service<Request<Body>> for Pages<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + Sync + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, !>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.grpc.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if request.uri().path().starts_with(rest::PREFIX) {
            let grpc = rest::Grpc::new(self.grpc.clone());
            return Either::Right(rest::answer(grpc, self.node.clone(), request).map(Ok).boxed());
        }
        let is_page = matches!(*request.method(), Method::HEAD | Method::OPTIONS);
        if !is_page && gateway::is_route(request.uri().path()) {
            let (head, body) = request.into_parts();
            if let Err(page) = browser::refuse_pages(&head, &self.node) {
                return Either::Right(future::ok(gateway::forbidden(&page)).boxed());
            }

            let request = Request::from_parts(head, body);
            let bytes_max = crate::json_bytes_max(self.node.limits());
            let answering = gateway::answer(self.grpc.clone(), self.node.clone(), request, bytes_max);
            return Either::Right(answering.map(Ok).boxed());
        }
        let is_grpc = request.method() == Method::POST && request.version() == Version::HTTP_2;
        if is_grpc && !browser::imitates_grpc(request.headers()) {
            return Either::Left(self.grpc.call(request));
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
        Some(memory) if !request.uri.path().starts_with("/livez") => memory.check(0),
        _ => Ok(()),
    }
}

async fn answer(request: &Parts, node: &Node, port: &ClientPort, etcd: &Etcd) -> Response<Body> {
    let (path, query) = (request.uri.path(), request.uri.query().unwrap_or_default());
    let page = match request.method {
        Method::GET | Method::HEAD => page(path, query, node, port, etcd).await,
        // HAProxy's checks send this unless told otherwise. etcd answers 200 for any path, but a probe should keep
        // its meaning.
        Method::OPTIONS => {
            page(path, query, node, port, etcd).await.or_else(|| Some(text(StatusCode::OK, String::new())))
        }
        // The answer tells a client that tries other versions of etcd's API to go on with the next.
        _ if path.starts_with("/v2/") || path.starts_with("/v3") => None,
        _ => Some(text(
            StatusCode::METHOD_NOT_ALLOWED,
            "pages require GET, and gRPC requires HTTP/2\n".to_owned(),
        )),
    };
    page.unwrap_or_else(|| {
        text(StatusCode::NOT_FOUND, format!("no page at {path}: try {PAGES}, or POST to /v3/\n"))
    })
}

async fn page(
    path: &str,
    query: &str,
    node: &Node,
    port: &ClientPort,
    etcd: &Etcd,
) -> Option<Response<Body>> {
    match path {
        "/metrics" => Some(match metrics::page(node, port).await {
            Ok(page) => with_type(StatusCode::OK, metrics::CONTENT_TYPE, page),
            Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }),
        _ => match probe(path, query, node).await {
            None => gateway::page(etcd, path, query).await,
            report => report,
        },
    }
}

/// Answers `/livez` and `/readyz`, or one of their checks, such as `/readyz/leader`. Returns `None` for other paths.
async fn probe(path: &str, query: &str, node: &Node) -> Option<Response<Body>> {
    let probes: [(&str, &[Check]); 2] = [("/livez", LIVENESS), ("/readyz", READINESS)];
    let (rest, checks) =
        probes.into_iter().find_map(|(probe, checks)| Some((path.strip_prefix(probe)?, checks)))?;
    let outcomes = if rest.is_empty() {
        let is_wanted = |check: &Check| !values(query, "exclude").any(|name| check.is_excluded_by(name));
        let wanted: Vec<_> = checks.iter().copied().filter(is_wanted).collect();
        checks::run_all(wanted, node).await
    } else {
        let check = *checks.iter().find(|check| rest.strip_prefix('/') == Some(check.name()))?;
        vec![(check, check.run(node).await)]
    };
    Some(report(&outcomes, values(query, "verbose").next().is_some()))
}

/// Returns the values of a parameter in a query. One without `=` has an empty value.
fn values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let parameters = query.split('&').map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")));
    parameters.filter_map(move |(key, value)| (key == name).then_some(value))
}

/// Returns 200 if all checks passed, otherwise 503.
fn report(outcomes: &[Outcome], verbose: bool) -> Response<Body> {
    let (has_passed, page) = checks::summarize(outcomes, verbose);
    text(if has_passed { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, page)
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
        for (path, is_served) in
            [("/livez", true), ("/livez/serializable_read?verbose", true), ("/metrics", false)]
        {
            let request = Request::get(path).extension(CallMemory::limited(0)).body(()).expect("a request");
            assert_eq!(check_memory(&request.into_parts().0).is_ok(), is_served, "{path}");
        }
    }
}
