//! `etcdserverpb.KV`.

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use quorate_client::{
    ScanStream,
    api::{KvApi, LeaseApi},
};
use quorate_node::{Fetched, Node, only_delete, only_put, only_range};
use quorate_store::state::{EtcdOp, EtcdRange, EtcdTxn, Operation};
use quorate_types::{
    CallOptions, Consistency, DeleteResult, Error, FIRST_REVISION, Header, KeyRange, KeyValue, Level, Range,
    RangeAnswer, RangeResult, Scan, SortBy, TxnResult, WriteAnswer,
};
use tonic::{Request, Response, Status};

use super::{
    super::{Messages, Reply},
    Etcd,
    call::{EtcdCall, with_deduplication, with_evidence},
    convert,
    error::{COMPACTED, EtcdError, STREAM_FILTERS, STREAM_ORDER},
    header, mvccpb,
    pb::{self, range_request::SortOrder},
    txn,
};
use crate::large::{
    self, Builder, encode,
    memory::{MemoryNeed, admit_written, bytes, check_written, read_within_budget},
};

impl Etcd {
    async fn read(
        &self,
        request: pb::RangeRequest,
        call: &EtcdCall,
    ) -> Result<Response<pb::RangeResponse>, EtcdError> {
        let consistency = call.consistency(request.serializable);
        let query = convert::range(request)?;
        if query.range.keys.single().is_some() && !query.range.has_revision_bounds() {
            return Ok(self.get(query.range, consistency, call).await?);
        }

        let op = Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Range(query)));
        let build = |at: &Header, result| Ok(range_response(at, only_range(result)?));
        // Boxed so that it does not inflate the future of every get.
        Ok(Box::pin(Self::evaluate(self.node(call), op, consistency, call, build)).await?)
    }

    /// Reads a single key. This is the most common request, and usually needs no other thread.
    async fn get(
        &self,
        range: Range,
        consistency: Consistency,
        call: &EtcdCall,
    ) -> Result<Response<pb::RangeResponse>, Error> {
        let node = self.node(call);
        let read = || async { node.range_with(range.clone(), consistency, call.options()?).await };
        let need = |answer: &RangeAnswer| MemoryNeed::of_pairs(&answer.result.kvs);
        let answer = read_within_budget(&call.context, call.context.queueing_deadline(), read, need).await?;

        Ok(with_evidence(range_response(&answer.header, answer.result), &answer.evidence))
    }

    /// Runs a transaction that only reads. `build` makes the response of its results.
    async fn evaluate<M: Message + Default>(
        node: Node,
        op: Operation,
        consistency: Consistency,
        call: &EtcdCall,
        build: impl FnOnce(&Header, TxnResult) -> Result<M, Error>,
    ) -> Result<Response<M>, Error> {
        let read = || async { node.transact(op.clone(), consistency, call.options()?).await };
        let need = |(answer, _): &(WriteAnswer<Fetched>, _)| MemoryNeed::of(&answer.result);
        let (answer, evidence) =
            read_within_budget(&call.context, call.context.queueing_deadline(), read, need).await?;

        let mut response = respond(answer.result, call, |result| build(&answer.header, result))?;
        if let Some(evidence) = evidence {
            *response.metadata_mut() = with_evidence((), &evidence).into_parts().0;
        }
        Ok(response)
    }

    /// Runs a delete or a transaction through the log. `build` makes the response of its results.
    async fn commit<M: Message + Default>(
        &self,
        op: Operation,
        options: CallOptions,
        call: &EtcdCall,
        build: impl FnOnce(&Header, TxnResult) -> Result<M, Error>,
    ) -> Result<Response<M>, Error> {
        let (answer, _) = self.node(call).transact(op, Consistency::default(), options).await?;
        admit_written(&call.context, call.context.queueing_deadline(), MemoryNeed::of(&answer.result))
            .await?;

        let mut response = respond(answer.result, call, |result| build(&answer.header, result))?;
        *response.metadata_mut() = with_deduplication((), &answer.write).into_parts().0;
        Ok(response)
    }

    /// Streams a range of any size, read at one revision.
    async fn stream(
        &self,
        request: pb::RangeRequest,
        call: EtcdCall,
    ) -> Result<Messages<pb::RangeStreamResponse>, EtcdError> {
        let consistency = call.consistency(request.serializable);
        let is_ordered = request.sort_order() != SortOrder::None;
        let query = convert::range(request)?;

        // Refuse what etcd refuses.
        let range = &query.range;
        if range.descending || (is_ordered && range.sort_by != SortBy::Key) {
            return Err(STREAM_ORDER);
        }
        if range.has_revision_bounds() {
            return Err(STREAM_FILTERS);
        }

        let message = |part| pb::RangeStreamResponse { range_response: Some(part) };
        if range.sort_by != SortBy::Key {
            let sorted = self.sorted(query, consistency, &call).await?;
            return Ok(stream::iter([Ok(message(sorted))]).boxed());
        }

        // Count first. That fixes the revision, and the count tells which page is the last.
        let range = query.range;
        let (last, revision) = self.last_part(&range, consistency, &call).await?;
        let wanted = match range.limit {
            _ if range.count_only => 0,
            0 => last.count as usize,
            limit => limit.min(last.count as u64) as usize,
        };
        if wanted == 0 {
            return Ok(stream::iter([Ok(message(last))]).boxed());
        }

        // The count has proved the consistency level for this revision, so the scan needs no proof of its own.
        let scan = Scan { keys: range.keys, revision, keys_only: range.keys_only };
        let pages = self.node(&call).scan(scan, Level::Eventual.into(), call.options()?).await?.chunks;
        let parts = stream::try_unfold(Pages { pages, call, wanted }, Pages::next);

        // Send the header with the last pairs, because Kubernetes stops reading once it has all pairs.
        let parts = parts.map_ok(move |Page { pairs, is_last }| {
            let rest = if is_last { last.clone() } else { pb::RangeResponse::default() };
            message(pb::RangeResponse { kvs: convert::pairs(pairs), ..rest })
        });
        Ok(parts.boxed())
    }

    /// Reads a stream that has a sort target but no order, which etcd sorts in ascending order. Sorting needs all
    /// pairs, so they form one part.
    async fn sorted(
        &self,
        query: EtcdRange,
        consistency: Consistency,
        call: &EtcdCall,
    ) -> Result<pb::RangeResponse, Error> {
        let op = Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Range(query)));
        let (answer, _) = self.node(call).transact(op, consistency, call.options()?).await?;
        Ok(range_response(&answer.header, only_range(answer.result.whole().await?)?))
    }

    /// Returns the header and the count for the last part of a stream, and the revision to read.
    async fn last_part(
        &self,
        range: &Range,
        consistency: Consistency,
        call: &EtcdCall,
    ) -> Result<(pb::RangeResponse, u64), EtcdError> {
        // The node refuses an empty range. Any key can stand in for it, because only the header is used.
        let is_empty = range.keys.is_empty();
        let keys = if is_empty { KeyRange::key("\0") } else { range.keys.clone() };
        let count = Range { count_only: true, revision: range.revision, ..Range::new(keys) };
        let counted = self.node(call).range_with(count, consistency, call.options()?).await?;

        let count = if is_empty { 0 } else { counted.result.count };
        let more = range.limit > 0 && count > range.limit && !range.count_only;
        let revision = if range.revision == 0 { counted.header.revision } else { range.revision };
        let header = Some(header(&counted.header));
        Ok((pb::RangeResponse { header, more, count: count as i64, kvs: Vec::new() }, revision))
    }

    async fn write(
        &self,
        put: pb::PutRequest,
        call: &EtcdCall,
    ) -> Result<Response<pb::PutResponse>, EtcdError> {
        convert::check_put(&put)?;

        let WriteAnswer { header: at, result: prev_kv, write } = if put.ignore_value || put.ignore_lease {
            Box::pin(self.amend(put, call)).await?
        } else {
            self.node(call).put_with(convert::put(put), call.write_options()?).await?
        };

        check_written(&call.context, bytes(prev_kv.as_slice()))?;
        let response = pb::PutResponse { header: Some(header(&at)), prev_kv: prev_kv.map(Into::into) };
        Ok(with_deduplication(response, &write))
    }

    /// Puts a key, but keeps its value or its lease. If neither the key nor the new lease exists, the missing
    /// lease is reported, as in etcd.
    async fn amend(
        &self,
        put: pb::PutRequest,
        call: &EtcdCall,
    ) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
        let lease = put.lease as u64;
        let op = Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Put(txn::etcd_put(put))));
        let answer = self.node(call).transact_whole(op, call.write_options()?, only_put).await;

        if lease != 0 && matches!(answer, Err(Error::KeyNotFound(_))) {
            self.node(call).time_to_live(lease, None, call.options()?).await?;
        }
        answer
    }

    async fn delete(
        &self,
        request: pb::DeleteRangeRequest,
        call: &EtcdCall,
    ) -> Result<Response<pb::DeleteRangeResponse>, EtcdError> {
        let delete = convert::delete(request)?;

        // Only a transaction accepts an empty range.
        let op = if delete.keys.is_empty() {
            Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Delete(delete)))
        } else {
            Operation::Delete(delete)
        };

        let build = |at: &Header, result| {
            let DeleteResult { deleted, prev_kvs } = only_delete(result)?;
            let prev_kvs = convert::pairs(prev_kvs);
            Ok(pb::DeleteRangeResponse { header: Some(header(at)), deleted: deleted as i64, prev_kvs })
        };
        Ok(self.commit(op, call.write_options()?, call, build).await?)
    }

    async fn transact(
        &self,
        request: pb::TxnRequest,
        call: &EtcdCall,
    ) -> Result<Response<pb::TxnResponse>, EtcdError> {
        let consistency = call.consistency(txn::is_serializable(&request));
        let op = txn::txn(request, self.node.limits().txn_ops_max).map(Operation::EtcdTxn);
        let options = call.write_options()?;
        let build = |at: &Header, result| Ok(txn::response(result, header(at), at.revision));
        let op = op?;

        // Guards and sessions take effect only in the log.
        let is_plain_read = op.is_read_only() && options.guards.is_empty() && options.session.is_none();
        if !is_plain_read {
            return Ok(self.commit(op, options, call, build).await?);
        }

        // etcd's clients retry a range at another member, but never a transaction.
        Ok(Self::evaluate(self.node(call).without_failover(), op, consistency, call, build).await?)
    }

    /// Compacts the history. As in etcd, compacting the same revision twice is an error, although the state
    /// machine allows it. The first revision is exempt, because a new store counts as compacted to it.
    async fn compact_to(&self, revision: i64, call: &EtcdCall) -> Result<pb::CompactionResponse, EtcdError> {
        // Catch up first, so that the check sees every compaction that has been acknowledged.
        self.catch_up(call, call.options()?).await?;
        let revision = u64::try_from(revision).map_err(|_| COMPACTED)?.max(FIRST_REVISION);
        let is_first = revision == FIRST_REVISION;
        if !is_first && revision <= self.node.compact_revision() {
            return Err(COMPACTED);
        }

        let answer = self.node(call).compact(revision, call.write_options()?).await?;

        // A concurrent compaction may have passed the check above too.
        if !is_first && self.node.is_repeated_compaction(&answer.write) {
            return Err(COMPACTED);
        }
        Ok(pb::CompactionResponse { header: Some(header(&answer.header)) })
    }
}

