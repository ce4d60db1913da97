//! etcd's `KV` service.

use std::time::Duration;

use bytes::Bytes;
use quorate_etcd_proto::etcdserverpb::{
    self as pb,
    compare::{self, CompareResult, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
};
use quorate_types::{
    Compare, CompareTarget, Consistency, Delete, DeleteResult, Error, Header, KeyRange, KeyValue, Level, Op,
    OpResult, Operator, Put, Range, RangeResult, Revision, Route, SortBy, Txn, TxnResult, WriteAnswer,
};

use super::EtcdClient;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// The timeout for listing all keys of a workload.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

impl EtcdClient {
    /// Reads a range. An `eventual` read is serializable, and every other one is linearizable.
    pub async fn range(
        &self,
        keys: &KeyRange,
        consistency: Consistency,
    ) -> Result<(Header, RangeResult), Error> {
        self.range_with(&Range::new(keys.clone()), consistency).await
    }

    /// Like [`EtcdClient::range`], with all options.
    pub async fn range_with(
        &self,
        range: &Range,
        consistency: Consistency,
    ) -> Result<(Header, RangeResult), Error> {
        let call = match consistency.route {
            Route::Member(member) => self.read_at(member),
            _ => self.read(),
        };

        let serializable = consistency.level == Level::Eventual;
        let request = pb::RangeRequest { serializable, ..range_request(range) };
        let answer: pb::RangeResponse = call.unary(RANGE, request).await?;
        Ok((call.header(answer.header), range_result(answer)))
    }

    /// Reads a range without its values.
    pub async fn list(&self, keys: &KeyRange) -> Result<Vec<KeyValue>, Error> {
        let request = range_request(&Range { keys_only: true, ..Range::new(keys.clone()) });
        Ok(range_result(self.read().within(LIST_TIMEOUT).unary(RANGE, request).await?).kvs)
    }

    pub async fn put(&self, put: Put) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
        let call = self.write();
        let answer: pb::PutResponse = call.unary("/etcdserverpb.KV/Put", put_request(put)).await?;
        Ok(call.answer(answer.header, answer.prev_kv.map(Into::into)))
    }

    pub async fn delete(&self, delete: &Delete) -> Result<WriteAnswer<DeleteResult>, Error> {
        let call = self.write();
        let answer: pb::DeleteRangeResponse =
            call.unary("/etcdserverpb.KV/DeleteRange", delete_request(delete)).await?;
        Ok(call.answer(answer.header, delete_result(answer)))
    }

    pub async fn txn(&self, txn: Txn) -> Result<WriteAnswer<TxnResult>, Error> {
        let call = self.write();
        let answer: pb::TxnResponse = call.unary("/etcdserverpb.KV/Txn", txn_request(txn)).await?;
        Ok(call.answer(answer.header, txn_result(answer)))
    }

    pub async fn compact(&self, revision: Revision) -> Result<(), Error> {
        let request = pb::CompactionRequest { revision: revision as i64, physical: false };
        self.write().unary::<_, pb::CompactionResponse>("/etcdserverpb.KV/Compact", request).await.map(drop)
    }
}

/// Returns etcd's `key` and `range_end`.
pub(super) fn bounds(keys: &KeyRange) -> (Bytes, Bytes) {
    match keys.single() {
        Some(key) => (key.clone(), Bytes::new()),
        None => (keys.start.clone(), keys.end.clone().unwrap_or("\0".into())),
    }
}

