//! JSON objects for the key-value and cluster commands. Scripts rely on the names, types and meanings of
//! their fields. Integers from 2^53 are strings of digits; a key or value that is not UTF-8 appears under
//! `key_base64` or `value_base64`; an unknown value is `null`.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use quorate_client::pb::v1;
use quorate_types::{
    DeleteResult, Error, Evidence, Header, KeyValue, MemberRole, NodeId, OpResult, RangeResult, TxnResult,
    WriteAnswer,
};
use serde::{Serialize, Serializer, ser::SerializeMap};

/// Output of a command that failed.
#[derive(Serialize)]
pub struct FailureObject {
    /// Why the command failed.
    pub error: ErrorObject,
}

/// An error.
#[derive(Debug, Serialize)]
pub struct ErrorObject {
    reason: &'static str,
    message: String,
    maybe_committed: bool,
    pub(crate) retryable: bool,
}

impl ErrorObject {
    /// Describes an error.
    pub fn new(error: &Error) -> ErrorObject {
        ErrorObject {
            reason: error.reason(),
            message: error.to_string(),
            maybe_committed: error.maybe_committed(),
            retryable: error.retryable(),
        }
    }

    /// Describes a failure on this machine, which concerns no request.
    pub fn local(reason: &'static str, message: impl ToString) -> ErrorObject {
        ErrorObject { reason, message: message.to_string(), maybe_committed: false, retryable: false }
    }
}

/// An endpoint that did not answer.
#[derive(Serialize)]
pub struct Unreachable<'a> {
    pub endpoint: &'a str,
    /// Why the request to this endpoint failed.
    pub error: ErrorObject,
}

/// An answer: its header, the fields of `body`, and the evidence of a read.
#[derive(Serialize)]
pub struct AnswerObject<T> {
    header: HeaderObject,
    #[serde(flatten)]
    body: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    evidence: Option<EvidenceObject>,
}

/// The header of an answer. `index` is the log index of a write, and absent for reads.
#[derive(Serialize)]
struct HeaderObject {
    cluster_id: u64,
    member_id: u64,
    term: u64,
    revision: u64,
    applied_index: u64,
    request_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
}

impl<T> AnswerObject<T> {
    pub fn new(header: Header, body: T) -> AnswerObject<T> {
        let Header { cluster_id, member_id, term, revision, applied_index, request_id } = header;
        let header =
            HeaderObject { cluster_id, member_id, term, revision, applied_index, request_id, index: None };
        AnswerObject { header, body, evidence: None }
    }

    /// The result of a read, with its evidence.
    pub fn read(header: Header, body: T, evidence: Evidence) -> AnswerObject<T> {
        AnswerObject { evidence: Some(evidence.into()), ..AnswerObject::new(header, body) }
    }

    /// The result of a write, with its log index.
    pub fn write<R>(answer: WriteAnswer<R>, body: impl FnOnce(R) -> T) -> AnswerObject<T> {
        let mut object = AnswerObject::new(answer.header, body(answer.result));
        object.header.index = Some(answer.write.log_index);
        object
    }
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

/// A JSON field, given as its name and the bytes of its value. Bytes that are not UTF-8 are encoded as
/// base64, and `_base64` is appended to the name.
pub struct BytesField(pub &'static str, pub Bytes);

impl Serialize for BytesField {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let BytesField(name, bytes) = self;
        match std::str::from_utf8(bytes) {
            Ok(text) => serializer.collect_map([(name, text)]),
            Err(_) => serializer.collect_map([(format!("{name}_base64"), STANDARD.encode(bytes))]),
        }
    }
}

/// A key-value pair.
#[derive(Serialize)]
pub struct PairObject {
    #[serde(flatten)]
    key: BytesField,
    #[serde(flatten)]
    value: Option<BytesField>,
    create_revision: u64,
    mod_revision: u64,
    version: u64,
    lease: u64,
}

impl From<KeyValue> for PairObject {
    fn from(kv: KeyValue) -> PairObject {
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        let (key, value) = (BytesField("key", key), Some(BytesField("value", value)));
        PairObject { key, value, create_revision, mod_revision, version, lease }
    }
}

impl PairObject {
    /// Omits the value.
    pub fn key_only(kv: KeyValue) -> PairObject {
        PairObject { value: None, ..kv.into() }
    }
}

fn pair_objects(kvs: Vec<KeyValue>) -> Vec<PairObject> {
    kvs.into_iter().map(PairObject::from).collect()
}

/// The evidence of a read.
#[derive(Serialize)]
struct EvidenceObject {
    level_asked: &'static str,
    level_served: &'static str,
    mechanism: &'static str,
    served_by: ServedByObject,
    leader_id: Option<NodeId>,
    read_index: Option<u64>,
    staleness_bound_ms: Option<u128>,
    leader_contact_age_ms: Option<u128>,
    waited_us: WaitedObject,
}

#[derive(Serialize)]
struct ServedByObject {
    id: NodeId,
    role: &'static str,
}

#[derive(Serialize)]
struct WaitedObject {
    quorum: u128,
    apply: u128,
    /// Always 0. The first release printed it, so scripts may read it.
    queue: u128,
}

impl From<Evidence> for EvidenceObject {
    fn from(evidence: Evidence) -> EvidenceObject {
        let [quorum, apply] = [evidence.waited.quorum, evidence.waited.apply].map(|time| time.as_micros());
        EvidenceObject {
            level_asked: evidence.level_asked.name(),
            level_served: evidence.level_served.name(),
            mechanism: evidence.mechanism.name(),
            served_by: ServedByObject { id: evidence.served_by, role: evidence.role.name() },
            leader_id: evidence.leader_id,
            read_index: evidence.read_index,
            staleness_bound_ms: evidence.staleness_bound.as_ref().map(Duration::as_millis),
            leader_contact_age_ms: evidence.leader_contact_age.as_ref().map(Duration::as_millis),
            waited_us: WaitedObject { quorum, apply, queue: 0 },
        }
    }
}

/// The result of `get`.
#[derive(Serialize)]
pub struct RangeObject {
    kvs: Vec<PairObject>,
    count: u64,
    more: bool,
}

impl RangeObject {
    pub fn new(result: RangeResult, keys_only: bool) -> RangeObject {
        let RangeResult { kvs, count, more } = result;
        let pair = if keys_only { PairObject::key_only } else { PairObject::from };
        RangeObject { kvs: kvs.into_iter().map(pair).collect(), count, more }
    }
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

/// `{"put": …}`, `{"del": …}`, `{"get": …}` or `{"txn": …}`, as in the JSON form of a transaction.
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
        let sickness = status.sickness.as_ref().map(|v1::status_response::Sickness { cause, delay_ms, description }| {
            serde_json::json!({ "cause": cause, "delay_ms": delay_ms, "description": description })
        });
        object.serialize_entry("sickness", &sickness)?;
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
