//! Converts log ids and votes between the types used by openraft, the log and the peer protocol.

use quorate_store::log;
use quorate_types::{LogId, same_fields};

use crate::{
    types::{RaftLogId, Vote},
    wire as pb,
};

/// Converts a log id from openraft's form.
pub fn log_id(id: RaftLogId) -> LogId {
    LogId { term: id.committed_leader_id().term, index: id.index() }
}

/// Converts a log id to openraft's form.
pub fn raft_log_id(id: LogId) -> RaftLogId {
    RaftLogId::new_term_index(id.term, id.index)
}

/// Converts a vote to the log's form.
pub fn log_vote(vote: Vote) -> log::Vote {
    log::Vote { term: vote.leader_id.term, node_id: vote.leader_id.voted_for, committed: vote.committed }
}

/// Converts a vote from the log's form.
pub fn raft_vote(vote: log::Vote) -> Vote {
    let new = if vote.committed { Vote::new_committed } else { Vote::new };
    new(vote.term, vote.node_id)
}

same_fields!(LogId, pb::LogId { term, index });

impl From<RaftLogId> for pb::LogId {
    fn from(id: RaftLogId) -> Self {
        log_id(id).into()
    }
}

impl From<pb::LogId> for RaftLogId {
    fn from(id: pb::LogId) -> Self {
        raft_log_id(id.into())
    }
}

impl From<Vote> for pb::Vote {
    fn from(vote: Vote) -> Self {
        let log::Vote { term, node_id, committed } = log_vote(vote);
        pb::Vote { term, node_id, committed }
    }
}

impl From<pb::Vote> for Vote {
    fn from(pb::Vote { term, node_id, committed }: pb::Vote) -> Self {
        raft_vote(log::Vote { term, node_id, committed })
    }
}
