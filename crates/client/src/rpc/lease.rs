//! The calls for leases. `renewals` has their keep-alives.

use bytes::Bytes;
use quorate_common::pb::convert::lease;
use quorate_types::{
    CallOptions, Error, Grant, Granted, LeaseId, LeaseInfo, LeaseList, Revoked, Route, WriteAnswer,
};

use crate::{
    Client,
    call::{pace::Work, retry::Kind},
    connection::{pipeline::Transport, services},
    pb::v1,
};

impl Client {
    pub(crate) async fn send_grant(
        &self,
        grant: Grant,
        options: CallOptions,
    ) -> Result<WriteAnswer<Granted>, Error> {
        if grant.session {
            return Err(Error::Invalid(
                "a client opens its own session automatically; use an embedded node to open others".into(),
            ));
        }
        let send = |to: Transport, request| async move { services::lease(to.channel).grant(request).await };
        let message = v1::LeaseGrantRequest::from(grant);
        self.write(options, &message, send, lease::granted).await
    }

    pub(crate) async fn send_revoke(
        &self,
        id: LeaseId,
        options: CallOptions,
    ) -> Result<WriteAnswer<Revoked>, Error> {
        let send = |to: Transport, request| async move { services::lease(to.channel).revoke(request).await };
        let message = v1::LeaseRevokeRequest { id, write_options: None };
        self.write(options, &message, send, lease::revoked).await
    }

    pub(crate) async fn send_time_to_live(
        &self,
        id: LeaseId,
        keys_after: Option<Bytes>,
        options: CallOptions,
    ) -> Result<LeaseInfo, Error> {
        let work = if keys_after.is_some() { Work::Scan } else { Work::Quorum };
        let plan = self.plan(Kind::Read, Route::Any, options)?.doing(work);
        let send =
            |to: Transport, request| async move { services::lease(to.channel).time_to_live(request).await };
        let message = || v1::LeaseTimeToLiveRequest {
            id,
            keys: keys_after.is_some(),
            keys_after: keys_after.clone().unwrap_or_default(),
        };
        let answered = self.call(&plan, message, send).await?;
        let info = lease::lease_info(answered.message)?;
        self.learn_term(&answered.endpoint, &info.header)?;
        Ok(info)
    }

    pub(crate) async fn send_leases(
        &self,
        after: LeaseId,
        limit: u64,
        options: CallOptions,
    ) -> Result<LeaseList, Error> {
        let plan = self.plan(Kind::Read, Route::Any, options)?.doing(Work::Scan);
        let send = |to: Transport, request| async move { services::lease(to.channel).list(request).await };
        let answered = self.call(&plan, || v1::LeaseListRequest { after, limit }, send).await?;
        let list = lease::lease_list(answered.message)?;
        self.learn_term(&answered.endpoint, &list.header)?;
        Ok(list)
    }
}