/// The pages of a range stream that are still to be sent.
struct Pages {
    pages: ScanStream,
    call: EtcdCall,
    /// The number of pairs that the client still gets.
    wanted: usize,
}

struct Page {
    pairs: Vec<KeyValue>,
    is_last: bool,
}

impl Pages {
    /// Returns the next page, or `None` once the client has all the pairs that it wants.
    async fn next(mut self) -> Result<Option<(Page, Pages)>, Status> {
        if self.wanted == 0 {
            return Ok(None);
        }

        let next = self.call.context.next_chunk(self.pages.try_next()).await.flatten();
        let Some(mut pairs) = next.map_err(|error| self.call.status(error))? else { return Ok(None) };

        pairs.truncate(self.wanted);
        self.wanted -= pairs.len();
        Ok(Some((Page { pairs, is_last: self.wanted == 0 }, self)))
    }
}

fn respond<M: Message + Default>(
    fetched: Fetched,
    call: &EtcdCall,
    build: impl FnOnce(TxnResult) -> Result<M, Error>,
) -> Result<Response<M>, Error> {
    large::respond::<mvccpb::KeyValue, _, _>(fetched, build, || {
        let call = call.clone();
        move |error: Error| call.status(error)
    })
}

fn range_response(at: &Header, RangeResult { kvs, count, more }: RangeResult) -> pb::RangeResponse {
    pb::RangeResponse { header: Some(header(at)), kvs: convert::pairs(kvs), more, count: count as i64 }
}

