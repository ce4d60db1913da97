//! JSON objects for the key-value and cluster commands. Scripts rely on the names, types and meanings of
//! their fields. Integers from 2^53 are strings of digits; a key or value that is not UTF-8 appears under
//! `key_base64` or `value_base64`; an unknown value is `null`.

use std::collections::BTreeMap;

use quorate_client::pb::v1;
pub use quorate_types::json::objects::{
    AnswerObject, BytesField, ErrorObject, FailureObject, PairObject, RangeObject,
};
use quorate_types::{DeleteResult, Header, KeyValue, MemberRole, NodeId, OpResult, TxnResult};
use serde::{Serialize, Serializer, ser::SerializeMap};

/// An endpoint that did not answer.
#[derive(Serialize)]
pub struct Unreachable<'a> {
    pub endpoint: &'a str,
    /// Why the request to this endpoint failed.
    pub error: ErrorObject,
}

/// Returns an answer whose body is a single field, `name`, that holds a list of `T`.
pub fn list_object<T: From<I> + Serialize, I>(
    header: Header,
    name: &'static str,
    items: Vec<I>,
) -> impl Serialize {
    let items: Vec<T> = items.into_iter().map(T::from).collect();
    AnswerObject::new(header, BTreeMap::from([(name, items)]))
}

fn pair_objects(kvs: Vec<KeyValue>) -> Vec<PairObject> {
    kvs.into_iter().map(PairObject::from).collect()
}

/// The last line of `scan`, after one [`PairObject`] per line. `more` is true if pairs were left out
/// because of `--limit`.
#[derive(Serialize)]
pub struct ScanEndObject {
    pub count: u64,
    pub more: bool,
}

/// The result of `put`.
#[derive(Serialize)]
pub struct PutObject {
    prev_kv: Option<PairObject>,
}

impl From<Option<KeyValue>> for PutObject {
    fn from(prev_kv: Option<KeyValue>) -> PutObject {
        PutObject { prev_kv: prev_kv.map(PairObject::from) }
    }
}

/// The result of `del`.
#[derive(Serialize)]
pub struct DeleteObject {
    deleted: u64,
    prev_kvs: Vec<PairObject>,
}

impl From<DeleteResult> for DeleteObject {
    fn from(result: DeleteResult) -> DeleteObject {
        DeleteObject { deleted: result.deleted, prev_kvs: pair_objects(result.prev_kvs) }
    }
}

/// The result of `txn`.
#[derive(Serialize)]
pub struct TxnObject {
    succeeded: bool,
    results: Vec<OpResultObject>,
}

/// The result of one operation: `{"put": …}`, `{"del": …}`, `{"get": …}` or `{"txn": …}`, as in the JSON form of a
/// transaction.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum OpResultObject {
    Put(PutObject),
    Del(DeleteObject),
    Get(RangeObject),
    Txn(TxnObject),
}

impl From<TxnResult> for TxnObject {
    fn from(result: TxnResult) -> TxnObject {
        let object = |result| match result {
            OpResult::Put(prev_kv) => OpResultObject::Put(prev_kv.into()),
            OpResult::Delete(result) => OpResultObject::Del(result.into()),
            OpResult::Range(result) => OpResultObject::Get(RangeObject::new(result, false)),
            OpResult::Txn(result) => OpResultObject::Txn(result.into()),
        };
        TxnObject { succeeded: result.succeeded, results: result.results.into_iter().map(object).collect() }
    }
}

/// Returns the name of a role, or `unknown` for one that this version does not know.
pub fn role(role: v1::MemberRole) -> &'static str {
    MemberRole::try_from(role).map_or("unknown", MemberRole::name)
}

/// One element of the output of `status`.
pub struct StatusObject<'a> {
    pub endpoint: &'a str,
    pub status: &'a v1::StatusResponse,
}

