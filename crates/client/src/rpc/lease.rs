//! [`LeaseApi`] over gRPC.

use bytes::Bytes;
use quorate_types::{
    CallOptions, Error, Grant, Granted, KeptAlive, LeaseId, LeaseInfo, LeaseList, Revoked, Route, WriteAnswer,
};

use crate::{
    Client,
    api::{AsyncResult, LeaseApi},
    call::{pace::Work, retry::Kind},
    connection::{pipeline::Transport, services},
    pb::{convert::lease, v1},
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
        self.in_task(move |client| async move { client.renew_alone(id, options).await })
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
