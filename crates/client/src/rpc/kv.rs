//! [`KvApi`] over gRPC.

use std::{future::Future, sync::Arc};

use futures::FutureExt;
use prost::Message;
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Header, KeyValue, Level, Put, Range,
    RangeAnswer, Revision, Route, Txn, TxnResult, WriteAnswer,
};
use tonic::{Request, Response, Status};

use crate::{
    Client,
    api::{AsyncResult, KvApi},
    call::{boxed, retry::Kind, session::SequenceNumber},
    connection::{
        pipeline::{Pipelined, Transport},
        services,
    },
    pb::{
        convert::{self, answer},
        large::AnswerSize,
        v1::{self, leased_kv_client::LeasedKvClient},
    },
};

impl KvApi for Client {
    fn range_with(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<RangeAnswer> {
        boxed(async move {
            let is_current = consistency.level == Level::Linearizable && range.revision == 0;
            let is_eventual = consistency.level == Level::Eventual && range.revision == 0;
            let request =
                v1::RangeRequest { query: Some(range.into()), consistency: Some(consistency.into()) };

            let mut plan = self.plan_read(consistency, request.is_large(), options)?;
            // Scripts test a member with a single read, and give it as the only endpoint.
            plan.keeps_to_endpoints = plan.route == Route::Any && self.view().cluster().is_none();

            let seen = self.view().revision();
            let in_flight = self.kv_call_started();
            let send = |to: Transport, request| {
                let oldest = if is_eventual && to.is_hedge { self.view().eventual_revision() } else { 0 };
                to.send(request, in_flight.pipelined).map(move |response| not_before(oldest, response?))
            };
            let answered = self.call(&plan, || request.clone(), send).await?;
            let answer = answer::range(answered.message, consistency.level)?;
            self.learn_from_read(&answered.endpoint, &answer.header, answer.evidence.leader_id)?;
            if is_eventual {
                self.view().learn_eventual_revision(answer.header.revision);
            }
            if is_current && answer.header.revision < seen {
                self.view().roll_back(answer.header.revision);
            }
            Ok(answer)
        })
    }

    fn put_with(&self, put: Put, options: CallOptions) -> impl AsyncResult<WriteAnswer<Option<KeyValue>>> {
        boxed(async move {
            let request = |write_options| v1::PutRequest { write_options, ..put.clone().into() };
            self.write_kv(options, request, answer::put).await
        })
    }

    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>> {
        boxed(async move {
            let request = |write_options| v1::DeleteRequest { write_options, ..delete.clone().into() };
            self.write_kv(options, request, answer::delete).await
        })
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        boxed(async move {
            let request = |write_options| v1::TxnRequest { txn: Some(txn.clone().into()), write_options };
            if !txn.is_read_only() || !options.guards.is_empty() || options.session.is_some() {
                return self.write_kv(options, request, answer::txn).await;
            }
            // This is a read: it needs no session, and any member can serve it.
            let plan = self.plan_read(Consistency::default(), true, options)?;
            let in_flight = self.kv_call_started();
            let send = |to: Transport, request| to.send(request, in_flight.pipelined);
            let answered = self.call(&plan, || request(None), send).await?;
            let answer = answer::txn(answered.message)?;
            self.learn_term(&answered.endpoint, &answer.header)?;
            Ok(answer)
        })
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>> {
        boxed(async move {
            let send =
                |to: Transport, request| async move { services::kv(to.channel).compact(request).await };
            let request = |write_options| v1::CompactRequest { revision, write_options };
            if !options.guards.is_empty() {
                return self.write(options, request, send, answer::compact).await;
            }
            // Do not open a session: compacting twice is harmless, and a cluster that is low on disk space
            // would refuse to create one.
            let mut plan = self.plan(Kind::IdempotentWrite, Route::Leader, options.clone())?;
            // A copy could be refused because the first attempt has succeeded.
            plan.may_hedge = false;
            let answered = self.call(&plan, || request(convert::write_options(&options)), send).await?;
            let answer = answer::compact(answered.message)?;
            self.learn_term(&answered.endpoint, &answer.header)?;
            Ok(answer)
        })
    }
}

impl Client {
    /// Sends a write that can go through the pipeline.
    async fn write_kv<R: Pipelined, T>(
        &self,
        options: CallOptions,
        request: impl Fn(Option<v1::WriteOptions>) -> R + Sync,
        convert: impl Fn(R::Answer) -> Result<WriteAnswer<T>, Error>,
    ) -> Result<WriteAnswer<T>, Error> {
        let in_flight = self.kv_call_started();
        let send = |to: Transport, request| to.send(request, in_flight.pipelined);
        self.write(options, request, send, convert).await
    }

    /// Implements [`Api::leased_txn`](crate::api::Api::leased_txn).
    pub(crate) fn send_leased_txn(
        &self,
        grant: Grant,
        txn: Txn,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        boxed(async move {
            let request = |write_options: Option<v1::WriteOptions>| {
                // The grant gets its own sequence number, so that the session recognizes a delayed duplicate of it.
                // Otherwise the duplicate could revive a lease that has ended.
                let mut of_grant = write_options.clone();
                if let Some(session) = of_grant.as_mut().and_then(|options| options.session.as_mut()) {
                    session.seq += 1;
                }
                v1::LeasedTxnRequest {
                    grant: Some(v1::LeaseGrantRequest { write_options: of_grant, ..grant.into() }),
                    txn: Some(v1::TxnRequest { txn: Some(txn.clone().into()), write_options }),
                }
            };
            self.write_several(2, options, request, send_grant_and_txn, answer::txn).await
        })
    }

    /// Sends a write. The write takes a sequence number from the client's session, unless the caller provides
    /// one or sessions are disabled.
    pub(crate) async fn write<M: Message, A: Send + 'static, S, F, T>(
        &self,
        options: CallOptions,
        message: impl Fn(Option<v1::WriteOptions>) -> M + Sync,
        send: S,
        convert: impl Fn(A) -> Result<WriteAnswer<T>, Error>,
    ) -> Result<WriteAnswer<T>, Error>
    where
        S: Fn(Transport, Request<M>) -> F + Sync,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        self.write_several(1, options, message, send, convert).await
    }

