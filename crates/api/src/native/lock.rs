//! `quorate.v1.Lock`: runs the client library's lock recipe on the member, for clients in other
//! languages.

use std::time::Duration;

use futures::{
    Stream, StreamExt, TryFutureExt, TryStreamExt,
    stream::{self, BoxStream},
};
use quorate_client::recipes::lock::{self, CleanUp};
use quorate_common::pb::{convert, v1};
use quorate_node::{Node, OnFailure};
use quorate_types::{Acquire, CallOptions, Error, Guard, LockKey, LockProgress};
use tokio::time::{Instant, timeout};
use tonic::Request;

use crate::{Handlers, Messages, Reply, context::RpcContext, large::encode, slots};

/// How often a waiting client hears its position.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Chooses how a failed call leaves the queue.
async fn clean_up(
    node: &Node,
    acquire: &Acquire,
    on_failure: OnFailure,
    deadline: Option<Instant>,
    options: &mut CallOptions,
) -> Result<CleanUp, Error> {
    let claim = node.claim_entry(LockKey::requested_by(acquire), on_failure, deadline, options).await?;
    Ok(claim.map_or(CleanUp::Entry, CleanUp::Claim))
}

/// Repeats the last position, so that a client can tell a long wait from a member that is paused or cut off. The
/// repeats stop as soon as contact is overdue, which leaves the client time to move before the leader withdraws its call.
fn with_repeats(
    progress: BoxStream<'static, Result<LockProgress, Error>>,
    node: Node,
) -> impl Stream<Item = Result<LockProgress, Error>> {
    stream::try_unfold((progress, node, None), async |(mut progress, node, last): (_, Node, Option<_>)| {
        let next = loop {
            match timeout(REPEAT_INTERVAL, node.unless_stuck(progress.try_next())).await {
                Ok(next) => break next?,
                Err(_) if last.is_some() && !node.is_contact_overdue() && !node.is_out_of_touch() => {
                    break last;
                }
                Err(_) => {}
            }
        };
        Ok(next.map(|next| (next.clone(), (progress, node, Some(next)))))
    })
}

impl Handlers {
    /// Joins a lock's queue, and streams the client's position until the lock is granted or the client's
    /// deadline passes. `on_failure` applies if the stream ends earlier.
    async fn queue(
        &self,
        request: v1::LockAcquireRequest,
        on_failure: OnFailure,
        call: &RpcContext,
    ) -> Result<Messages<v1::LockAcquireResponse>, Error> {
        let acquire: Acquire = request.try_into()?;
        let entry = LockKey::requested_by(&acquire);
        slots::admit_waiter(&self.node(call), call, &entry, LockKey::queue(&acquire.name)).await?;

        let mut options = call.options()?;
        let (node, now) = (self.node(call).without_failover(), self.node(call));
        let deadline = call.own_deadline();
        let queue = async move {
            let clean_up = clean_up(&node, &acquire, on_failure, deadline, &mut options).await?;
            lock::acquire_with(&node, acquire, clean_up, options).await
        };
        let progress = queue.map_ok(lock::Waiter::into_stream).try_flatten_stream().boxed();
        let progress = with_repeats(progress, self.node(call))
            .map_ok(move |progress| convert::lock::progress(progress, now.header("")));
        Ok(call.clone().items(quorate_types::phrases::THE_LOCK, progress))
    }
}

#[tonic::async_trait]
impl v1::lock_server::Lock for Handlers {
    type AcquireStream = Messages<v1::LockAcquireResponse>;

    async fn acquire(&self, request: Request<v1::LockAcquireRequest>) -> Reply<Self::AcquireStream> {
        // Only the HTTP API, which calls from inside this process, can choose.
        let on_failure = request.extensions().get().copied().unwrap_or(OnFailure::KeepsPlace);
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.queue(request, on_failure, &call).await)
    }

    async fn try_acquire(
        &self,
        request: Request<v1::LockAcquireRequest>,
    ) -> Reply<v1::LockTryAcquireResponse> {
        let (call, request) = RpcContext::split(request)?;
        let acquire = async {
            let (node, acquire) = (self.node(&call).without_failover(), request.try_into()?);
            let mut options = call.options()?;
            let clean_up = clean_up(&node, &acquire, OnFailure::Leaves, None, &mut options).await?;
            lock::try_acquire_with(&node, acquire, clean_up, options).await
        };
        call.respond(acquire.await.map(|(header, held)| v1::LockTryAcquireResponse {
            header: Some(header.into()),
            held: held.map(Into::into),
        }))
    }

    /// Releases a lock, or leaves its queue.
    async fn release(&self, request: Request<v1::LockReleaseRequest>) -> Reply<v1::LockReleaseResponse> {
        let (call, request) = RpcContext::split(request)?;
        let v1::LockReleaseRequest { owner_key, fencing_token, write_options } = request;
        let grant = Guard { owner_key, fencing_token };
        let release =
            async { lock::release(&self.node(&call), grant, call.write_options(write_options)?).await };
        call.respond(release.await)
    }

    async fn inspect(&self, request: Request<v1::LockInspectRequest>) -> Reply<v1::LockInspectResponse> {
        let (call, request) = RpcContext::split(request)?;
        let inspect = async { lock::inspect(&self.node(&call), &request.name, call.options()?).await };
        let response = call.respond(inspect.await)?;
        encode::unary(&self.node, &call, response).await
    }
}
