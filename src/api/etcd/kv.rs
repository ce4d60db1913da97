//! `etcdserverpb.KV`.

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use quorate_client::api::{KvApi, LeaseApi};
use quorate_store::state::{EtcdOp, EtcdTxn};
use quorate_types::{
    Consistency, DeleteResult, Error, KeyRange, Level, Limit, Limits, OpResult, Range, RangeAnswer,
    RangeResult, Scan, SortBy, WriteAnswer,
};
use tonic::{Request, Response};

use super::{
    super::{Messages, Reply},
    Etcd,
    call::{Call, with_deduplication, with_evidence},
    convert,
    error::{COMPACTED, EtcdError, STREAM_FILTERS, STREAM_ORDER, TOO_LARGE},
    header,
    pb::{self, range_request::SortOrder},
    txn,
};
use crate::api::native::kv::{bytes, check_answer, check_written};

/// The maximum size of a write. etcd has the same limit.
const REQUEST_BYTES_MAX: usize = 1536 << 10;

/// The maximum total size of the pairs in a response. It is generous because etcd has no such limit, so its
/// clients might not check `more`.
const RANGE_BYTES_MAX: usize = 16 << 20;

/// The maximum number of pairs in a response. The size limit alone is not enough, because every pair has a
/// fixed memory overhead.
const RANGE_PAIRS_MAX: usize = 250_000;

impl Etcd {
    async fn read(
        &self,
        request: pb::RangeRequest,
        call: &Call,
    ) -> Result<Response<pb::RangeResponse>, EtcdError> {
        let consistency = call.consistency(request.serializable);
        let query = convert::range(request)?;
        let mut range = query.to_read();
        let is_empty = range.keys.is_empty();
        if is_empty {
            // An empty range still needs a header and a check that its revision is readable. Reading an
            // arbitrary key provides both.
            range = Range { keys: KeyRange::key("\0"), count_only: true, ..range };
        }
        let mut answer = self.node(call).range_with(range.clone(), consistency, call.options()?).await?;
        if is_truncated(&answer.result, &range) {
            answer = self.read_more(&range, answer, call).await?;
        }
        answer.result = query.answer(answer.result);
        if range.has_revision_bounds() {
            answer.result.count = self.count(&range, &answer, call).await?;
        }
        if is_empty {
            answer.result = RangeResult::default();
        }
        check_answer(&call.context, bytes(&answer.result.kvs))?;
        let RangeAnswer { header: at, result: RangeResult { kvs, count, more }, evidence } = answer;
        let kvs = convert::pairs(kvs);
        let response = pb::RangeResponse { header: Some(header(&at)), kvs, more, count: count as i64 };
        Ok(with_evidence(response, &evidence))
    }

    /// Reads a range again, at the same revision but with a higher limit, because the first answer
    /// was truncated.
    ///
    /// A client that has set a limit checks `more`, so it gets the pairs that fit. Other clients might not
    /// check it and would miss pairs, so they get an error if the range is still too large.
    async fn read_more(
        &self,
        range: &Range,
        first: RangeAnswer,
        call: &Call,
    ) -> Result<RangeAnswer, EtcdError> {
        let memory = call.context.memory();
        let bytes_max = RANGE_BYTES_MAX.min(memory.answer_bytes_max());
        memory.try_hold(bytes_max)?;
        let revision = if range.revision == 0 { first.header.revision } else { range.revision };
        let range = Range { revision, ..range.clone() };
        let limits = self.node.limits().clone();
        let limits = Limits { range_pairs_max: RANGE_PAIRS_MAX, range_bytes_max: bytes_max, ..limits };
        let node = self.node(call);
        let read = node.reread(range.clone(), call.options()?, &limits).await;
        memory.release(bytes_max);
        let result = read?;
        if range.limit == 0 && is_truncated(&result, &range) {
            let (what, limit, actual) = match result.kvs.len() {
                RANGE_PAIRS_MAX => (Limit::EtcdRangePairs, RANGE_PAIRS_MAX, result.count as usize),
                _ => (Limit::EtcdRangeBytes, bytes_max, bytes_max + 1),
            };
            return Err(Error::too_large(what, limit, actual).into());
        }
        Ok(RangeAnswer { result, ..first })
    }