    /// Sends a request that contains `count` writes. `message` receives the first of their sequence numbers.
    async fn write_several<M: Message, A: Send + 'static, S, F, T>(
        &self,
        count: u64,
        options: CallOptions,
        message: impl Fn(Option<v1::WriteOptions>) -> M + Sync,
        send: S,
        convert: impl Fn(A) -> Result<WriteAnswer<T>, Error>,
    ) -> Result<WriteAnswer<T>, Error>
    where
        S: Fn(Transport, Request<M>) -> F + Sync,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let uses_own_session = self.inner.settings.sessions && options.session.is_none();
        let has_session = uses_own_session || options.session.is_some();
        let kind = if has_session { Kind::IdempotentWrite } else { Kind::Write };
        let plan = self.plan(kind, Route::Leader, options.clone())?;

        // Wait before taking a sequence number, so that a burst leaves the session's window to small writes.
        let bytes = message(None).encoded_len();
        let upload = self.inner.uploads.admit(bytes, plan.deadline).await?;

        let answered = loop {
            let number = match uses_own_session {
                true => Some(self.inner.sessions.sequence_number(self, count, plan.deadline).await?),
                false => None,
            };
            let message = || {
                let session = number.as_ref().map(SequenceNumber::for_attempt).or(options.session);
                message(convert::write_options(&CallOptions { session, ..options.clone() }))
            };
            match (self.call(&plan, message, &send).await, number) {
                // Retrying in a new session is safe: if any attempt might have been applied, `call` would
                // have returned that attempt's error instead of `SessionExpired`.
                (Err(Error::SessionExpired(_)), Some(number)) => number.mark_session_expired(),
                (answered, _) => break answered?,
            }
        };
        if let Some(upload) = upload {
            upload.acknowledge();
        }

        let answer = convert(answered.message)?;
        self.learn_term(&answered.endpoint, &answer.header)?;
        Ok(answer)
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

/// Makes one attempt of a leased transaction. A hedge sends the two writes separately, because a member of 0.1.4 revokes
/// the lease if the transaction of its copy comes too late.
async fn send_grant_and_txn(
    to: Transport,
    request: Request<v1::LeasedTxnRequest>,
) -> Result<Response<v1::TxnResponse>, Status> {
    if !to.is_hedge {
        return LeasedKvClient::new(to.channel).txn(request).await;
    }

    let (metadata, extensions, both) = request.into_parts();
    let grant = Request::from_parts(metadata.clone(), extensions.clone(), both.grant.unwrap_or_default());
    services::lease(to.channel.clone()).grant(grant).await?;

    let txn = Request::from_parts(metadata, extensions, both.txn.unwrap_or_default());
    services::kv(to.channel).txn(txn).await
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
