//! The pages of the port for probes, which answers before the member has started.

use std::{
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use futures::{FutureExt, future::BoxFuture};
use http::{Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use quorate_node::Node;
use serde_json::json;
use tonic::{Status, body::Body, service::Routes};
use tower::Service;

use super::{
    metrics::{self, ClientPort},
    pages::{Pages, text, with_type},
};
use crate::etcd::Etcd;

const STARTING: &str = "the member is waiting for its peers or recovering its data";
const ONLY_PAGES: &str = "this port serves only GET /livez, /readyz, /health and /metrics";

/// Serves the probes and the metrics, and nothing that reads or changes data. Cheap to clone.
#[derive(Clone, Default)]
pub struct ProbePages {
    /// The pages of the client port, without any gRPC service behind them. Set once the member has started.
    member: Arc<OnceLock<Pages<Routes>>>,
}

#[derive(Clone, Copy)]
enum Page {
    Liveness,
    Readiness,
    Health,
    Metrics,
}

impl ProbePages {
    /// Makes the pages report on `node`. Until then, the member is live and not ready.
    pub fn report_on(&self, node: &Node, port: ClientPort) {
        self.member.get_or_init(|| Pages {
            grpc: Routes::default(),
            node: node.clone(),
            port,
            etcd: Etcd::new(node),
        });
    }
}

impl Service<Request<Body>> for ProbePages {
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (page, is_head) = (Page::of(&request), request.method() == Method::HEAD);
        if let Some(member) = self.member.get().filter(|_| page.is_some()) {
            return member.clone().call(request).boxed();
        }
        let content_type = request.headers().get(CONTENT_TYPE);
        let is_grpc = content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        Box::pin(async move {
            let response = match page {
                Some(page) => page.while_starting().await,
                // A gRPC client would take a text for a damaged message.
                None if is_grpc => Status::unimplemented(ONLY_PAGES).into_http::<Body>(),
                None => text(StatusCode::NOT_FOUND, format!("{ONLY_PAGES}\n")),
            };
            Ok(if is_head { response.map(|_| Body::empty()) } else { response })
        })
    }
}

impl Page {
    fn of(request: &Request<Body>) -> Option<Page> {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        match request.uri().path().split('/').nth(1).filter(|_| is_read)? {
            "livez" => Some(Page::Liveness),
            "readyz" => Some(Page::Readiness),
            "health" => Some(Page::Health),
            "metrics" => Some(Page::Metrics),
            _ => None,
        }
    }

    async fn while_starting(self) -> Response<Body> {
        let unavailable = StatusCode::SERVICE_UNAVAILABLE;
        match self {
            Page::Liveness => text(StatusCode::OK, "ok\n".to_owned()),
            Page::Readiness => text(unavailable, format!("[-] recovery: {STARTING}\n")),
            Page::Health => {
                let health = json!({ "health": "false", "reason": STARTING });
                with_type(unavailable, "application/json", health.to_string())
            }
            Page::Metrics => match metrics::page_while_starting().await {
                Ok(page) => with_type(StatusCode::OK, metrics::CONTENT_TYPE, page),
                Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            },
        }
    }
}
