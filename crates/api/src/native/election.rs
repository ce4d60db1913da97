//! `quorate.v1.Election`: runs the client library's election recipe on the member, for clients in
//! other languages.

use futures::{StreamExt, TryFutureExt, stream};
use quorate_client::recipes::election;
use quorate_common::pb::v1::{self, lock_server::Lock};
use quorate_types::{Error, Guard};
use tonic::Request;

use crate::{Handlers, Messages, Reply, context::RpcContext};

#[tonic::async_trait]
impl v1::election_server::Election for Handlers {
    type CampaignStream = Messages<v1::LockAcquireResponse>;
    type ObserveStream = Messages<v1::LeaderResponse>;

    /// Campaigns by queueing for the exclusive lock that has the same name as the election.
    async fn campaign(&self, request: Request<v1::CampaignRequest>) -> Reply<Self::CampaignStream> {
        let request = request.map(|candidacy| {
            let v1::CampaignRequest { name, session_id, value } = candidacy;
            v1::LockAcquireRequest { name, session_id, mode: None, value }
        });
        self.acquire(request).await
    }

    async fn proclaim(&self, request: Request<v1::ProclaimRequest>) -> Reply<v1::ProclaimResponse> {
        let (call, request) = RpcContext::split(request)?;
        let v1::ProclaimRequest { owner_key, fencing_token, value, write_options } = request;
        let leader = Guard { owner_key, fencing_token };
        let proclaim = async {
            election::proclaim(&self.node(&call), leader, value, call.write_options(write_options)?).await
        };
        call.respond(proclaim.await)
    }

    async fn leader(&self, request: Request<v1::LeaderRequest>) -> Reply<v1::LeaderResponse> {
        let (call, request) = RpcContext::split(request)?;
        let leader = async { election::leader(&self.node(&call), &request.name, call.options()?).await };
        call.respond(leader.await)
    }

    /// Streams the current leader and every later change, until the client's deadline passes or an error
    /// occurs. A member that has lost touch with the others ends the stream, because it no longer learns of
    /// changes.
    async fn observe(&self, request: Request<v1::ObserveRequest>) -> Reply<Self::ObserveStream> {
        let (call, request) = RpcContext::split(request)?;
        let v1::ObserveRequest { name, after_revision } = request;
        let node = self.node(&call);
        let out_of_touch = stream::once(async move {
            node.wait_until_out_of_touch().await;
            Err(Error::NotReady("it has lost touch with the other members".to_owned()))
        });
        let node = self.node(&call);
        call.respond(call.options().map(|options| {
            let observed =
                async move { election::observe_for_client(&node, &name, after_revision, options).await };
            let leaders = observed.try_flatten_stream().map(|leader| leader.map(Into::into));
            call.clone().items("a leader change", stream::select(leaders, out_of_touch))
        }))
    }

    async fn resign(&self, request: Request<v1::LockReleaseRequest>) -> Reply<v1::LockReleaseResponse> {
        self.release(request).await
    }
}