    /// Counts all keys in a range at the revision of `answer`. Revision filters do not affect the count.
    async fn count(&self, range: &Range, answer: &RangeAnswer, call: &Call) -> Result<u64, Error> {
        let revision = if range.revision == 0 { answer.header.revision } else { range.revision };
        let all = Range { revision, count_only: true, ..Range::new(range.keys.clone()) };
        let counted = self.node(call).range_with(all, Level::Eventual.into(), call.options()?).await?;
        Ok(counted.result.count)
    }

    /// Streams a range of any size, read at one revision.
    async fn stream(
        &self,
        request: pb::RangeRequest,
        call: Call,
    ) -> Result<Messages<pb::RangeStreamResponse>, EtcdError> {
        let consistency = call.consistency(request.serializable);
        let is_ordered = request.sort_order() != SortOrder::None;
        let range = convert::range(request)?.range;
        if range.descending || (is_ordered && range.sort_by != SortBy::Key) {
            return Err(STREAM_ORDER);
        }
        if range.has_revision_bounds() {
            return Err(STREAM_FILTERS);
        }
        let (last, revision) = self.last_part(&range, consistency, &call).await?;
        let wanted = match range.limit {
            _ if range.count_only => 0,
            0 => last.count as usize,
            limit => limit.min(last.count as u64) as usize,
        };
        let message = |part| pb::RangeStreamResponse { range_response: Some(part) };
        if wanted == 0 {
            return Ok(stream::iter([Ok(message(last))]).boxed());
        }
        let scan = Scan { keys: range.keys, revision, keys_only: range.keys_only };
        let pages = self.node(&call).scan(scan, Level::Eventual.into(), call.options()?).await?.chunks;
        let parts = stream::try_unfold((pages, call, wanted), |(mut pages, call, wanted)| async move {
            if wanted == 0 {
                return Ok(None);
            }
            let next = call.context.next_chunk(pages.try_next()).await.flatten();
            let page = next.map_err(|error| call.status(error))?;
            Ok(page.map(|mut page| {
                page.truncate(wanted);
                let left = wanted - page.len();
                ((page, left == 0), (pages, call, left))
            }))
        });
        // Send the header with the last pairs, because Kubernetes stops reading once it has all pairs.
        let parts = parts.map_ok(move |(page, is_last)| {
            let rest = if is_last { last.clone() } else { pb::RangeResponse::default() };
            message(pb::RangeResponse { kvs: convert::pairs(page), ..rest })
        });
        Ok(parts.boxed())
    }

