//! Conversions of whole answers.
//!
//! An answer from another version, or from a faulty member, may be malformed. A malformed answer to a read
//! results in [`Error::Protocol`]. A malformed answer to a write results in [`Error::UnknownOutcome`],
//! because the write may have been applied.

use quorate_types::{
    DeleteResult, Error, Header, KeyValue, Level, RangeAnswer, RangeResult, TxnResult, WriteAnswer,
    WriteEvidence,
};

use super::{each, evidence, required};
use crate::pb::v1;

/// The kind of request, which determines whether a lost answer leaves the outcome unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A request that changes nothing.
    Read,
    /// A request that may have been applied even if no answer arrives.
    Write,
}

impl RequestKind {
    /// Creates the error for a malformed answer.
    pub fn unreadable(self, why: String) -> Error {
        match self {
            RequestKind::Read => Error::Protocol(why),
            RequestKind::Write => Error::UnknownOutcome(format!("the answer is malformed: {why}")),
        }
    }
}

impl From<RangeAnswer> for v1::RangeResponse {
    fn from(answer: RangeAnswer) -> Self {
        v1::RangeResponse {
            header: Some(answer.header.into()),
            kvs: each(answer.result.kvs),
            count: answer.result.count,
            more: answer.result.more,
            evidence: Some(answer.evidence.into()),
        }
    }
}

impl From<WriteAnswer<Option<KeyValue>>> for v1::PutResponse {
    fn from(answer: WriteAnswer<Option<KeyValue>>) -> Self {
        v1::PutResponse {
            header: Some(answer.header.into()),
            prev_kv: answer.result.map(Into::into),
            write: Some(answer.write.into()),
        }
    }
}

impl From<WriteAnswer<DeleteResult>> for v1::DeleteResponse {
    fn from(answer: WriteAnswer<DeleteResult>) -> Self {
        v1::DeleteResponse {
            header: Some(answer.header.into()),
            deleted: answer.result.deleted,
            prev_kvs: each(answer.result.prev_kvs),
            write: Some(answer.write.into()),
        }
    }
}

impl From<WriteAnswer<TxnResult>> for v1::TxnResponse {
    fn from(answer: WriteAnswer<TxnResult>) -> Self {
        v1::TxnResponse {
            header: Some(answer.header.into()),
            result: Some(answer.result.into()),
            write: Some(answer.write.into()),
        }
    }
}

impl From<WriteAnswer<()>> for v1::CompactResponse {
    fn from(answer: WriteAnswer<()>) -> Self {
        v1::CompactResponse { header: Some(answer.header.into()), write: Some(answer.write.into()) }
    }
}

impl From<WriteAnswer<()>> for v1::ImportResponse {
    fn from(answer: WriteAnswer<()>) -> Self {
        v1::ImportResponse { header: Some(answer.header.into()), write: Some(answer.write.into()) }
    }
}

/// Converts the answer to a range read. `asked` is the consistency level of the request.
pub fn range(wire: v1::RangeResponse, asked: Level) -> Result<RangeAnswer, Error> {
    let read = || {
        Ok(RangeAnswer {
            header: header(wire.header)?,
            result: RangeResult { kvs: each(wire.kvs), count: wire.count, more: wire.more },
            evidence: evidence(wire.evidence, asked)?,
        })
    };
    read().map_err(|error: Error| RequestKind::Read.unreadable(error.to_string()))
}

/// Converts the answer to a put.
pub fn put(wire: v1::PutResponse) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
    written(wire.header, wire.write, || Ok(wire.prev_kv.map(Into::into)))
}

/// Converts the answer to a delete.
pub fn delete(wire: v1::DeleteResponse) -> Result<WriteAnswer<DeleteResult>, Error> {
    let result = DeleteResult { deleted: wire.deleted, prev_kvs: each(wire.prev_kvs) };
    written(wire.header, wire.write, || Ok(result))
}

/// Converts the answer to a transaction.
pub fn txn(wire: v1::TxnResponse) -> Result<WriteAnswer<TxnResult>, Error> {
    written(wire.header, wire.write, || required("result", wire.result)?.try_into())
}

/// Converts the answer to a compaction.
pub fn compact(wire: v1::CompactResponse) -> Result<WriteAnswer<()>, Error> {
    written(wire.header, wire.write, || Ok(()))
}

/// Converts the answer to an import.
pub fn import(wire: v1::ImportResponse) -> Result<WriteAnswer<()>, Error> {
    written(wire.header, wire.write, || Ok(()))
}

/// Converts the header of an answer.
///
/// # Errors
/// `Invalid` if it is missing.
pub fn header(wire: Option<v1::Header>) -> Result<Header, Error> {
    required("header", wire).map(Into::into)
}

pub(super) fn written<T>(
    wire_header: Option<v1::Header>,
    write: Option<v1::WriteEvidence>,
    result: impl FnOnce() -> Result<T, Error>,
) -> Result<WriteAnswer<T>, Error> {
    let read = || {
        let write: WriteEvidence = required("write", write)?.into();
        Ok(WriteAnswer { header: header(wire_header)?, result: result()?, write })
    };
    read().map_err(|error: Error| RequestKind::Write.unreadable(error.to_string()))
}