fn range_request(range: &Range) -> pb::RangeRequest {
    let (key, range_end) = bounds(&range.keys);
    let target = match range.sort_by {
        SortBy::Key => SortTarget::Key,
        SortBy::Version => SortTarget::Version,
        SortBy::CreateRevision => SortTarget::Create,
        SortBy::ModRevision => SortTarget::Mod,
        SortBy::Value => SortTarget::Value,
    };
    let order = match range.sort_by {
        _ if range.descending => SortOrder::Descend,
        SortBy::Key => SortOrder::None,
        _ => SortOrder::Ascend,
    };

    pb::RangeRequest {
        key,
        range_end,
        limit: range.limit as i64,
        revision: range.revision as i64,
        sort_order: order.into(),
        sort_target: target.into(),
        serializable: false,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision as i64,
        max_mod_revision: range.max_mod_revision as i64,
        min_create_revision: range.min_create_revision as i64,
        max_create_revision: range.max_create_revision as i64,
    }
}

fn put_request(put: Put) -> pb::PutRequest {
    let Put { key, value, lease, prev_kv } = put;
    pb::PutRequest { key, value, lease: lease as i64, prev_kv, ..Default::default() }
}

fn delete_request(delete: &Delete) -> pb::DeleteRangeRequest {
    let (key, range_end) = bounds(&delete.keys);
    pb::DeleteRangeRequest { key, range_end, prev_kv: delete.prev_kv }
}

fn txn_request(txn: Txn) -> pb::TxnRequest {
    let [success, failure] =
        [txn.then_ops, txn.else_ops].map(|ops| ops.into_iter().map(request_op).collect());
    pb::TxnRequest { compare: txn.compares.into_iter().map(compare).collect(), success, failure }
}

fn request_op(op: Op) -> pb::RequestOp {
    let request = match op {
        Op::Put(put) => Request::RequestPut(put_request(put)),
        Op::Delete(delete) => Request::RequestDeleteRange(delete_request(&delete)),
        Op::Range(range) => Request::RequestRange(range_request(&range)),
        Op::Txn(txn) => Request::RequestTxn(txn_request(txn)),
    };
    pb::RequestOp { request: Some(request) }
}

fn compare(compare: Compare) -> pb::Compare {
    use compare::CompareTarget as Field;

    let (key, range_end) = bounds(&compare.keys);

    let result = match compare.operator {
        Operator::Equal => CompareResult::Equal,
        Operator::NotEqual => CompareResult::NotEqual,
        Operator::Greater => CompareResult::Greater,
        Operator::Less => CompareResult::Less,
    };
    let (field, operand) = match compare.target {
        CompareTarget::Value(value) => (Field::Value, TargetUnion::Value(value)),
        CompareTarget::Version(version) => (Field::Version, TargetUnion::Version(version as i64)),
        CompareTarget::CreateRevision(revision) => {
            (Field::Create, TargetUnion::CreateRevision(revision as i64))
        }
        CompareTarget::ModRevision(revision) => (Field::Mod, TargetUnion::ModRevision(revision as i64)),
        CompareTarget::Lease(lease) => (Field::Lease, TargetUnion::Lease(lease as i64)),
    };

    pb::Compare { result: result.into(), target: field.into(), key, range_end, target_union: Some(operand) }
}

fn range_result(answer: pb::RangeResponse) -> RangeResult {
    let kvs = answer.kvs.into_iter().map(Into::into).collect();
    RangeResult { kvs, count: answer.count as u64, more: answer.more }
}

fn delete_result(answer: pb::DeleteRangeResponse) -> DeleteResult {
    DeleteResult {
        deleted: answer.deleted as u64,
        prev_kvs: answer.prev_kvs.into_iter().map(Into::into).collect(),
    }
}

fn txn_result(answer: pb::TxnResponse) -> TxnResult {
    let results = answer.responses.into_iter().filter_map(|op| op.response).map(|response| match response {
        Response::ResponsePut(put) => OpResult::Put(put.prev_kv.map(Into::into)),
        Response::ResponseDeleteRange(delete) => OpResult::Delete(delete_result(delete)),
        Response::ResponseRange(range) => OpResult::Range(range_result(range)),
        Response::ResponseTxn(txn) => OpResult::Txn(txn_result(txn)),
    });
    TxnResult { succeeded: answer.succeeded, results: results.collect() }
}
