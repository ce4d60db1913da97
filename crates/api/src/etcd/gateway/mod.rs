//! The JSON gateway: `POST /v3/…` or `/v3beta/…`, over HTTP/1.1 and HTTP/2.
//!
//! The gateway transcodes messages using the protobuf descriptors and calls this member's gRPC services.
//! Limits and responses are therefore the same as over gRPC, and no route needs its own handler.

mod headers;
mod health;
mod json;
mod large;
mod lenient;
mod routes;

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use quorate_node::Node;
use quorate_transport::CallMemory;
use quorate_types::Error;
use tokio::time::{Instant, timeout};
use tonic::{Code, Extensions, Status, Streaming, body::Body, client::Grpc, metadata::MetadataValue};
use tower::Service;

pub use self::{
    health::page,
    routes::{ROUTES, is_route},
};
use crate::{
    browser::FromPage,
    etcd::EtcdError,
    json_body::{BodyCharge, BodyLimits},
    large::{Answer, Builder},
    raw_codec::Codec,
    refusal,
};

/// The timeout for receiving a request body.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// A request that needs more memory than this to be parsed is parsed on a blocking thread, so that it does not delay
/// heartbeats.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Answers a request of up to `bytes_max` by calling `services`.
pub async fn answer<S>(services: S, node: Node, request: Request<Body>, bytes_max: usize) -> Response<Body>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
{
    let (head, body) = request.into_parts();
    let Some(method) = routes::method(head.uri.path()) else {
        return failure(&Status::not_found("Not Found"));
    };
    if head.method != Method::POST {
        return failure(&Status::unimplemented("Method Not Allowed: the gateway requires POST"));
    }

    // Charge the headers before the body is read, so that a member without memory refuses at once.
    let Some(memory) = head.extensions.get::<Arc<CallMemory>>().cloned() else {
        return failure(&Status::internal("the request has no memory budget"));
    };
    let limits = BodyLimits { bytes_max, copies: 1, wait_max: REQUEST_TIME_MAX };
    let charge = match BodyCharge::reserve(&memory, &head, &limits).await {
        Ok(charge) => charge,
        Err(error) => return failure(&refused(error)),
    };

    let received = timeout(REQUEST_TIME_MAX, read(charge, body, bytes_max)).await;
    let answered = match received {
        Ok(Ok(body)) => call(services, &node, memory, head, body, method).await,
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::deadline_exceeded(format!(
            "the request body did not arrive within {REQUEST_TIME_MAX:?}"
        ))),
    };
    answered.unwrap_or_else(|status| failure(&status))
}

async fn call<S>(
    services: S,
    node: &Node,
    memory: Arc<CallMemory>,
    head: Parts,
    body: Bytes,
    method: MethodDescriptor,
) -> Result<Response<Body>, Status>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
{
    let builder = Builder::new(node, &memory);
    let requests = stream::iter(parse(&builder, method.clone(), body).await?);
    let mut extensions = Extensions::default();
    extensions.insert(memory);
    let request = tonic::Request::from_parts(headers::to_metadata(&head.headers), extensions, requests);

    // No size limit is needed here, because the services already limit their responses.
    let mut grpc = Grpc::new(services).max_decoding_message_size(usize::MAX);
    let called = match grpc.streaming(request, routes::grpc_path(&method), Codec).await {
        Err(status) if method.is_server_streaming() => return Ok(failure_with(&status, error_line(&status))),
        called => called?,
    };

    let headers = headers::from_metadata(called.metadata());
    let large = called.extensions().get::<Answer>().cloned();
    let mut messages = called.into_inner();

    let mut response = if method.is_server_streaming() {
        respond(StatusCode::OK, lines(builder, method.output(), messages))
    } else if let Some(answer) = large {
        respond(StatusCode::OK, large::body(answer, method.output())?)
    } else {
        let message = messages.message().await?.ok_or_else(|| Status::unknown("missing response"))?;
        let text = builder.json(message.len(), move || json::format(method.output(), &message)).await??;
        respond(StatusCode::OK, Body::new(text))
    };

    response.headers_mut().extend(headers);
    Ok(response)
}

async fn parse(builder: &Builder, method: MethodDescriptor, body: Bytes) -> Result<Vec<Bytes>, Status> {
    let memory = builder.memory();
    let bytes = body.len() + json::parsed_bytes(&body)?;
    memory.wait_for_answer(bytes, Instant::now() + REQUEST_TIME_MAX).await.map_err(refused)?;

    let parse = move || json::parse(&body, &method);
    let messages = if bytes <= INLINE_BYTES_MAX { parse()? } else { builder.queue(bytes, parse).await?? };

    // The memory already charged for the request body covers the encoded messages, so charge only for the
    // vector that holds them.
    memory.hold(messages.capacity() * size_of::<Bytes>());
    Ok(messages)
}

fn refused(error: Error) -> Status {
    EtcdError::from(error).into()
}

/// Reads a request body and charges it to the call's memory budget until the call completes.
async fn read(mut charge: BodyCharge<'_>, mut body: Body, bytes_max: usize) -> Result<Bytes, Status> {
    let mut read = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|status| refusal::etcd_overload(&status).unwrap_or(status))?;
        let Ok(data) = frame.into_data() else { continue };
        if read.len() + data.len() > bytes_max {
            return Err(Status::invalid_argument("etcdserver: request is too large"));
        }
        charge.add(data.len()).map_err(refused)?;
        read.extend_from_slice(&data);
    }
    Ok(read.freeze())
}

/// Formats each message of a stream as a line. An error, if any, becomes the last line.
fn lines(builder: Builder, descriptor: MessageDescriptor, messages: Streaming<Bytes>) -> Body {
    let lines = messages.and_then(move |message| line(builder.clone(), descriptor.clone(), message));
    let frames = lines.map(|line| {
        let line = line.unwrap_or_else(|status| error_line(&status));
        Ok::<_, Status>(Frame::data(Bytes::from(line)))
    });
    Body::new(StreamBody::new(frames))
}

async fn line(builder: Builder, descriptor: MessageDescriptor, message: Bytes) -> Result<String, Status> {
    let bytes = message.len();
    let format = move || json::format(descriptor, &message).map(|text| format!("{{\"result\":{text}}}\n"));
    builder.json(bytes, format).await?
}

fn error_line(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", json::stream_error(status, http_status(status.code())))
}

fn respond(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Answers the request of a web page.
pub(crate) fn forbidden(page: &FromPage) -> Response<Body> {
    let mut status = Status::permission_denied(page.to_string());
    status.metadata_mut().insert("quorate-reason", MetadataValue::from_static(FromPage::REASON));
    failure(&status)
}

pub(crate) fn failure(status: &Status) -> Response<Body> {
    failure_with(status, json::error(status))
}

fn failure_with(status: &Status, text: String) -> Response<Body> {
    let mut response = respond(http_status(status.code()), Body::new(text));
    response.headers_mut().extend(headers::from_metadata(status.metadata()));
    response
}

/// Maps a gRPC code to an HTTP status, like etcd's gateway.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
