//! Tells a proxy that has no backend from a wrong address.

use tonic::{Code, Status};

use super::{failure::AttemptError, retry::Kind};
use crate::{Client, connection::not_connected};

impl Client {
    /// Converts the status of a failed attempt, like [`AttemptError::from_status`].
    ///
    /// Some proxies respond with 404 while they have no backend. That is an outage if a member has served this client
    /// before, and otherwise more likely a wrong address.
    pub(crate) fn failure_of(&self, status: &Status, endpoint: &str, kind: Kind) -> AttemptError {
        if is_http_not_found(status) && self.view().listed().any(|it| it.state.is_proven()) {
            return not_connected(endpoint, "HTTP status 404, probably from a proxy that has no backend")
                .into();
        }
        AttemptError::from_status(status, endpoint, kind)
    }
}

/// Whether gRPC has derived `status` from HTTP's 404. A member that lacks a method responds with gRPC's content type.
fn is_http_not_found(status: &Status) -> bool {
    let content_type = status.metadata().get("content-type");
    let is_grpc = content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
    status.code() == Code::Unimplemented && !is_grpc
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use quorate_types::Error;
    use tonic::{body::Body, codegen::http};

    use super::*;
    use crate::pb::v1::{self, kv_client::KvClient};

    /// Returns the error of a write that gets this response.
    async fn error_after(client: &Client, respond: fn() -> http::Response<Body>) -> Error {
        let server =
            tower::service_fn(move |_: http::Request<Body>| async move { Ok::<_, Infallible>(respond()) });
        let status = KvClient::new(server).put(v1::PutRequest::default()).await.expect_err("no response");
        client.failure_of(&status, "a:1", Kind::Write).into()
    }

    #[tokio::test]
    async fn only_a_404_after_a_member_has_responded_is_an_outage() {
        let not_found = || http::Response::builder().status(404).body(Body::empty()).expect("a response");
        let unknown_method = || Status::unimplemented("").into_http::<Body>();

        let client = Client::connect(["a:1"]).expect("a client");
        assert!(matches!(error_after(&client, not_found).await, Error::Protocol(_)));

        client.view().learn_member("a:1", 1);
        assert!(matches!(
            error_after(&client, not_found).await,
            Error::Connection { maybe_committed: false, .. }
        ));
        assert!(matches!(error_after(&client, unknown_method).await, Error::Protocol(_)));
    }
}
