//! Gets, puts and deletes one key.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use quorate_types::{
    Compare, Error, KeyRange, Level, Op, OpResult, Range, RangeAnswer, Txn, TxnResult, WriteAnswer,
    json::{
        Number,
        objects::{AnswerObject, ErrorObject, RangeObject},
    },
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    grant::Grant,
    input::{self, Optional, invalid},
    reply::{self, Failure, Reply},
    rpc::Rpc,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetArgs {
    consistency: Option<String>,
    max_age_ms: Option<Number>,
    min_revision: Option<Number>,
}

impl GetArgs {
    fn level(self) -> Result<Level, Error> {
        let named =
            self.consistency.map_or(Ok(Level::default()), |name| name.parse()).map_err(Error::Invalid)?;
        let max_age = self.max_age_ms.map(|Number(ms)| Duration::from_millis(ms));
        named.with_argument(max_age, self.min_revision.map(|Number(revision)| revision)).ok_or_else(|| {
            invalid(
                "consistency=bounded needs max_age_ms, consistency=session needs min_revision, \
                 and no other level takes either",
            )
        })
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
    let RangeAnswer { header, result, evidence } =
        rpc.range(Range::new(KeyRange::key(key.clone())), args.level()?).await?;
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
    let PutArgs { value, value_base64, guard, if_value, if_mod_revision } = args;
    let value = input::value(value, value_base64)?.ok_or_else(|| invalid("give value or value_base64"))?;
    let answer =
        write(rpc, &key, Op::put(key.clone(), value), Conditions { guard, if_value, if_mod_revision })
            .await?;
    reply::ok(&AnswerObject::write(answer, drop))
}

pub async fn delete(rpc: &Rpc, key: Bytes, conditions: Conditions) -> Reply {
    let answer = write(rpc, &key, Op::delete(key.clone()), conditions).await?;
    let existed = matches!(&answer.result.results[..], [OpResult::Delete(result)] if result.deleted > 0);
    reply::ok(&AnswerObject::write(answer, |_| json!({ "deleted": u64::from(existed) })))
}

async fn write(
    rpc: &Rpc,
    key: &Bytes,
    op: Op,
    conditions: Conditions,
) -> Result<WriteAnswer<TxnResult>, Failure> {
    let value = conditions.if_value.0.map(|value| Compare::value(key.clone(), value));
    let revision =
        conditions.if_mod_revision.0.map(|Number(revision)| Compare::mod_revision(key.clone(), revision));
    let txn = Txn {
        compares: value.into_iter().chain(revision).collect(),
        then_ops: vec![op],
        else_ops: Vec::new(),
    };
    let answer = rpc.txn(txn, conditions.guard.0.map(|grant| grant.guard)).await?;
    if answer.result.succeeded { Ok(answer) } else { Err(Failure::Condition) }
}
