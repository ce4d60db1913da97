//! Converts log entries and messages to and from their encoded forms.
//!
//! Encode with `wire::X::from(&value)`; decode with `X::try_from(message)` or `x_from_pb(message)`.
//! The bytes come from peers and files, so decoding may fail but never panics. An element from a
//! newer version causes an error and is never skipped.
//!
//! This module does not validate what it decodes. The caller limits the input size, the proposer
//! validates commands, and `raft/service/validate` validates peer requests.

mod command;
mod entry;
mod membership;
mod parts;
mod position;
mod rpc;
#[cfg(test)]
mod tests;

use quorate_common::pb::convert::{all, each};
use quorate_types::Error;

pub use self::command::{
    COMMAND, TXN_DEPTH_MAX, caller_bytes, caller_from_pb, caller_to_pb, check_parts, decode_command,
    encode_command,
};
pub use self::entry::{entry_from_pb, from_record, to_record};
pub use self::membership::{
    decode_membership, encode_membership, membership_from_pb, nodes_from_pb, nodes_to_pb,
};
pub use self::parts::PeerCodec;
pub use self::position::{log_id, log_vote, raft_log_id, raft_vote};
pub use self::rpc::{
    TERM_MAX, append_reply, append_reply_to_pb, append_request, snapshot_head, snapshot_head_from_pb,
    transfer_reply, transfer_reply_to_pb, transfer_request, vote, vote_reply, vote_request,
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The bytes are not a complete protobuf message.
    #[error("malformed {what}: {why}")]
    Malformed { what: &'static str, why: String },
    /// A required field is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A command, payload or other variant that this version does not know.
    #[error("unknown {0}: written by a newer version; upgrade this member first")]
    Newer(&'static str),
    /// An enumeration has a value that this version does not know.
    #[error("{what} is {value}, which this version does not know: upgrade this member first")]
    UnknownValue { what: &'static str, value: u32 },
    /// A membership that contradicts itself.
    #[error("invalid membership: {0}")]
    Membership(String),
    /// A vote's term is so large that later terms could overflow.
    #[error("term {0} exceeds the maximum term, {TERM_MAX}")]
    TermTooLarge(u64),
    /// A stored entry's log id does not match its position in the log.
    #[error("the entry at {expected} has log id {actual}")]
    Misplaced { expected: String, actual: String },
    /// Transactions are nested more deeply than a decoder allows.
    #[error("transactions are nested {actual} deep, but the log format allows only {}", TXN_DEPTH_MAX)]
    TooDeep { actual: usize },
}

impl From<CodecError> for Error {
    fn from(error: CodecError) -> Error {
        Error::Invalid(error.to_string())
    }
}

/// Decodes one protobuf message.
fn parse<M: prost::Message + Default>(what: &'static str, bytes: bytes::Bytes) -> Result<M, CodecError> {
    M::decode(bytes).map_err(|error| CodecError::Malformed { what, why: error.to_string() })
}
