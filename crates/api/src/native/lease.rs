//! `quorate.v1.Lease` and `quorate.v1.Session`. A session is a lease that stores the responses to
//! its writes.

use std::{
    future::Future,
    task::{Poll, ready},
};

use futures::{
    Stream, StreamExt,
    stream::{self, FuturesUnordered},
};
use quorate_client::api::LeaseApi;
use quorate_common::{
    env::pausable,
    pb::{
        convert,
        v1::{self, lease_server::Lease, session_server::Session},
    },
};
use quorate_node::Renewal;
use quorate_types::{Error, SESSION_RESPONSES_MAX};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming};

use crate::{Handlers, Messages, Reply, context::RpcContext, large::encode};

/// The maximum number of keep-alives per stream that are in flight or have unread responses. At
/// this limit the member stops reading the stream.
const IN_FLIGHT_MAX: usize = 256;

/// The approximate memory used by an in-flight keep-alive, including its task.
const KEEP_ALIVE_BYTES: usize = 4 << 10;

#[tonic::async_trait]
impl Lease for Handlers {
    type KeepAliveStream = Messages<v1::LeaseKeepAliveResponse>;

    async fn grant(&self, request: Request<v1::LeaseGrantRequest>) -> Reply<v1::LeaseGrantResponse> {
        let (call, request) = RpcContext::split(request)?;
        let options = call.write_options(request.write_options.clone());
        let grant = async { self.node(&call).grant(request.into(), options?).await };
        call.respond(grant.await)
    }

    async fn revoke(&self, request: Request<v1::LeaseRevokeRequest>) -> Reply<v1::LeaseRevokeResponse> {
        let (call, request) = RpcContext::split(request)?;
        let options = call.write_options(request.write_options);
        let revoke = async { self.node(&call).revoke(request.id, options?).await };
        call.respond(revoke.await)
    }

    /// Renews the lease of each request. A failure is reported in the response and does not end the
    /// stream.
    async fn keep_alive(
        &self,
        request: Request<Streaming<v1::LeaseKeepAliveRequest>>,
    ) -> Reply<Messages<v1::LeaseKeepAliveResponse>> {
        // Only the HTTP API, which calls this method from within the process, can attach an extension.
        let renewal = request.extensions().get::<Renewal>().copied().unwrap_or_default();
        let (call, requests) = RpcContext::split(request)?;
        let node = self.node(&call);
        let responses =
            respond_concurrently(call.clone(), requests, move |request: v1::LeaseKeepAliveRequest| {
                let (node, call, id) = (node.clone(), call.clone(), request.id);
                async move {
                    let renewed = node.renew(id, renewal, call.part_options()).await;
                    renewed.map_or_else(|error| keep_alive_error(id, &error, &call), Into::into)
                }
            });
        Ok(Response::new(responses))
    }

    async fn time_to_live(
        &self,
        request: Request<v1::LeaseTimeToLiveRequest>,
    ) -> Reply<v1::LeaseTimeToLiveResponse> {
        let (call, request) = RpcContext::split(request)?;
        let keys_after = request.keys.then_some(request.keys_after);
        let read = async { self.node(&call).time_to_live(request.id, keys_after, call.options()?).await };
        let response = call.respond(read.await)?;
        encode::unary(&self.node, &call, response).await
    }

    async fn list(&self, request: Request<v1::LeaseListRequest>) -> Reply<v1::LeaseListResponse> {
        let (call, request) = RpcContext::split(request)?;
        let list = async { self.node(&call).leases(request.after, request.limit, call.options()?).await };
        let response = call.respond(list.await)?;
        encode::unary(&self.node, &call, response).await
    }
}

#[tonic::async_trait]
impl Session for Handlers {
    type KeepAliveStream = Messages<v1::LeaseKeepAliveResponse>;

    async fn open(&self, request: Request<v1::SessionOpenRequest>) -> Reply<v1::SessionOpenResponse> {
        let (call, request) = RpcContext::split(request)?;
        let open = async { self.node(&call).grant(request.into(), call.options()?).await };
        call.respond(open.await.map(|answer| v1::SessionOpenResponse {
            header: Some(answer.header.into()),
            session_id: answer.result.id,
            ttl_ms: answer.result.ttl.as_millis() as u64,
            responses_max: SESSION_RESPONSES_MAX as u64,
        }))
    }

    async fn keep_alive(
        &self,
        request: Request<Streaming<v1::LeaseKeepAliveRequest>>,
    ) -> Reply<Messages<v1::LeaseKeepAliveResponse>> {
        Lease::keep_alive(self, request).await
    }

