//! Encoding of openraft's requests and responses for the peer protocol.

use openraft::raft::{AppendError, TransferLeaderError};

use super::{
    super::types::{
        AppendEntriesRequest, AppendResult, SnapshotMeta, StoredMembership, TransferLeaderRequest,
        TransferLeaderResponse, Vote, VoteRequest, VoteResponse,
    },
    CodecError,
    entry::entry_from_pb,
    membership::membership_from_pb,
};
use crate::wire::{self as pb, append_reply, transfer_reply};

/// The maximum term in a vote. openraft computes the next one as `term + 1`, which must not overflow.
pub const TERM_MAX: u64 = u64::MAX / 2;

pub fn vote(vote: Option<pb::Vote>) -> Result<Vote, CodecError> {
    match vote.ok_or(CodecError::Missing("vote"))? {
        vote if vote.term > TERM_MAX => Err(CodecError::TermTooLarge(vote.term)),
        vote => Ok(vote.into()),
    }
}

impl From<AppendEntriesRequest> for pb::AppendRequest {
    fn from(request: AppendEntriesRequest) -> Self {
        pb::AppendRequest {
            vote: Some(request.vote.into()),
            prev: request.prev_log_id.map(Into::into),
            commit: request.leader_commit.map(Into::into),
            entries: request.entries.iter().map(Into::into).collect(),
            // Added by `PeerNetwork`.
            acknowledged: None,
            majority_delay_us: None,
            is_notice: false,
            compared: Vec::new(),
        }
    }
}

pub fn append_request(request: pb::AppendRequest) -> Result<AppendEntriesRequest, CodecError> {
    Ok(AppendEntriesRequest {
        entries: request.entries.into_iter().map(entry_from_pb).collect::<Result<_, _>>()?,
        vote: vote(request.vote)?,
        prev_log_id: request.prev.map(Into::into),
        leader_commit: request.commit.map(Into::into),
    })
}

pub fn append_reply_to_pb(result: AppendResult) -> pb::AppendReply {
    use append_reply::Result as Reply;
    let result = match result {
        Ok(_) => Reply::Success(true),
        Err(AppendError::Conflict { .. }) => Reply::Conflict(true),
        Err(AppendError::HigherVote(vote)) => Reply::HigherVote(vote.into()),
    };
    // `PeerService` fills in the other fields.
    pb::AppendReply { result: Some(result), ..Default::default() }
}

/// Decodes the reply to an append of the entries after `prev`, up to `last`.
pub fn append_reply(
    reply: pb::AppendReply,
    prev: Option<pb::LogId>,
    last: Option<pb::LogId>,
) -> Result<AppendResult, CodecError> {
    use append_reply::Result as Reply;
    Ok(match reply.result.ok_or(CodecError::Newer("AppendReply"))? {
        Reply::Success(_) => Ok(last.map(Into::into)),
        Reply::Partial(upto) => Ok(Some(upto.into())),
        Reply::PartialNone(_) => Ok(None),
        Reply::Conflict(_) => {
            Err(AppendError::Conflict { log_id: prev.ok_or(CodecError::Missing("prev"))?.into(), hint: None })
        }
        Reply::HigherVote(higher) => Err(AppendError::HigherVote(vote(Some(higher))?)),
    })
}

impl From<VoteRequest> for pb::VoteRequest {
    fn from(request: VoteRequest) -> Self {
        pb::VoteRequest {
            vote: Some(request.vote.into()),
            last: request.last_log_id.map(Into::into),
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

/// Leaves out `leadership_transfer`, which the receiver has to compare with its own vote.
pub fn vote_request(request: pb::VoteRequest) -> Result<VoteRequest, CodecError> {
    Ok(VoteRequest::new(vote(request.vote)?, request.last.map(Into::into)))
}

impl From<VoteResponse> for pb::VoteReply {
    fn from(response: VoteResponse) -> Self {
        pb::VoteReply {
            vote: Some(response.vote.into()),
            granted: response.vote_granted,
            last: response.last_log_id.map(Into::into),
        }
    }
}

pub fn vote_reply(reply: pb::VoteReply) -> Result<VoteResponse, CodecError> {
    Ok(VoteResponse::new(vote(reply.vote)?, reply.last.map(Into::into), reply.granted))
}

impl From<TransferLeaderRequest> for pb::TransferRequest {
    fn from(request: TransferLeaderRequest) -> Self {
        pb::TransferRequest {
            from: Some((*request.from_leader()).into()),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(Into::into),
        }
    }
}

pub fn transfer_request(request: pb::TransferRequest) -> Result<TransferLeaderRequest, CodecError> {
    Ok(TransferLeaderRequest::new(vote(request.from)?, request.to, request.last.map(Into::into)))
}

pub fn transfer_reply_to_pb(response: TransferLeaderResponse) -> pb::TransferReply {
    use transfer_reply::{LogNotFlushed, Result as Reply, VoteChanged};
    let result = match response {
        Ok(()) => Reply::Accepted(true),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            Reply::VoteChanged(VoteChanged { expected: Some(expected.into()), actual: Some(actual.into()) })
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => Reply::LogNotFlushed(LogNotFlushed {
            expected: expected.map(Into::into),
            actual: actual.map(Into::into),
        }),
    };
    pb::TransferReply { result: Some(result) }
}

pub fn transfer_reply(reply: pb::TransferReply) -> Result<TransferLeaderResponse, CodecError> {
    use transfer_reply::Result as Reply;
    Ok(match reply.result.ok_or(CodecError::Newer("TransferReply"))? {
        Reply::Accepted(_) => Ok(()),
        Reply::VoteChanged(changed) => Err(TransferLeaderError::VoteChanged {
            expected: vote(changed.expected)?,
            actual: vote(changed.actual)?,
        }),
        Reply::LogNotFlushed(lag) => Err(TransferLeaderError::LogNotFlushed {
            expected: lag.expected.map(Into::into),
            actual: lag.actual.map(Into::into),
        }),
    })
}

pub fn snapshot_head(vote: Vote, meta: &SnapshotMeta, size: u64) -> pb::SnapshotHead {
    pb::SnapshotHead {
        vote: Some(vote.into()),
        last: meta.last_log_id.map(Into::into),
        membership_id: meta.last_membership.log_id().map(Into::into),
        membership: Some(meta.last_membership.membership().into()),
        size,
    }
}

/// Returns the leader's vote and the snapshot's metadata.
pub fn snapshot_head_from_pb(head: pb::SnapshotHead) -> Result<(Vote, SnapshotMeta), CodecError> {
    let membership = membership_from_pb(head.membership.ok_or(CodecError::Missing("membership"))?)?;
    let last_membership = StoredMembership::new(head.membership_id.map(Into::into), membership);
    Ok((vote(head.vote)?, SnapshotMeta { last_log_id: head.last.map(Into::into), last_membership }))
}
