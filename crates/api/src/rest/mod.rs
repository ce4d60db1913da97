//! Plain HTTP and JSON under `/v1/`. `openapi.yaml` describes the routes.
//!
//! A route makes one or more calls of this member's native gRPC services, with the credentials of its request.
//! Permissions, limits, the audit log and the metrics are therefore those of the native API.

mod acquire;
mod cursor;
mod grant;
mod input;
mod kv;
mod list;
mod locks;
mod login;
mod reply;
mod rpc;
mod watch;

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header, request::Parts};
use http_body::Body as _;
use percent_encoding::percent_decode_str;
use quorate_node::Node;
use quorate_transport::CallMemory;
use quorate_types::Error;
use tonic::body::Body;

use self::{input::Input, reply::Reply, rpc::Rpc};
pub use self::{reply::HttpError, rpc::Grpc};
use super::{
    browser,
    context::{REQUEST_ID_HEADER, random_id},
};

/// The beginning of the path of every route.
pub const PREFIX: &str = "/v1/";

const OPENAPI: &str = include_str!("openapi.yaml");

/// Answers a request by calling `grpc`.
pub async fn answer(grpc: Grpc, node: Node, request: Request<Body>) -> Response<Body> {
    let (mut head, body) = request.into_parts();
    let new_id = || random_id().parse().expect("an id consists of hexadecimal digits");
    let id = head.headers.entry(REQUEST_ID_HEADER).or_insert_with(new_id).clone();
    let mut response = serve(grpc, &node, &head, body).await.unwrap_or_else(HttpError::into_response);
    response.headers_mut().insert(REQUEST_ID_HEADER, id);
    browser::restrict(response.headers_mut());
    if head.method == Method::HEAD {
        let length = std::mem::take(response.body_mut()).size_hint().lower();
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    response
}

async fn serve(grpc: Grpc, node: &Node, head: &Parts, body: Body) -> Reply {
    browser::refuse_pages(head, node)?;
    let memory = head.extensions.get::<Arc<CallMemory>>();
    let memory = memory.ok_or_else(|| Error::Protocol("the request has no memory budget".into()))?;
    let input = Input::read(head, body, memory, node.config()).await?;
    let rpc = &Rpc::new(grpc, node, &head.headers, memory.clone());

    let (route, name) = split(head.uri.path());
    match (route, head.method.as_str()) {
        ("kv/", "GET" | "HEAD") => kv::get(rpc, name, input.query()?).await,
        ("kv/", "PUT") => kv::put(rpc, name, input.body()?).await,
        ("kv/", "DELETE") => kv::delete(rpc, name, input.query()?).await,
        ("kv/", _) => Err(HttpError::Method("GET, PUT, DELETE")),
        ("raw/", "GET" | "HEAD") => kv::get_raw(rpc, name, input.query()?).await,
        ("list/", "GET" | "HEAD") => list::list(rpc, node, name, input.query()?).await,
        ("watch/", "GET" | "HEAD") => watch::watch(rpc, node, memory, name, input.query()?).await,
        ("locks/", "GET" | "HEAD") => locks::inspect(rpc, name, input.query()?).await,
        ("locks/", "POST") => acquire::acquire(rpc, name, input.body()?).await,
        ("locks/", "DELETE") => acquire::withdraw(rpc, name, input.query()?).await,
        ("locks/", _) => Err(HttpError::Method("GET, POST, DELETE")),
        ("renew", "POST") => locks::renew(rpc, input.body()?).await,
        ("release", "POST") => locks::release(rpc, input.body()?).await,
        ("login", "POST") => login::login(rpc, input.body()?).await,
        ("renew" | "release" | "login", _) => Err(HttpError::Method("POST")),
        ("elections/", "GET" | "HEAD") => locks::leader(rpc, name, input.query()?).await,
        ("openapi.yaml", "GET" | "HEAD") => describe(input.query()?),
        ("raw/" | "list/" | "watch/" | "elections/" | "openapi.yaml", _) => Err(HttpError::Method("GET")),
        _ => Err(HttpError::NoRoute),
    }
}

/// Splits a path into its route and the key or name that follows, which may contain slashes and any other bytes.
fn split(path: &str) -> (&str, Bytes) {
    let path = path.strip_prefix(PREFIX).unwrap_or_default();
    let (route, name) = path.split_at(path.find('/').map_or(path.len(), |slash| slash + 1));
    (route, percent_decode_str(name).collect())
}

fn describe(_: input::Nothing) -> Reply {
    Ok(reply::with_type(StatusCode::OK, "application/yaml", OPENAPI.into()))
}
