//! Notices that a leader lacks entries which this member has committed.
//!
//! Raft rules that out, unless the disks of a majority have gone back in time. This member may then have the only copy
//! of those entries, so it must stop before Raft overwrites them.

use quorate_store::log::Vote as StoredVote;
use quorate_types::LogId;

use super::LogStore;
use crate::{
    codec::{log_id, log_vote},
    types::{AppendEntriesRequest, EntryPayload, Vote},
    wire::{self as pb, EntryChecksum, LeaderLog},
};

/// What a member has voted for and committed at one moment.
#[derive(Clone, Copy)]
pub struct Commitment {
    vote: Option<StoredVote>,
    committed: Option<LogId>,
}

impl Commitment {
    pub fn index(&self) -> Option<u64> {
        self.committed.map(|at| at.index)
    }

    /// Returns this member's last committed entry, if Raft guarantees that `leader` has it. Returns `None` for a
    /// leader of an earlier term, which may lack the entry.
    fn known_to(&self, leader: StoredVote) -> Option<LogId> {
        let is_current = self.vote.is_none_or(|own| own.term <= leader.term);
        self.committed.filter(|committed| is_current && committed.term <= leader.term)
    }

    /// Whether this member has followed another leader in the term of `leader`.
    fn has_other_leader_than(&self, leader: StoredVote) -> bool {
        self.vote.is_some_and(|own| own.committed && own.term == leader.term && own.node_id != leader.node_id)
    }
}

impl LogStore {
    pub fn commitment(&self) -> Commitment {
        let state = self.log.state();
        let committed = [state.committed, state.purged].into_iter().flatten().max_by_key(|at| at.index);
        Commitment { vote: state.vote, committed }
    }

    /// Describes this log for the members that follow `vote`. Returns `None` if this member has voted again since.
    pub fn describe_for(
        &self,
        vote: Vote,
        milestones: Vec<LogId>,
        compared_index: Option<u64>,
    ) -> Option<LeaderLog> {
        let state = self.log.state();
        (state.vote == Some(log_vote(vote))).then(|| LeaderLog {
            vote: Some(vote.into()),
            committed: state.committed.map(Into::into),
            last: state.last.map(Into::into),
            milestones: milestones.into_iter().map(Into::into).collect(),
            compared: compared_index.and_then(|index| self.checksum(index)),
        })
    }

    fn checksum(&self, index: u64) -> Option<EntryChecksum> {
        let entry = self.read(index..index.checked_add(1)?, 0).ok()?.pop()?;
        let crc = match &entry.payload {
            EntryPayload::Normal(proposal) => crc32fast::hash(proposal.record()),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        Some(EntryChecksum { id: Some(entry.log_id.into()), crc })
    }

    /// Whether this log has an entry with the same log id as `other`, but a different checksum. Members whose disks
    /// were rolled back can elect the same leader in the same term again, and that leader then reuses log ids for new
    /// commands.
    fn differs_from(&self, other: EntryChecksum) -> bool {
        other
            .id
            .and_then(|id| self.checksum(id.index))
            .is_some_and(|own| own.id == other.id && own.crc != other.crc)
    }

    /// Whether the log that `leader` describes lacks an entry that this member has committed. `before` must be taken
    /// before the description is requested, because the description need not include later commits.
    pub fn is_missing_in(&self, leader: &LeaderLog, before: Commitment) -> bool {
        let Some(vote) = leader.vote.map(|vote| log_vote(vote.into())) else { return false };
        let is_shorter = |committed: LogId| leader.last.is_none_or(|last| last.index < committed.index);
        let has_forked = |own: LogId| {
            let is_later_term = |other: &pb::LogId| other.term > own.term && other.index <= own.index;
            leader.milestones.iter().any(is_later_term)
                || leader.committed.is_some_and(|at| self.contradicts(own, at.into()))
        };
        before.has_other_leader_than(vote)
            || before.known_to(vote).is_some_and(is_shorter)
            || before.committed.is_some_and(has_forked)
            || leader.compared.is_some_and(|entry| self.differs_from(entry))
    }

    /// Whether an append shows that its sender lacks an entry that this member has committed.
    pub fn is_contradicted_by(&self, append: &AppendEntriesRequest) -> bool {
        let (own, leader) = (self.commitment(), log_vote(append.vote));
        let Some(committed) = own.known_to(leader) else { return false };
        let mut positions =
            append.prev_log_id.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
        // If two logs agree on an entry, they agree on all earlier ones.
        let position = positions.rfind(|at| at.index() <= committed.index);
        own.has_other_leader_than(leader)
            || position.is_some_and(|at| self.contradicts(committed, log_id(at)))
    }

    /// Whether a log with the entry `other` differs from this one at or before the entry `committed`.
    fn contradicts(&self, committed: LogId, other: LogId) -> bool {
        if other.term == committed.term {
            return false;
        }
        if other.index > committed.index {
            return other.term < committed.term;
        }
        // A purged entry can no longer be compared.
        let stored =
            || self.read(other.index..other.index + 1, 0).ok()?.pop().map(|entry| log_id(entry.log_id));
        other.term > committed.term
            || other.index == committed.index
            || stored().is_some_and(|own| own != other)
    }
}
