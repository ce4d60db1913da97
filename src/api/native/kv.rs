//! `quorate.v1.Kv`.

use std::future;

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use quorate_client::{
    ScanAnswer,
    api::KvApi,
    pb::{convert, v1},
};
use quorate_types::{Error, KeyValue, Range, Scan};
use tonic::{Request, Response, Streaming};

use super::pipeline;
use crate::api::{Handlers, Messages, Reply, context::RpcContext};

/// Answers up to this size are sent even if the memory budget is exhausted, because an error in their place
/// would take about as much memory.
const SMALL_ANSWER_BYTES_MAX: usize = 512;

/// Unary calls and pipelined calls share these methods.
impl Handlers {
    pub(crate) async fn range(
        &self,
        request: v1::RangeRequest,
        call: &RpcContext,
    ) -> Result<v1::RangeResponse, Error> {
        let range = Range::try_from(convert::required("query", request.query)?)?;
        let consistency = convert::consistency(request.consistency)?;
        let answer = self.node(call).range_with(range, consistency, call.options()?).await?;
        check_answer(call, bytes(&answer.result.kvs))?;
        Ok(answer.into())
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
        let depth_max = self.node.limits().txn_depth_max;
        let txn = convert::txn(convert::required("txn", request.txn)?, depth_max)?;
        let answer = self.node(call).txn_with(txn, call.write_options(request.write_options)?).await?;
        let response = v1::TxnResponse::from(answer);
        check_written(call, response.encoded_len())?;
        Ok(response)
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

/// Returns the total size of the keys and values.
pub(crate) fn bytes(kvs: &[KeyValue]) -> usize {
    kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

/// Checks that an answer is small or fits in the memory budget.
pub(crate) fn check_answer(call: &RpcContext, bytes: usize) -> Result<(), Error> {
    if bytes <= SMALL_ANSWER_BYTES_MAX { Ok(()) } else { call.memory().check(bytes) }
}

/// Checks that the response to a write fits in the memory budget. If it does not, the client gets
/// an unknown-outcome error.
pub(crate) fn check_written(call: &RpcContext, bytes: usize) -> Result<(), Error> {
    let lost = |error| Error::UnknownOutcome(format!("the {bytes}-byte response was dropped: {error}"));
    check_answer(call, bytes).map_err(lost)
}

#[tonic::async_trait]
impl v1::kv_server::Kv for Handlers {
    type ScanStream = Messages<v1::ScanResponse>;
    type PipelineStream = Messages<v1::PipelineResponse>;

    async fn range(&self, request: Request<v1::RangeRequest>) -> Reply<v1::RangeResponse> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.range(request, &call).await)
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Reply<Self::ScanStream> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.scan(request, call.clone()).await)
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Reply<v1::PutResponse> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.put(request, &call).await)
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Reply<v1::DeleteResponse> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.delete(request, &call).await)
    }

    async fn txn(&self, request: Request<v1::TxnRequest>) -> Reply<v1::TxnResponse> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.txn(request, &call).await)
    }

    async fn pipeline(
        &self,
        request: Request<Streaming<v1::PipelineRequest>>,
    ) -> Reply<Self::PipelineStream> {
        let (call, requests) = RpcContext::split(request)?;
        Ok(Response::new(pipeline::responses(self.clone(), call, requests)))
    }

    async fn compact(&self, request: Request<v1::CompactRequest>) -> Reply<v1::CompactResponse> {
        let (call, request) = RpcContext::split(request)?;
        let options = call.write_options(request.write_options);
        let compact = async { self.node(&call).compact(request.revision, options?).await };
        call.respond(compact.await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::context::tests::limited_call;

    #[test]
    fn a_small_answer_is_sent_even_when_memory_is_exhausted() {
        let call = limited_call(0);
        assert_eq!(check_written(&call, 0), Ok(()));
        assert!(matches!(check_written(&call, SMALL_ANSWER_BYTES_MAX + 1), Err(Error::UnknownOutcome(_))));
    }
}
