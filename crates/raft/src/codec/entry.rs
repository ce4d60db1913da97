//! Encoding of log entries, for peers and for the log.

use prost::Message;
use quorate_store::log::Record;
use quorate_telemetry::trace::TraceContext;

use super::{
    super::types::{Entry, EntryPayload, Proposal},
    CodecError,
    command::COMMAND,
    membership::membership_from_pb,
    parse,
    position::{log_id, raft_log_id},
};
use crate::wire::{self as pb, entry::Payload};

impl From<&Entry> for pb::Entry {
    fn from(entry: &Entry) -> Self {
        let (payload, trace) = match &entry.payload {
            EntryPayload::Blank => (Payload::Blank(true), None),
            EntryPayload::Normal(proposal) => (Payload::Command(proposal.encoded()), proposal.trace()),
            EntryPayload::Membership(membership) => (Payload::Membership(membership.into()), None),
        };
        let traceparent = trace.map(|trace| trace.to_string()).unwrap_or_default();
        pb::Entry { id: Some(entry.log_id.into()), payload: Some(payload), traceparent }
    }
}

/// Decodes an entry from a peer. This is not a `TryFrom`, because `Entry` is openraft's type and openraft
/// could add a conflicting impl.
pub fn entry_from_pb(entry: pb::Entry) -> Result<Entry, CodecError> {
    let log_id = entry.id.ok_or(CodecError::Missing("Entry.id"))?.into();
    let payload = match entry.payload.ok_or(CodecError::Newer("entry"))? {
        Payload::Blank(_) => EntryPayload::Blank,
        Payload::Command(encoded) => {
            EntryPayload::Normal(Proposal::decode(&encoded)?.traced(TraceContext::parse(&entry.traceparent)))
        }
        Payload::Membership(membership) => EntryPayload::Membership(membership_from_pb(membership)?),
    };
    Ok(Entry { log_id, payload })
}

/// Encodes an entry for the log. A command is stored as is, without copying. Other entries are rare
/// and are stored as an `Entry` message, which repeats the log id so that a misplaced entry can be
/// detected.
pub fn to_record(entry: &Entry) -> Record {
    let payload = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.record().clone(),
        EntryPayload::Blank | EntryPayload::Membership(_) => pb::Entry::from(entry).encode_to_vec().into(),
    };
    Record { at: log_id(entry.log_id), payload }
}

/// Decodes an entry from the log.
pub fn from_record(record: Record) -> Result<Entry, CodecError> {
    let expected = raft_log_id(record.at);
    if let Some((&COMMAND, command)) = record.payload.split_first() {
        let payload = EntryPayload::Normal(Proposal::decode(command)?);
        return Ok(Entry { log_id: expected, payload });
    }
    let entry = entry_from_pb(parse::<pb::Entry>("Entry", record.payload)?)?;
    if entry.log_id == expected {
        return Ok(entry);
    }
    Err(CodecError::Misplaced { expected: expected.to_string(), actual: entry.log_id.to_string() })
}