    /// Returns the header and the count for the last part of a stream, and the revision to read.
    async fn last_part(
        &self,
        range: &Range,
        consistency: Consistency,
        call: &Call,
    ) -> Result<(pb::RangeResponse, u64), EtcdError> {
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

    async fn write(&self, put: pb::PutRequest, call: &Call) -> Result<Response<pb::PutResponse>, EtcdError> {
        convert::check_put(&put)?;
        check_size(&put)?;
        let WriteAnswer { header: at, result: prev_kv, write } = if put.ignore_value || put.ignore_lease {
            let answer = self.amend(put, call).await?;
            only_result(
                answer,
                |result| if let OpResult::Put(prev_kv) = result { Some(prev_kv) } else { None },
            )?
        } else {
            self.node(call).put_with(convert::put(put), call.write_options()?).await?
        };
        check_written(&call.context, bytes(prev_kv.as_slice()))?;
        let response = pb::PutResponse { header: Some(header(&at)), prev_kv: prev_kv.map(Into::into) };
        Ok(with_deduplication(response, &write))
    }

    /// Puts a key, but keeps its value or its lease. If neither the key nor the new lease exists, the missing
    /// lease is reported, as in etcd.
    async fn amend(&self, put: pb::PutRequest, call: &Call) -> Result<WriteAnswer<Vec<OpResult>>, Error> {
        let lease = put.lease as u64;
        let answer = self.run(EtcdOp::Put(txn::etcd_put(put)), call).await;
        if lease != 0 && matches!(answer, Err(Error::KeyNotFound(_))) {
            self.node(call).time_to_live(lease, None, call.options()?).await?;
        }
        answer
    }

    async fn delete(
        &self,
        request: pb::DeleteRangeRequest,
        call: &Call,
    ) -> Result<Response<pb::DeleteRangeResponse>, EtcdError> {
        let delete = convert::delete(request)?;
        let WriteAnswer { header: at, result, write } = if delete.keys.is_empty() {
            let answer = self.run(EtcdOp::Delete(delete), call).await?;
            only_result(
                answer,
                |result| if let OpResult::Delete(result) = result { Some(result) } else { None },
            )?
        } else {
            self.node(call).delete_with(delete, call.write_options()?).await?
        };
        let DeleteResult { deleted, prev_kvs } = result;
        check_written(&call.context, bytes(&prev_kvs))?;
        let prev_kvs = convert::pairs(prev_kvs);
        let response =
            pb::DeleteRangeResponse { header: Some(header(&at)), deleted: deleted as i64, prev_kvs };
        Ok(with_deduplication(response, &write))
    }

    /// Runs one operation as a transaction, for cases that a plain put or delete does not support.
    async fn run(&self, op: EtcdOp, call: &Call) -> Result<WriteAnswer<Vec<OpResult>>, Error> {
        let txn = EtcdTxn { then_ops: vec![op], ..EtcdTxn::default() };
        let WriteAnswer { header, result, write } =
            self.node(call).etcd_txn(txn, call.write_options()?).await?;
        Ok(WriteAnswer { header, result: result.results, write })
    }

    async fn transact(
        &self,
        request: pb::TxnRequest,
        call: &Call,
    ) -> Result<Response<pb::TxnResponse>, EtcdError> {
        check_size(&request)?;
        let txn = txn::txn(request, self.node.limits().txn_ops_max)?;
        let answer = self.node(call).etcd_txn(txn, call.write_options()?).await?;
        let response = txn::response(answer.result, header(&answer.header), answer.header.revision);
        check_written(&call.context, response.encoded_len())?;
        Ok(with_deduplication(response, &answer.write))
    }

    /// Compacts the history. As in etcd, compacting the same revision twice is an error. To detect that, this
    /// member first catches up with all acknowledged compactions.
    async fn compact_to(&self, revision: i64, call: &Call) -> Result<pb::CompactionResponse, EtcdError> {
        self.catch_up(call, call.options()?).await?;
        let revision = u64::try_from(revision).map_err(|_| COMPACTED)?;
        if revision <= self.node.compact_revision() {
            return Err(COMPACTED);
        }
        let answer = self.node(call).compact(revision, call.write_options()?).await?;
        Ok(pb::CompactionResponse { header: Some(header(&answer.header)) })
    }
}

/// Returns whether a result was truncated by the member's limit rather than the client's.
fn is_truncated(result: &RangeResult, range: &Range) -> bool {
    result.more && (range.limit == 0 || (result.kvs.len() as u64) < range.limit)
}

/// Extracts the result of the only operation of a transaction.
fn only_result<T>(
    answer: WriteAnswer<Vec<OpResult>>,
    extract: impl FnOnce(OpResult) -> Option<T>,
) -> Result<WriteAnswer<T>, Error> {
    let WriteAnswer { header, mut result, write } = answer;
    let wrong = || Error::Protocol("the state machine returned a result for the wrong operation".to_owned());
    let result = result.pop().and_then(extract).ok_or_else(wrong)?;
    Ok(WriteAnswer { header, result, write })
}

fn check_size(request: &impl Message) -> Result<(), EtcdError> {
    if request.encoded_len() > REQUEST_BYTES_MAX { Err(TOO_LARGE) } else { Ok(()) }
}

#[tonic::async_trait]
impl pb::kv_server::Kv for Etcd {
    type RangeStreamStream = Messages<pb::RangeStreamResponse>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Reply<pb::RangeResponse> {
        let (call, request) = Call::begin(request)?;
        call.respond(self.read(request, &call).await)
    }

    async fn range_stream(&self, request: Request<pb::RangeRequest>) -> Reply<Self::RangeStreamStream> {
        let (call, request) = Call::begin(request)?;
        call.reply(self.stream(request, call.clone()).await)
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Reply<pb::PutResponse> {
        let (call, request) = Call::begin(request)?;
        call.respond(self.write(request, &call).await)
    }

    async fn delete_range(&self, request: Request<pb::DeleteRangeRequest>) -> Reply<pb::DeleteRangeResponse> {
        let (call, request) = Call::begin(request)?;
        call.respond(self.delete(request, &call).await)
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Reply<pb::TxnResponse> {
        let (call, request) = Call::begin(request)?;
        call.respond(self.transact(request, &call).await)
    }

    async fn compact(&self, request: Request<pb::CompactionRequest>) -> Reply<pb::CompactionResponse> {
        let (call, request) = Call::begin(request)?;
        call.reply(self.compact_to(request.revision, &call).await)
    }
}
