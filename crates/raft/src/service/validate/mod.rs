//! Validates peer messages before Raft sees them.
//!
//! openraft trusts its peers. It checks some rules only in debug builds, where a violation stops the
//! member (hazard H8 in ADR 0002), and others not at all. For example, it accepts a vote for the
//! maximum term. The next term then wraps to 0, and no leader can be elected again.
//!
//! The limits are generous enough that no honest member reaches them, even after years without
//! contact: rejecting a valid message would be worse than accepting a suspicious one. A forged
//! message that an honest member could have sent is accepted: members trust their network.

use std::cmp::Ordering;

use quorate_store::log;
use quorate_types::NodeId;

use crate::{
    codec::{self, CodecError, log_id, log_vote},
    types::{AppendEntriesRequest, RaftLogId, SnapshotMeta, TransferLeaderRequest, Vote, VoteRequest},
    wire as pb,
};

/// How many terms a message may be ahead of its receiver.
///
/// A member misses elections while it is offline. Even with the shortest allowed election timeout (30 ms), it
/// would take four years of back-to-back elections to fall this far behind. The limit is relative to the
/// receiver's term. With only a fixed limit, a single vote for the highest allowed term would make further
/// elections impossible.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// The maximum log index. At a million entries per second, reaching it takes 2,000 years.
const INDEX_MAX: u64 = 1 << 56;

/// Decodes and validates messages from one peer. The errors name the value and the limit.
#[derive(Clone, Copy, Debug)]
pub struct Validator {
    /// The sender, according to the metadata of its call.
    pub from: NodeId,
    /// The term of the receiver.
    pub own_term: u64,
}

impl Validator {
    /// Validates a request for a vote or a pre-vote.
    pub fn vote_request(&self, message: pb::VoteRequest) -> Result<VoteRequest, String> {
        let request = codec::vote_request(message).map_err(text)?;
        let term = self.check_vote(&request.vote, false)?;
        check_position("the last entry", request.last_log_id, term)?;
        Ok(request)
    }

    /// Validates an append request.
    pub fn append(&self, message: pb::AppendRequest) -> Result<AppendEntriesRequest, String> {
        let acknowledged = message.acknowledged.map(RaftLogId::from);
        let mut request = codec::append_request(message).map_err(text)?;
        let term = self.check_vote(&request.vote, true)?;
        let last = check_entries(&request)?;
        check_position("the last entry", last, term)?;
        let positions =
            [("the committed entry", request.leader_commit), ("the acknowledged entry", acknowledged)];
        for (what, position) in positions {
            check_position(what, position, term)?;
            check_order(what, position, request.prev_log_id)?;
            check_order(what, position, last)?;
        }
        // A follower commits at most up to the last entry of the request (Raft paper, figure 2). Without this
        // cap, openraft would remember the higher commit index and apply later entries as soon as they
        // arrive.
        request.leader_commit = request.leader_commit.min(last);
        Ok(request)
    }

    /// Validates the head of a snapshot stream. `applied` is the last entry that the receiver has
    /// applied.
    pub fn snapshot(
        &self,
        head: pb::SnapshotHead,
        applied: Option<RaftLogId>,
    ) -> Result<(Vote, SnapshotMeta), String> {
        let (vote, meta) = codec::snapshot_head_from_pb(head).map_err(text)?;
        if meta.last_log_id.is_none() {
            return Err("the snapshot covers no log entries".to_owned());
        }
        let (what, term) = ("the last entry of the snapshot", self.check_vote(&vote, true)?);
        check_position(what, meta.last_log_id, term)?;
        check_order(what, meta.last_log_id, applied)?;
        let membership = &meta.last_membership;
        if membership.voter_ids().next().is_none() || *membership.log_id() > meta.last_log_id {
            return Err("the snapshot has no valid membership".to_owned());
        }
        Ok((vote, meta))
    }

    /// Validates a leadership transfer request.
    pub fn transfer(&self, message: pb::TransferRequest) -> Result<TransferLeaderRequest, String> {
        let request = codec::transfer_request(message).map_err(text)?;
        let term = self.check_vote(request.from_leader(), true)?;
        check_position("the last entry", request.last_log_id().copied(), term)?;
        Ok(request)
    }

    /// Checks the vote of a leader or a candidate, and returns its term.
    fn check_vote(&self, vote: &Vote, is_leader: bool) -> Result<u64, String> {
        let log::Vote { term, node_id, committed } = log_vote(*vote);
        if node_id != self.from {
            return Err(format!("member {} sent a vote for member {node_id}", self.from));
        }
        match (is_leader, committed) {
            (true, false) => return Err("only an elected leader may send this message".to_owned()),
            (false, true) => return Err("a candidate must not claim to be elected".to_owned()),
            _ => {}
        }
        if term.saturating_sub(self.own_term) > TERMS_AHEAD_MAX {
            return Err(format!(
                "its term is {term}: it can be at most {TERMS_AHEAD_MAX} ahead of this member's term, {}",
                self.own_term
            ));
        }
        Ok(term)
    }
}

fn text(error: CodecError) -> String {
    error.to_string()
}

/// Checks that the entries are consecutive, and returns the last position in the request.
fn check_entries(request: &AppendEntriesRequest) -> Result<Option<RaftLogId>, String> {
    let mut last = request.prev_log_id;
    for entry in &request.entries {
        let next = last.map_or(0, |last| last.index().saturating_add(1));
        if entry.log_id.index() != next {
            return Err(format!(
                "the entries are not consecutive: expected index {next}, got {}",
                entry.log_id.index()
            ));
        }
        if Some(entry.log_id) < last {
            return Err(format!("the entries' terms decrease at {}", log_id(entry.log_id)));
        }
        last = Some(entry.log_id);
    }
    Ok(last)
}

/// Checks a position in the log of a leader or a candidate of `term`.
fn check_position(what: &str, position: Option<RaftLogId>, term: u64) -> Result<(), String> {
    let Some(position) = position.map(log_id) else { return Ok(()) };
    if position.index > INDEX_MAX {
        return Err(format!("{what} is {position}: the maximum index is {INDEX_MAX}"));
    }
    if position.term > term {
        return Err(format!("{what} is {position}, from a later term than the sender's, {term}"));
    }
    Ok(())
}

/// Checks that two positions can belong to the same log, in which terms never decrease.
fn check_order(what: &str, position: Option<RaftLogId>, other: Option<RaftLogId>) -> Result<(), String> {
    let (Some(position), Some(other)) = (position.map(log_id), other.map(log_id)) else { return Ok(()) };
    let is_possible = match position.index.cmp(&other.index) {
        Ordering::Less => position.term <= other.term,
        Ordering::Equal => position.term == other.term,
        Ordering::Greater => position.term >= other.term,
    };
    if is_possible { Ok(()) } else { Err(format!("{what} is {position}, which contradicts {other}")) }
}

#[cfg(test)]
mod tests;
