//! `quorate.v1.Kv`.

use std::future;

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use quorate_client::{ScanAnswer, api::KvApi};
use quorate_common::pb::{convert, v1};
use quorate_node::only_delete;
use quorate_store::state::Operation;
use quorate_types::{CallOptions, Consistency, Error, Range, RangeAnswer, Scan, Txn, TxnResult, WriteAnswer};
use tonic::{Request, Response, Streaming};

use super::pipeline;
use crate::{
    Handlers, Messages, Reply, access,
    context::RpcContext,
    large::{
        self, Builder, encode,
        memory::{MemoryNeed, admit_written, bytes, check_written, read_within_budget, txn_bytes},
    },
};

/// The operations on keys, which unary calls and pipelined calls share.
impl Handlers {
    pub(crate) async fn range(
        &self,
        request: v1::RangeRequest,
        call: &RpcContext,
    ) -> Result<v1::RangeResponse, Error> {
        let range = Range::try_from(convert::required("query", request.query)?)?;
        let consistency = convert::consistency(request.consistency)?;

        let read = || async { self.node(call).range_with(range.clone(), consistency, call.options()?).await };
        let need = |answer: &RangeAnswer| MemoryNeed::of_pairs(&answer.result.kvs);
        Ok(read_within_budget(call, call.deadline(), read, need).await?.into())
    }

    pub(crate) async fn put(
        &self,
        request: v1::PutRequest,
        call: &RpcContext,
    ) -> Result<v1::PutResponse, Error> {
        let options = call.write_options(request.write_options.clone())?;
        let answer = self.node(call).put_with(request.into(), options).await?;
        check_written(call, bytes(answer.result.as_slice()))?;
        Ok(answer.into())
    }

    pub(crate) async fn delete(
        &self,
        request: v1::DeleteRequest,
        call: &RpcContext,
    ) -> Result<v1::DeleteResponse, Error> {
        let options = call.write_options(request.write_options.clone())?;
        let answer = self.node(call).delete_with(request.try_into()?, options).await?;
        check_written(call, bytes(&answer.result.prev_kvs))?;
        Ok(answer.into())
    }

    pub(crate) async fn txn(
        &self,
        request: v1::TxnRequest,
        call: &RpcContext,
    ) -> Result<v1::TxnResponse, Error> {
        let (txn, options) = self.txn_of(request, call)?;
        if txn.is_read_only() && options.session.is_none() {
            return self.read_only_txn(txn, options, call).await;
        }

        let answer = self.node(call).txn_with(txn, options).await?;
        check_written(call, txn_bytes(&answer.result))?;
        Ok(answer.into())
    }

    /// Runs a transaction directly after the grant of its lease.
    async fn leased_txn(
        &self,
        request: v1::LeasedTxnRequest,
        call: &RpcContext,
    ) -> Result<v1::TxnResponse, Error> {
        // These writes do not wait with a burst, because the transaction could then overtake the grant.
        let node = self.node_for(call.origin(), call);
        let grant = convert::required("grant", request.grant)?;
        let (txn, options) = self.txn_of(convert::required("txn", request.txn)?, call)?;
        let grant_options = call.write_options(grant.write_options.clone())?;

        let answer = node.grant_and_txn(grant.into(), grant_options, txn, options).await?;
        check_written(call, txn_bytes(&answer.result))?;
        Ok(answer.into())
    }

    fn txn_of(&self, request: v1::TxnRequest, call: &RpcContext) -> Result<(Txn, CallOptions), Error> {
        let txn = convert::txn(convert::required("txn", request.txn)?, self.node.limits().txn_depth_max)?;
        Ok((txn, call.write_options(request.write_options)?))
    }

    async fn read_only_txn(
        &self,
        txn: Txn,
        options: CallOptions,
        call: &RpcContext,
    ) -> Result<v1::TxnResponse, Error> {
        let read = || async {
            let options = CallOptions { guards: options.guards.clone(), ..call.options()? };
            self.node(call).txn_with(txn.clone(), options).await
        };
        let need = |answer: &WriteAnswer<TxnResult>| MemoryNeed::Whole(txn_bytes(&answer.result));
        Ok(read_within_budget(call, call.deadline(), read, need).await?.into())
    }

    /// Runs a write outside of a pipeline, where its answer can have any size.
    async fn write_streamed<T, M: Message + Default + From<WriteAnswer<T>>>(
        &self,
        op: Operation,
        options: CallOptions,
        call: &RpcContext,
        extract: impl FnOnce(TxnResult) -> Result<T, Error>,
    ) -> Result<Response<M>, Error> {
        let (WriteAnswer { header, result, write }, _) =
            self.node(call).transact(op, Consistency::default(), options).await?;
        admit_written(call, call.deadline(), MemoryNeed::of(&result)).await?;

        let build = |result| Ok(WriteAnswer { header, result: extract(result)?, write }.into());
        large::respond::<v1::KeyValue, _, _>(result, build, || {
            let call = call.clone();
            move |error| call.status(&error)
        })
    }

