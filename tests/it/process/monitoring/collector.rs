//! An OpenTelemetry collector on loopback.

use std::sync::Arc;

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::any_value::Value,
    resource::v1::Resource,
    trace::v1::Span,
};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Request, Response, Status,
    codec::CompressionEncoding,
    transport::{Server, server::TcpIncoming},
};

pub struct Collector {
    pub address: String,
    received: Received,
    _serving: AbortOnDropHandle<Result<(), tonic::transport::Error>>,
}

/// The spans so far, each with the id of its member.
#[derive(Clone, Default)]
struct Received {
    spans: Arc<Mutex<Vec<(u64, Span)>>>,
    /// The headers and the resource of the last request, as text.
    last_sender: Arc<Mutex<String>>,
}

impl Collector {
    pub async fn start() -> Collector {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (address, received) =
            (listener.local_addr().expect("an address").to_string(), Received::default());
        let service = TraceServiceServer::new(received.clone()).accept_compressed(CompressionEncoding::Gzip);
        let serving = Server::builder().serve_with_incoming(service, TcpIncoming::from(listener));
        Collector { address, received, _serving: AbortOnDropHandle::new(tokio::spawn(serving)) }
    }

    pub fn spans(&self) -> Vec<(u64, Span)> {
        self.received.spans.lock().clone()
    }

    pub fn last_sender(&self) -> String {
        self.received.last_sender.lock().clone()
    }
}

#[tonic::async_trait]
impl TraceService for Received {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let headers = format!("{:?}", request.metadata());
        for batch in request.into_inner().resource_spans {
            *self.last_sender.lock() = format!("{headers} {:?}", batch.resource);
            let member = batch.resource.and_then(member).expect("the resource names the member");
            let spans = batch.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.spans.lock().extend(spans.map(|span| (member, span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn member(resource: Resource) -> Option<u64> {
    match resource.attributes.into_iter().find(|attribute| attribute.key == "quorate.member")?.value?.value? {
        Value::IntValue(id) => Some(id as u64),
        _ => None,
    }
}