    async fn close(&self, request: Request<v1::SessionCloseRequest>) -> Reply<v1::SessionCloseResponse> {
        let (call, request) = RpcContext::split(request)?;
        let close = async { self.node(&call).revoke(request.session_id, call.options()?).await };
        call.respond(
            close.await.map(|answer| v1::SessionCloseResponse { header: Some(answer.header.into()) }),
        )
    }
}

/// Handles up to [`IN_FLIGHT_MAX`] requests concurrently and returns the responses in any order. Each request
/// is charged to `call`'s memory budget. While the budget is exhausted, requests are handled one at a time
/// rather than refused, so that leases stay alive.
///
/// Each request runs in its own task. The response stream is polled only while the client reads, so
/// a request driven by that stream could stall while holding its admission permit. Dropping the
/// stream aborts the tasks.
pub(crate) fn respond_concurrently<Req, Resp, F>(
    call: RpcContext,
    requests: impl Stream<Item = Result<Req, Status>> + Send + 'static,
    handle: impl Fn(Req) -> F + Send + 'static,
) -> Messages<Resp>
where
    Req: Send + 'static,
    Resp: Send + 'static,
    F: Future<Output = Resp> + Send + 'static,
{
    let respond = move |request: Result<Req, Status>| {
        let task = request.map(|request| AbortOnDropHandle::new(tokio::spawn(pausable(handle(request)))));
        let panicked = |panic: JoinError| convert::to_status(&Error::Stopped(panic.to_string()), "");
        async move { task?.await.map_err(panicked) }
    };
    let mut tasks = Box::pin(requests.map(respond)).fuse();
    let mut running = FuturesUnordered::new();
    stream::poll_fn(move |cx| {
        while running.len() < IN_FLIGHT_MAX
            && (running.is_empty() || call.memory().check(KEEP_ALIVE_BYTES).is_ok())
            && let Poll::Ready(Some(task)) = tasks.poll_next_unpin(cx)
        {
            call.memory().hold(KEEP_ALIVE_BYTES);
            running.push(task);
        }
        match ready!(running.poll_next_unpin(cx)) {
            Some(response) => {
                call.memory().release(KEEP_ALIVE_BYTES);
                Poll::Ready(Some(response))
            }
            None if tasks.is_done() => Poll::Ready(None),
            None => Poll::Pending,
        }
    })
    .boxed()
}

fn keep_alive_error(id: u64, error: &Error, call: &RpcContext) -> v1::LeaseKeepAliveResponse {
    if error.refusal().is_some() {
        call.log(error);
    }
    v1::LeaseKeepAliveResponse {
        header: None,
        id,
        ttl_ms: 0,
        error: Some(convert::error::detail(error, call.id())),
        error_message: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use tokio::{sync::Semaphore, task::yield_now, time::sleep};

    use super::*;
    use crate::context::tests::{call, limited_call};

    #[tokio::test(start_paused = true)]
    async fn keep_alives_release_their_permits_even_if_no_response_is_read() {
        let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        let start = Arc::new(Semaphore::new(0));
        let (all, started) = (permits.clone(), start.clone());
        let mut responses = respond_concurrently(call(), stream::iter((0..).map(Ok)), move |id: u64| {
            let (permits, started) = (permits.clone(), started.clone());
            async move {
                let _permit = permits.acquire().await;
                let _started = started.acquire().await;
                id
            }
        });
        let mut next = responses.next();
        assert!(futures::poll!(&mut next).is_pending(), "the requests are still blocked");
        while all.available_permits() > 0 {
            yield_now().await;
        }
        start.add_permits(1);
        // The paused clock advances only when all tasks are idle.
        sleep(Duration::from_millis(1)).await;
        assert_eq!(all.available_permits(), IN_FLIGHT_MAX);
        assert!(matches!(next.await, Some(Ok(0..256))));
    }

    #[tokio::test]
    async fn keep_alives_are_charged_and_run_serially_under_memory_pressure() {
        for (bytes_max, in_flight) in [(64 << 20, IN_FLIGHT_MAX), (0, 1)] {
            let call = limited_call(bytes_max);
            let held = || call.memory().connection().share.held();
            let (idle, requests) = (held(), stream::iter((0..300).map(Ok)));
            let mut responses = respond_concurrently(call.clone(), requests, std::future::ready::<u64>);
            assert!(futures::poll!(responses.next()).is_pending(), "no task has run yet");
            assert_eq!(held() - idle, in_flight * KEEP_ALIVE_BYTES);
            assert_eq!(responses.count().await, 300);
            assert_eq!(held(), idle);
        }
    }
}
