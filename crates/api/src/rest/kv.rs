//! Gets, puts and deletes one key.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use quorate_client::{TtlPut, put_with_ttl};
use quorate_common::{env::random, pb::v1};
use quorate_types::{
    Compare, Consistency, Error, KeyRange, LeaseId, Level, Op, OpResult, Put, Range, RangeAnswer, Route, Txn,
    TxnResult, WriteAnswer,
    input::level,
    json::{
        Number,
        objects::{AnswerObject, ErrorObject, RangeObject},
    },
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::{
    grant::Grant,
    input::{self, Optional, invalid},
    reply::{self, HttpError, Reply, error_of},
    rpc::Rpc,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetArgs {
    pub consistency: Option<String>,
    pub max_age_ms: Option<Number>,
    pub min_revision: Option<Number>,
}

impl GetArgs {
    pub fn level(self) -> Result<Level, Error> {
        let parse = |name: String| level::parse(&name, as_parameter).map_err(Error::Invalid);
        let named = self.consistency.map_or(Ok(Level::default()), parse)?;
        let max_age = self.max_age_ms.map(|Number(ms)| Duration::from_millis(ms));
        named.with_argument(max_age, self.min_revision.map(|Number(revision)| revision)).ok_or_else(|| {
            invalid(
                "consistency=bounded needs max_age_ms, consistency=session needs min_revision, \
                 and no other level takes either",
            )
        })
    }
}

/// Spells a read for a tip. This API has no routes: the member that receives a read serves it.
fn as_parameter(read: Consistency) -> String {
    match read.route {
        Route::Any => format!("consistency={}", read.level),
        role => format!("consistency={} at a {role}'s address", read.level),
    }
}

/// The answer for a missing key. Its absence has evidence too.
#[derive(Serialize)]
struct MissingObject {
    error: ErrorObject,
    #[serde(flatten)]
    answer: AnswerObject<RangeObject>,
}

pub async fn get(rpc: &Rpc, key: Bytes, args: GetArgs) -> Reply {
    let range = Range::new(KeyRange::key(key.clone()));
    rpc.reply_from_range(range, args.level()?, move |answer| as_json(key, answer)).await
}

/// Answers with the bare value, as a download that no browser renders.
pub async fn get_raw(rpc: &Rpc, key: Bytes, args: GetArgs) -> Reply {
    let answer = rpc.range(Range::new(KeyRange::key(key.clone())), args.level()?).await?;
    let Some(kv) = answer.result.kvs.first() else { return as_json(key, answer) };
    let mut response = reply::with_type(StatusCode::OK, "application/octet-stream", kv.value.clone());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    headers.insert("quorate-revision", answer.header.revision.into());
    headers.insert("quorate-mod-revision", kv.mod_revision.into());
    headers.insert("quorate-level-served", HeaderValue::from_static(answer.evidence.level_served.name()));
    Ok(response)
}

fn as_json(key: Bytes, RangeAnswer { header, result, evidence }: RangeAnswer) -> Reply {
    let exists = !result.kvs.is_empty();
    let answer = AnswerObject::read(header, RangeObject::new(result, false), evidence);
    if exists {
        return reply::ok(&answer);
    }
    let error = ErrorObject::new(&Error::KeyNotFound(key));
    Ok(reply::with_status(StatusCode::NOT_FOUND, &MissingObject { error, answer }))
}

/// A value and the fields of [`Conditions`]. serde cannot both flatten a struct and refuse unknown fields.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PutArgs {
    value: Optional<String>,
    value_base64: Optional<String>,
    ttl_ms: Optional<Number>,
    guard: Optional<Grant>,
    if_value: Optional<String>,
    if_mod_revision: Optional<Number>,
}

/// What must hold when a write is applied.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Conditions {
    guard: Optional<Grant>,
    if_value: Optional<String>,
    if_mod_revision: Optional<Number>,
}

pub async fn put(rpc: &Rpc, key: Bytes, args: PutArgs) -> Reply {
    let PutArgs { value, value_base64, ttl_ms, guard, if_value, if_mod_revision } = args;
    let value = input::value(value, value_base64)?.ok_or_else(|| invalid("give value or value_base64"))?;
    let put = Put { key: key.clone(), value, lease: 0, prev_kv: false };
    let conditions = Conditions { guard, if_value, if_mod_revision };

    let answer = match ttl_ms.0 {
        Some(Number(ttl_ms)) => {
            let calls = ConditionalPut { rpc, put, conditions, began: Instant::now() };
            put_with_ttl(&calls, &key, Duration::from_millis(ttl_ms)).await?
        }
        None => write(rpc, &key, Op::Put(put), &conditions).await?,
    };
    check_succeeded(&answer.result)?;
    reply::ok(&AnswerObject::write(answer, drop))
}

/// The calls of a put with `ttl_ms`.
struct ConditionalPut<'a> {
    rpc: &'a Rpc,
    put: Put,
    conditions: Conditions,
    began: Instant,
}

impl TtlPut for ConditionalPut<'_> {
    type Answer = WriteAnswer<TxnResult>;

    fn random(&self) -> u64 {
        random()
    }

    async fn grant(&self, grant: quorate_types::Grant) -> Result<LeaseId, Error> {
        self.rpc.lease().grant(v1::LeaseGrantRequest::from(grant)).await.map_err(error_of)?;
        Ok(grant.id)
    }

    async fn put(&self, lease: LeaseId) -> Result<Self::Answer, Error> {
        let put = Op::Put(Put { lease, ..self.put.clone() });
        let answer = write(self.rpc, &self.put.key, put, &self.conditions).await?;
        if !answer.result.succeeded {
            self.revoke(lease).await;
        }
        Ok(answer)
    }

    async fn revoke(&self, lease: LeaseId) {
        let _ = self.rpc.revoke(lease, None).await;
    }

    fn check_time(&self) -> Result<(), Error> {
        if self.began.elapsed() >= self.rpc.timeout {
            return Err(Error::deadline("the put to arrive within ttl_ms"));
        }
        Ok(())
    }
}

pub async fn delete(rpc: &Rpc, key: Bytes, conditions: Conditions) -> Reply {
    let answer = write(rpc, &key, Op::delete(key.clone()), &conditions).await?;
    check_succeeded(&answer.result)?;

    let existed = matches!(&answer.result.results[..], [OpResult::Delete(result)] if result.deleted > 0);
    reply::ok(&AnswerObject::write(answer, |_| json!({ "deleted": u64::from(existed) })))
}

async fn write(
    rpc: &Rpc,
    key: &Bytes,
    op: Op,
    conditions: &Conditions,
) -> Result<WriteAnswer<TxnResult>, Error> {
    let value = conditions.if_value.0.clone().map(|value| Compare::value(key.clone(), value));
    let revision =
        conditions.if_mod_revision.0.map(|Number(revision)| Compare::mod_revision(key.clone(), revision));
    let txn = Txn {
        compares: value.into_iter().chain(revision).collect(),
        then_ops: vec![op],
        else_ops: Vec::new(),
    };
    rpc.txn(txn, conditions.guard.0.as_ref().map(|grant| grant.guard.clone())).await
}

fn check_succeeded(result: &TxnResult) -> Result<(), HttpError> {
    if result.succeeded { Ok(()) } else { Err(HttpError::Condition) }
}
