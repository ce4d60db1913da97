//! [`LeaseApi`] over gRPC.

use bytes::Bytes;
use futures::stream;
use quorate_types::{
    CallOptions, Error, Grant, Granted, KeptAlive, LeaseId, LeaseInfo, LeaseList, Revoked, Route, WriteAnswer,
};
use tonic::{Response, Status};

use crate::{
    Client,
    api::{AsyncResult, LeaseApi},
    call::{pace::Work, retry::Kind},
    connection::{pipeline::Transport, services},
    pb::{
        convert::{self, error, lease},
        v1,
    },
};

impl LeaseApi for Client {
    fn grant(&self, grant: Grant, options: CallOptions) -> impl AsyncResult<WriteAnswer<Granted>> {
        self.in_task(move |client| async move {
            if grant.session {
                return Err(Error::Invalid(
                    "a client opens its own session automatically; use an embedded node to open others"
                        .into(),
                ));
            }
            let send =
                |to: Transport, request| async move { services::lease(to.channel).grant(request).await };
            let message = v1::LeaseGrantRequest::from(grant);
            client.write(options, &message, send, lease::granted).await
        })
    }

    fn revoke(&self, id: LeaseId, options: CallOptions) -> impl AsyncResult<WriteAnswer<Revoked>> {
        self.in_task(move |client| async move {
            let send =
                |to: Transport, request| async move { services::lease(to.channel).revoke(request).await };
            let message = v1::LeaseRevokeRequest { id, write_options: None };
            client.write(options, &message, send, lease::revoked).await
        })
    }

    fn keep_alive(&self, id: LeaseId, options: CallOptions) -> impl AsyncResult<KeptAlive> {
        self.in_task(move |client| async move {
            let plan = client.plan(Kind::Read, Route::Leader, options)?.urgent().doing(Work::Renewal);
            let send = |to: Transport, request: tonic::Request<v1::LeaseKeepAliveRequest>| async move {
                let (metadata, extensions, message) = request.into_parts();
                let one = tonic::Request::from_parts(metadata, extensions, stream::iter([message]));
                first(services::lease(to.channel).keep_alive(one).await?.into_inner()).await
            };
            let answered = client.call(&plan, || v1::LeaseKeepAliveRequest { id }, send).await?;
            let kept = lease::kept_alive(answered.message)?;
            client.learn_term(&answered.endpoint, &kept.header)?;
            Ok(kept)
        })
    }

    fn time_to_live(
        &self,
        id: LeaseId,
        keys_after: Option<Bytes>,
        options: CallOptions,
    ) -> impl AsyncResult<LeaseInfo> {
        self.in_task(move |client| async move {
            let work = if keys_after.is_some() { Work::Scan } else { Work::Quorum };
            let plan = client.plan(Kind::Read, Route::Any, options)?.doing(work);
            let send = |to: Transport, request| async move {
                services::lease(to.channel).time_to_live(request).await
            };
            let message = || v1::LeaseTimeToLiveRequest {
                id,
                keys: keys_after.is_some(),
                keys_after: keys_after.clone().unwrap_or_default(),
            };
            let answered = client.call(&plan, message, send).await?;
            let info = lease::lease_info(answered.message)?;
            client.learn_term(&answered.endpoint, &info.header)?;
            Ok(info)
        })
    }

    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> impl AsyncResult<LeaseList> {
        self.in_task(move |client| async move {
            let plan = client.plan(Kind::Read, Route::Any, options)?.doing(Work::Scan);
            let send =
                |to: Transport, request| async move { services::lease(to.channel).list(request).await };
            let answered = client.call(&plan, || v1::LeaseListRequest { after, limit }, send).await?;
            let list = lease::lease_list(answered.message)?;
            client.learn_term(&answered.endpoint, &list.header)?;
            Ok(list)
        })
    }
}

/// Reads the answer to the single keep-alive sent on a stream. The API reports errors inside the answer. This
/// function converts them to a status, so that the call is retried like any other. Errors about the lease
/// itself stay in the answer, because a retry cannot help.
async fn first(
    mut answers: tonic::Streaming<v1::LeaseKeepAliveResponse>,
) -> Result<Response<v1::LeaseKeepAliveResponse>, Status> {
    let answer = answers.message().await?;
    let answer = answer.ok_or_else(|| Status::unavailable("the stream ended without an answer"))?;
    match answer.error.clone().map(|detail| error::from_detail(detail, &answer.error_message)) {
        Some(refusal) if refusal.refusal().is_some() => Err(convert::to_status(&refusal, "")),
        None | Some(Error::LeaseNotFound(_) | Error::Invalid(_)) => Ok(Response::new(answer)),
        Some(refusal) => Err(convert::to_status(&refusal, "")),
    }
}