#[tonic::async_trait]
impl pb::kv_server::Kv for Etcd {
    type RangeStreamStream = Messages<pb::RangeStreamResponse>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Reply<pb::RangeResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let response = call.respond(self.read(request, &call).await)?;
        encode::unary(&self.node, &call.context, response).await
    }

    async fn range_stream(&self, request: Request<pb::RangeRequest>) -> Reply<Self::RangeStreamStream> {
        let (call, request) = EtcdCall::begin(request)?;
        let parts = call.reply(self.stream(request, call.clone()).await)?.into_inner();

        let pairs =
            |part: &pb::RangeStreamResponse| part.range_response.as_ref().map_or(0, |range| range.kvs.len());
        Ok(encode::streaming(Builder::new(&self.node, call.context.memory()), parts, pairs))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Reply<pb::PutResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let response = call.respond(self.write(request, &call).await)?;
        encode::unary(&self.node, &call.context, response).await
    }

    async fn delete_range(&self, request: Request<pb::DeleteRangeRequest>) -> Reply<pb::DeleteRangeResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let response = call.respond(self.delete(request, &call).await)?;
        encode::unary(&self.node, &call.context, response).await
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Reply<pb::TxnResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let response = call.respond(self.transact(request, &call).await)?;
        encode::unary(&self.node, &call.context, response).await
    }

    async fn compact(&self, request: Request<pb::CompactionRequest>) -> Reply<pb::CompactionResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.compact_to(request.revision, &call).await.map_err(EtcdError::repeatable))
    }
}