impl Serialize for StatusObject<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let status = self.status;
        let header = status.header.clone().unwrap_or_default();
        let stages: BTreeMap<_, _> = status.stages.iter().map(StageObject::new).collect();
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("endpoint", self.endpoint)?;
        object.serialize_entry("id", &status.id)?;
        object.serialize_entry("role", role(status.role()))?;
        object.serialize_entry("term", &header.term)?;
        object.serialize_entry("leader_id", &Some(status.leader_id).filter(|id| *id != 0))?;
        object.serialize_entry("revision", &header.revision)?;
        object.serialize_entry("applied_index", &header.applied_index)?;
        object.serialize_entry("commit_index", &status.commit_index)?;
        object.serialize_entry("first_log_index", &status.first_log_index)?;
        object.serialize_entry("last_log_index", &status.last_log_index)?;
        object.serialize_entry("snapshot_index", &status.snapshot_index)?;
        object.serialize_entry("compact_revision", &status.compact_revision)?;
        object.serialize_entry("keys", &status.keys)?;
        object.serialize_entry("log_bytes", &status.log_bytes)?;
        object.serialize_entry("state_bytes", &status.state_bytes)?;
        object.serialize_entry("free_disk_bytes", &status.free_disk_bytes)?;
        object.serialize_entry("low_space", &Some(&status.low_space).filter(|why| !why.is_empty()))?;
        object.serialize_entry("write_refusals", &status.write_refusals)?;
        object.serialize_entry("index_bytes", &status.index_bytes)?;
        object.serialize_entry("index_bytes_max", &Some(status.index_bytes_max).filter(|max| *max != 0))?;
        object.serialize_entry("index_limited_by", &Some(status.index_limited_by).filter(|id| *id != 0))?;
        object.serialize_entry("history_at_risk", &status.history_at_risk)?;
        object.serialize_entry("voters_listed", &Some(status.voters_listed).filter(|count| *count != 0))?;
        object.serialize_entry("voters_reached", &status.voters_reached)?;
        let sickness = status.sickness.as_ref().map(|v1::status_response::Sickness { cause, delay_ms, description }| {
            serde_json::json!({ "cause": cause, "delay_ms": delay_ms, "description": description })
        });
        object.serialize_entry("sickness", &sickness)?;
        let conflict = status.conflict.as_ref().map(|v1::status_response::Conflict { cause, is_serving, description }| {
            serde_json::json!({ "cause": cause, "is_serving": is_serving, "description": description })
        });
        object.serialize_entry("conflict", &conflict)?;
        let advice = status.timeout_advice.as_ref().map(|advice| {
            serde_json::json!({
                "round_trip_ms": advice.round_trip_ms,
                "heartbeat_ms": advice.heartbeat_ms,
                "election_timeout_min_ms": advice.election_timeout_min_ms,
                "election_timeout_max_ms": advice.election_timeout_max_ms,
                "description": advice.description,
            })
        });
        object.serialize_entry("timeout_advice", &advice)?;
        object.serialize_entry("backups", &status.backups.as_ref().map(BackupsObject::new))?;
        object.serialize_entry("client_connections", &status.client_connections)?;
        object.serialize_entry("client_bytes", &status.client_bytes)?;
        object.serialize_entry("watch_bytes", &status.watch_bytes)?;
        object.serialize_entry("session_bytes", &status.session_bytes)?;
        object.serialize_entry("version", &status.version)?;
        object.serialize_entry("commit", &Some(&status.commit).filter(|commit| !commit.is_empty()))?;
        object.serialize_entry("log_format", &status.log_format)?;
        object.serialize_entry("ready", &status.ready)?;
        object.serialize_entry("uptime_ms", &status.uptime_ms)?;
        object.serialize_entry("leader_contact_age_ms", &status.leader_contact_age_ms)?;
        object.serialize_entry("log_store", &status.log_store)?;
        object.serialize_entry("lag", &status.lag.iter().map(LagObject::new).collect::<Vec<_>>())?;
        object.serialize_entry("limits", &status.limits.iter().collect::<BTreeMap<_, _>>())?;
        object.serialize_entry("stages", &stages)?;
        object.end()
    }
}

/// The periodic backups of a member.
#[derive(Serialize)]
struct BackupsObject<'a> {
    completed: u64,
    failed: u64,
    completed_at_ms: Option<u64>,
    error: Option<&'a str>,
}

impl BackupsObject<'_> {
    fn new(backups: &v1::status_response::Backups) -> BackupsObject<'_> {
        BackupsObject {
            completed: backups.completed,
            failed: backups.failed,
            completed_at_ms: backups.completed_at_ms,
            error: Some(&*backups.error).filter(|error| !error.is_empty()),
        }
    }
}

/// Latencies of one stage, in microseconds.
#[derive(Serialize)]
struct StageObject {
    count: u64,
    mean_us: u64,
    p50_us: u64,
    p99_us: u64,
    max_us: u64,
}

impl StageObject {
    fn new(stage: &v1::status_response::Stage) -> (&str, StageObject) {
        let v1::status_response::Stage { ref name, count, mean_us, p50_us, p99_us, max_us } = *stage;
        (name, StageObject { count, mean_us, p50_us, p99_us, max_us })
    }
}

#[derive(Serialize)]
struct LagObject {
    id: NodeId,
    matched_index: Option<u64>,
    entries: u64,
}

impl LagObject {
    fn new(lag: &v1::status_response::Lag) -> LagObject {
        let v1::status_response::Lag { id, matched_index, entries } = *lag;
        LagObject { id, matched_index, entries }
    }
}

/// An element of the `members` list.
#[derive(Serialize)]
pub struct MemberObject {
    id: NodeId,
    peer_addr: String,
    client_addr: String,
    voter: bool,
    is_leader: bool,
    is_replica: bool,
    replaces: Option<NodeId>,
    is_expected: bool,
}

impl From<v1::Member> for MemberObject {
    fn from(member: v1::Member) -> MemberObject {
        let v1::Member { id, peer_addr, client_addr, voter, is_leader, is_replica, replaces, is_expected } =
            member;
        let replaces = Some(replaces).filter(|id| *id != 0);
        MemberObject { id, peer_addr, client_addr, voter, is_leader, is_replica, replaces, is_expected }
    }
}

/// One element of the output of `hash`.
#[derive(Serialize)]
pub struct HashObject<'a> {
    endpoint: &'a str,
    id: NodeId,
    revision: u64,
    applied_index: u64,
    keys: u64,
    hash: &'a str,
}

impl<'a> HashObject<'a> {
    pub fn new(endpoint: &'a str, answer: &'a v1::StateHashResponse) -> HashObject<'a> {
        let v1::Header { member_id: id, applied_index, .. } = answer.header.clone().unwrap_or_default();
        let v1::StateHashResponse { revision, keys, ref hash, .. } = *answer;
        HashObject { endpoint, id, revision, applied_index, keys, hash }
    }
}
