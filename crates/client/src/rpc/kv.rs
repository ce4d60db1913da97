//! The calls for keys.

use std::sync::Arc;

use futures::FutureExt;
use quorate_common::pb::{
    convert::{self, answer},
    large::AnswerSize,
};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Header, KeyValue, Level, Put, Range,
    RangeAnswer, Revision, Route, Txn, TxnResult, WriteAnswer,
};
use tonic::{Response, Status};

use super::write::WriteMessage;
use crate::{
    Client,
    call::retry::Kind,
    connection::{
        pipeline::{Pipelined, Transport},
        services,
    },
    pb::v1::{self, leased_kv_client::LeasedKvClient},
};

impl Client {
    pub(crate) async fn send_range(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<RangeAnswer, Error> {
        let is_current = consistency.level == Level::Linearizable && range.revision == 0;
        let is_eventual = consistency.level == Level::Eventual && range.revision == 0;
        let request = v1::RangeRequest { query: Some(range.into()), consistency: Some(consistency.into()) };

        let mut plan = self.plan_read(consistency, request.is_large(), options)?;
        // Scripts test a member with a single read, and give it as the only endpoint.
        plan.keeps_to_endpoints = plan.route == Route::Any && !self.view().has_met_cluster();

        let seen = self.view().revision();
        let in_flight = self.kv_call_started();
        let send = |to: Transport, request| {
            let oldest = if is_eventual && to.is_hedge { self.view().eventual_revision() } else { 0 };
            to.send(request, in_flight.pipelined).map(move |response| not_before(oldest, response?))
        };
        let answered = self.call(&plan, || request.clone(), send).await?;
        let answer = answer::range(answered.message, consistency.level)?;
        self.learn_from_read(&answered.endpoint, &answer.header, answer.evidence.leader_id)?;
        self.review_evidence(&answered.endpoint, plan.route, &answer.evidence);
        if is_eventual {
            self.view().learn_eventual_revision(answer.header.revision);
        }
        if is_current && answer.header.revision < seen {
            self.view().roll_back(answer.header.revision);
        }
        Ok(answer)
    }

    pub(crate) async fn send_put(
        &self,
        put: Put,
        options: CallOptions,
    ) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
        let request = v1::PutRequest::from(put);
        self.write_kv(options, &request, answer::put).await
    }

    pub(crate) async fn send_delete(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> Result<WriteAnswer<DeleteResult>, Error> {
        let request = v1::DeleteRequest::from(delete);
        self.write_kv(options, &request, answer::delete).await
    }

    pub(crate) async fn send_txn(
        &self,
        txn: Txn,
        options: CallOptions,
    ) -> Result<WriteAnswer<TxnResult>, Error> {
        let is_write = !txn.is_read_only() || !options.guards.is_empty() || options.session.is_some();
        let request = v1::TxnRequest { txn: Some(txn.into()), write_options: None };
        if is_write {
            return self.write_kv(options, &request, answer::txn).await;
        }
        // This is a read: it needs no session, and any member can serve it.
        let plan = self.plan_read(Consistency::default(), true, options)?;
        let in_flight = self.kv_call_started();
        let send = |to: Transport, request| to.send(request, in_flight.pipelined);
        let answered = self.call(&plan, || request.clone(), send).await?;
        let answer = answer::txn(answered.message)?;
        self.learn_term(&answered.endpoint, &answer.header)?;
        Ok(answer)
    }

    pub(crate) async fn send_compact(
        &self,
        revision: Revision,
        options: CallOptions,
    ) -> Result<WriteAnswer<()>, Error> {
        let send = |to: Transport, request| async move { services::kv(to.channel).compact(request).await };
        let request = v1::CompactRequest { revision, write_options: convert::write_options(&options) };
        if !options.guards.is_empty() {
            return self.write(options, &request, send, answer::compact).await;
        }
        // Do not open a session: compacting twice is harmless, and a cluster that is low on disk space
        // would refuse to create one.
        let mut plan = self.plan(Kind::IdempotentWrite, Route::Leader, options)?;
        // A copy could be refused because the first attempt has succeeded.
        plan.may_hedge = false;
        let answered = self.call(&plan, || request.clone(), send).await?;
        let answer = answer::compact(answered.message)?;
        self.learn_term(&answered.endpoint, &answer.header)?;
        Ok(answer)
    }

    /// Sends a write that can go through the pipeline.
    async fn write_kv<R: Pipelined + WriteMessage, T>(
        &self,
        options: CallOptions,
        request: &R,
        convert: impl Fn(R::Answer) -> Result<WriteAnswer<T>, Error>,
    ) -> Result<WriteAnswer<T>, Error> {
        let in_flight = self.kv_call_started();
        let send = |to: Transport, request| to.send(request, in_flight.pipelined);
        self.write(options, request, send, convert).await
    }

    pub(crate) async fn send_leased_txn(
        &self,
        grant: Grant,
        txn: Txn,
        options: CallOptions,
    ) -> Result<WriteAnswer<TxnResult>, Error> {
        let txn = v1::TxnRequest { txn: Some(txn.into()), write_options: None };
        let request = v1::LeasedTxnRequest { grant: Some(grant.into()), txn: Some(txn) };
        let send = |to: Transport, request| async move { LeasedKvClient::new(to.channel).txn(request).await };
        self.write(options, &request, send, answer::txn).await
    }

    /// Updates the cluster view from the answer to a read. The member at `endpoint` served the read itself
    /// and reported `leader` as the leader.
    ///
    /// # Errors
    /// `WrongCluster`.
    pub(crate) fn learn_from_read(
        &self,
        endpoint: &str,
        header: &Header,
        leader: Option<u64>,
    ) -> Result<(), Error> {
        let mut view = self.view();
        view.learn_cluster(endpoint, header.cluster_id)?;
        view.learn_revision(header.revision);
        view.learn_member(endpoint, header.member_id);
        view.learn_leader(header.term, leader);
        Ok(())
    }

    /// Records the term from the answer to a write or a lease call. Members forward such requests, so the
    /// answer does not identify the member at `endpoint`.
    ///
    /// # Errors
    /// `WrongCluster`.
    pub(crate) fn learn_term(&self, endpoint: &str, header: &Header) -> Result<(), Error> {
        let mut view = self.view();
        view.learn_cluster(endpoint, header.cluster_id)?;
        view.learn_revision(header.revision);
        view.learn_term(header.term);
        Ok(())
    }
}

/// Refuses an answer from before the revision `oldest`, so that a hedge does not take the client back in time.
fn not_before(
    oldest: Revision,
    response: Response<v1::RangeResponse>,
) -> Result<Response<v1::RangeResponse>, Status> {
    let revision = response.get_ref().header.as_ref().map_or(0, |header| header.revision);
    if revision < oldest {
        return Err(convert::to_status(&Error::WaitTimeout { have: revision, want: oldest }, ""));
    }
    Ok(response)
}

/// A guard that counts a call as in flight until dropped.
struct InFlight {
    _count: Arc<()>,
    /// Whether enough calls are in flight to use the pipeline.
    pipelined: bool,
}

impl Client {
    /// Registers a new `KvApi` call as in flight.
    fn kv_call_started(&self) -> InFlight {
        let count = self.inner.kv_calls.clone();
        // Exclude the client's own reference and this call's clone.
        let others = Arc::strong_count(&count) - 2;
        InFlight { _count: count, pipelined: others >= self.inner.settings.pipeline_above }
    }
}
