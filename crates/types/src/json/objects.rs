//! The JSON objects that the command line and the HTTP API share. Programs rely on the names, types and meanings of
//! their fields. The Rust types are internal.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{Serialize, Serializer};

use crate::{
    Error, ErrorClass, Evidence, Header, KeyValue, LeaseId, LockEntry, LockMode, NodeId, RangeResult,
    Revision, WatchEvent, WriteAnswer,
};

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
    pub retryable: bool,
}

impl ErrorObject {
    /// Describes an error.
    pub fn new(error: &Error) -> ErrorObject {
        ErrorObject {
            reason: error.reason(),
            message: error.to_string(),
            maybe_committed: error.maybe_committed(),
            retryable: error.is_retryable_on_wire(),
        }
    }

    /// Describes a failure on this machine, which concerns no request.
    pub fn local(reason: &'static str, message: impl ToString) -> ErrorObject {
        ErrorObject { reason, message: message.to_string(), maybe_committed: false, retryable: false }
    }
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
            waited_us: WaitedObject { quorum, apply },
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

/// A put or a deletion.
#[derive(Serialize)]
pub struct EventObject {
    #[serde(rename = "type")]
    kind: &'static str,
    revision: Revision,
    kv: PairObject,
    #[serde(skip_serializing_if = "Option::is_none")]
    prev_kv: Option<PairObject>,
}

impl From<WatchEvent> for EventObject {
    fn from(event: WatchEvent) -> EventObject {
        let WatchEvent { deleted, kv, prev_kv } = event;
        let revision = kv.mod_revision;
        EventObject {
            kind: if deleted { "delete" } else { "put" },
            revision,
            kv: if deleted { PairObject::key_only(kv) } else { kv.into() },
            prev_kv: prev_kv.map(Into::into),
        }
    }
}

/// The result of `lock` and `elect` without a command.
#[derive(Serialize)]
pub struct HeldObject {
    #[serde(flatten)]
    pub owner_key: BytesField,
    pub fencing_token: u64,
    pub lease: LeaseId,
}

/// A holder or waiter: an element of the `entries` list in `lock inspect`, in queue order.
#[derive(Serialize)]
pub struct LockEntryObject {
    holds: bool,
    mode: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    permits: Option<u32>,
    #[serde(flatten)]
    held: HeldObject,
    #[serde(flatten)]
    value: BytesField,
}

impl From<LockEntry> for LockEntryObject {
    fn from(entry: LockEntry) -> LockEntryObject {
        let LockEntry { kv, mode, holds } = entry;
        let (mode, permits) = match mode {
            LockMode::Exclusive => ("exclusive", None),
            LockMode::Shared => ("shared", None),
            LockMode::Permits(permits) => ("permits", Some(permits)),
        };
        let owner_key = BytesField("owner_key", kv.key);
        let held = HeldObject { owner_key, fencing_token: kv.create_revision, lease: kv.lease };
        LockEntryObject { holds, mode, permits, held, value: BytesField("value", kv.value) }
    }
}