    async fn delete_streamed(
        &self,
        request: v1::DeleteRequest,
        call: &RpcContext,
    ) -> Result<Response<v1::DeleteResponse>, Error> {
        let options = call.write_options(request.write_options.clone())?;
        self.write_streamed(Operation::Delete(request.try_into()?), options, call, only_delete).await
    }

    async fn txn_streamed(
        &self,
        request: v1::TxnRequest,
        call: &RpcContext,
    ) -> Result<Response<v1::TxnResponse>, Error> {
        let (txn, options) = self.txn_of(request, call)?;
        if txn.is_read_only() && options.session.is_none() {
            return self.read_only_txn(txn, options, call).await.map(Response::new);
        }
        self.write_streamed(Operation::Txn(txn), options, call, Ok).await
    }

    /// Streams the pairs at one revision until the end of the range or the deadline.
    async fn scan(
        &self,
        request: v1::ScanRequest,
        call: RpcContext,
    ) -> Result<Messages<v1::ScanResponse>, Error> {
        let keys = convert::required("keys", request.keys)?.try_into()?;
        let scan = Scan { keys, revision: request.revision, keys_only: request.keys_only };
        let consistency = convert::consistency(request.consistency)?;

        let ScanAnswer { header, evidence, chunks: mut pairs } =
            self.node(&call).scan(scan, consistency, call.options()?).await?;

        // The node has already read the first chunk, so charge it to the budget until the client takes it.
        let first = pairs.try_next().await?.unwrap_or_default();
        let waiting = bytes(&first);
        call.memory().try_hold(waiting)?;
        let pairs = stream::once(future::ready(Ok(first))).chain(pairs).boxed();

        let response = v1::ScanResponse { header: Some(header.into()), kvs: Vec::new(), evidence: None };
        let head = v1::ScanResponse { evidence: Some(evidence.into()), ..response.clone() };
        let chunks = stream::try_unfold((pairs, call, waiting), move |(mut pairs, call, waiting)| {
            let response = response.clone();
            async move {
                call.memory().release(waiting);
                let next = call.next_chunk(pairs.try_next()).await.flatten();
                let kvs = next.map_err(|error| call.status(&error))?;
                Ok(kvs.map(|kvs| {
                    let kvs = kvs.into_iter().map(Into::into).collect();
                    (v1::ScanResponse { kvs, ..response }, (pairs, call, 0))
                }))
            }
        });
        Ok(stream::once(async { Ok(head) }).chain(chunks).boxed())
    }
}

#[tonic::async_trait]
impl v1::leased_kv_server::LeasedKv for Handlers {
    async fn txn(&self, request: Request<v1::LeasedTxnRequest>) -> Reply<v1::TxnResponse> {
        let (call, request) = RpcContext::split(request)?;
        let response = call.respond(self.leased_txn(request, &call).await)?;
        encode::unary(&self.node, &call, response).await
    }
}

#[tonic::async_trait]
impl v1::kv_server::Kv for Handlers {
    type ScanStream = Messages<v1::ScanResponse>;
    type PipelineStream = Messages<v1::PipelineResponse>;

    async fn range(&self, request: Request<v1::RangeRequest>) -> Reply<v1::RangeResponse> {
        let (call, request) = RpcContext::split(request)?;
        let response = call.respond(self.range(request, &call).await)?;
        encode::unary(&self.node, &call, response).await
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Reply<Self::ScanStream> {
        let (call, request) = RpcContext::split(request)?;
        let chunks = self.scan(request, call.clone()).await.map_err(|error| call.status(&error))?;
        Ok(encode::streaming(Builder::new(&self.node, call.memory()), chunks, |chunk| chunk.kvs.len()))
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Reply<v1::PutResponse> {
        let (call, request) = RpcContext::split(request)?;
        let response = call.respond(self.put(request, &call).await)?;
        encode::unary(&self.node, &call, response).await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Reply<v1::DeleteResponse> {
        let (call, request) = RpcContext::split(request)?;
        let response = self.delete_streamed(request, &call).await.map_err(|error| call.status(&error))?;
        encode::unary(&self.node, &call, response).await
    }

    async fn txn(&self, request: Request<v1::TxnRequest>) -> Reply<v1::TxnResponse> {
        let (call, request) = RpcContext::split(request)?;
        let response = self.txn_streamed(request, &call).await.map_err(|error| call.status(&error))?;
        encode::unary(&self.node, &call, response).await
    }

    async fn pipeline(
        &self,
        request: Request<Streaming<v1::PipelineRequest>>,
    ) -> Reply<Self::PipelineStream> {
        let token = access::token(request.metadata().as_ref()).map(<[u8]>::to_vec);
        let (call, requests) = RpcContext::split(request)?;
        Ok(Response::new(pipeline::responses(self.clone(), call, token, requests)))
    }

    async fn compact(&self, request: Request<v1::CompactRequest>) -> Reply<v1::CompactResponse> {
        let (call, request) = RpcContext::split(request)?;
        let options = call.write_options(request.write_options);
        let compact = async { self.node(&call).compact(request.revision, options?).await };
        call.respond(compact.await)
    }
}
