//! Notices that a leader lacks entries which this member has committed.
//!
//! Raft rules that out, unless a disk has gone back in time or was copied. This member may then have the only copy
//! of those entries, so Raft must not overwrite them. `quorate-identity` decides which side stops.

use quorate_store::log::Vote as StoredVote;
use quorate_types::LogId;

use super::LogStore;
use crate::{
    codec::{log_id, log_vote},
    types::{AppendEntriesRequest, Entry, EntryPayload, Vote},
    wire::{self as pb, EntryChecksum, LeaderLog},
};

/// The most checksums that a leader sends. An idle cluster can have any number of entries without a command.
const CHECKSUMS_MAX: usize = 64;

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

    /// Returns the commitment of the only voter. It has committed its whole log, although a crash may have made it forget that.
    pub fn commitment_of_sole_voter(&self) -> Commitment {
        let known = self.commitment();
        Commitment { committed: self.last().or(known.committed), ..known }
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
            compared: compared_index.map(|index| self.checksums_upto(index)).unwrap_or_default(),
            ..LeaderLog::default()
        })
    }

    /// Returns checksums backwards from `index`, or from the end of a shorter log.
    pub(crate) fn checksums_upto(&self, index: u64) -> Vec<EntryChecksum> {
        let newest = self.last().map_or(0, |last| last.index.min(index));
        back_to_a_command((0..=newest).rev().map_while(|index| self.checksum(index)))
    }

    fn checksum(&self, index: u64) -> Option<EntryChecksum> {
        let entry = self.read(index..index.checked_add(1)?, 0).ok()?.pop()?;
        Some(checksum_of(&entry))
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

        // Even an outdated leader has every entry of its own term, because it has created them.
        let lacks_own_entry = |last: pb::LogId| {
            before.index().is_some_and(|committed| last.index < committed)
                && self.id_at(last.index + 1).is_some_and(|next| next.term == vote.term)
        };

        before.has_other_leader_than(vote)
            || before.known_to(vote).is_some_and(is_shorter)
            || leader.last.is_some_and(lacks_own_entry)
            || before.committed.is_some_and(has_forked)
            || leader.compared.iter().any(|entry| self.differs_from(*entry))
    }

    /// Whether an append shows that its sender lacks an entry that this member has committed. `compared` has the sender's
    /// checksums of entries before the append.
    pub fn is_contradicted_by(&self, append: &AppendEntriesRequest, compared: &[EntryChecksum]) -> bool {
        let own = self.commitment();
        let leader = log_vote(append.vote);
        let Some(committed) = own.known_to(leader) else { return false };

        let mut positions =
            append.prev_log_id.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
        // If two logs agree on an entry, they agree on all earlier ones.
        let position = positions.rfind(|at| at.index() <= committed.index);

        // Raft would skip an entry whose log id it already has, whatever its command.
        let repeated = append.entries.iter().rev().filter(|entry| entry.log_id.index() <= committed.index);
        let checksums = back_to_a_command(repeated.map(checksum_of).chain(compared.iter().copied()));

        own.has_other_leader_than(leader)
            || position.is_some_and(|at| self.contradicts(committed, log_id(at)))
            || checksums.into_iter().any(|checksum| self.differs_from(checksum))
    }

    /// Whether a log with the entry `other` differs from this one at or before the entry `committed`.
    fn contradicts(&self, committed: LogId, other: LogId) -> bool {
        if other.term == committed.term {
            return false;
        }
        if other.index > committed.index {
            return other.term < committed.term;
        }
        other.term > committed.term
            || other.index == committed.index
            || self.id_at(other.index).is_some_and(|own| own != other)
    }

    /// Returns `None` for a purged entry, which can no longer be compared.
    fn id_at(&self, index: u64) -> Option<LogId> {
        self.read(index..index + 1, 0).ok()?.pop().map(|entry| log_id(entry.log_id))
    }
}

/// Collects checksums until one belongs to an entry with a command. Other entries all have the checksum 0, so they cannot
/// tell two logs apart.
fn back_to_a_command(newest_first: impl Iterator<Item = EntryChecksum>) -> Vec<EntryChecksum> {
    let mut checksums = Vec::new();
    for checksum in newest_first.take(CHECKSUMS_MAX) {
        checksums.push(checksum);
        if checksum.crc != 0 {
            break;
        }
    }
    checksums
}

fn checksum_of(entry: &Entry) -> EntryChecksum {
    let crc = match &entry.payload {
        EntryPayload::Normal(proposal) => crc32fast::hash(proposal.record()),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    EntryChecksum { id: Some(entry.log_id.into()), crc }
}

#[cfg(test)]
mod tests {
    use quorate_store::{
        log::Disk,
        state::{Command, Operation},
    };
    use quorate_types::Put;

    use super::*;
    use crate::{
        codec::to_record,
        types::{Proposal, RaftLogId},
    };

    /// The log of a member that follows member 1 in `term`. It has committed `puts`, each a term and a key.
    /// An empty key stands for an entry without a command.
    fn committed(term: u64, puts: &[(u64, &'static str)]) -> LogStore {
        let record = |(index, &(term, key)): (u64, &(u64, &'static str))| {
            let command = Command::from(Operation::Put(Put { key: key.into(), ..Put::default() }));
            let payload = match key {
                "" => EntryPayload::Blank,
                _ => EntryPayload::Normal(Proposal::new(command).unwrap()),
            };
            to_record(&Entry { log_id: RaftLogId::new_term_index(term, index), payload })
        };
        let (log, _queue) = Disk::default().open();
        log.save_vote(StoredVote { term, node_id: 1, committed: true }, Box::new(drop)).unwrap();
        log.append((0..).zip(puts).map(record).collect(), Box::new(drop)).unwrap();
        log.save_committed(log.state().last.unwrap()).unwrap();
        LogStore::new(log, 0)
    }

    /// Compares two logs, as `own` does when it starts.
    fn finds_loss(own: &LogStore, leader: &LogStore) -> bool {
        let before = own.commitment();
        let described = leader.describe_for(leader.vote().unwrap(), Vec::new(), before.index());
        own.is_missing_in(&described.unwrap(), before)
    }

    #[test]
    fn an_outdated_leader_may_lack_the_entries_of_later_terms() {
        let own = committed(3, &[(1, "a"), (2, "b"), (3, "c"), (3, "d")]);
        assert!(!finds_loss(&own, &committed(2, &[(1, "a"), (2, "b")])));
    }

    /// The leader of term 3 has committed `b`, which had not reached the leader of term 2.
    #[test]
    fn an_outdated_leader_may_lack_an_older_entry_that_was_committed_later() {
        let own = committed(3, &[(1, "a"), (1, "b"), (3, "c")]);
        assert!(!finds_loss(&own, &committed(2, &[(1, "a")])));
    }

    #[test]
    fn no_leader_may_lack_an_entry_of_its_own_term() {
        let rolled_back = committed(2, &[(1, "a"), (2, "b")]);
        assert!(finds_loss(&committed(2, &[(1, "a"), (2, "b"), (2, "c")]), &rolled_back));
        assert!(finds_loss(&committed(3, &[(1, "a"), (2, "b"), (2, "c")]), &rolled_back));
        assert!(finds_loss(&committed(3, &[(1, "a"), (2, "b"), (2, "c"), (3, "d")]), &rolled_back));
    }

    #[test]
    fn an_append_shows_a_reused_term_wherever_it_begins() {
        let leader = committed(3, &[(1, "a"), (2, "b"), (2, ""), (3, "c")]);
        let behind = committed(2, &[(1, "a"), (2, "b"), (2, "")]);
        let forked = committed(2, &[(1, "a"), (2, "other"), (2, "")]);
        let entries = leader.read(0..4, usize::MAX).unwrap();

        for prev in 0..3 {
            let append = AppendEntriesRequest {
                vote: leader.vote().unwrap(),
                prev_log_id: Some(entries[prev].log_id),
                entries: entries[prev + 1..].to_vec(),
                leader_commit: None,
            };
            let compared = leader.checksums_upto(prev as u64);
            assert!(forked.is_contradicted_by(&append, &compared), "after {prev}");
            assert!(!behind.is_contradicted_by(&append, &compared), "after {prev}");
        }
    }

    #[test]
    fn a_shorter_log_is_compared_at_its_last_entry() {
        let own = committed(3, &[(1, "a"), (2, "b"), (3, "c")]);
        assert!(finds_loss(&own, &committed(2, &[(1, "a"), (2, "other")])));
    }

    #[test]
    fn entries_without_a_command_do_not_hide_an_earlier_difference() {
        let own = committed(2, &[(1, "a"), (2, "b"), (2, ""), (2, "")]);
        assert!(!finds_loss(&own, &committed(2, &[(1, "a"), (2, "b"), (2, ""), (2, ""), (2, "c")])));
        assert!(finds_loss(&own, &committed(2, &[(1, "a"), (2, "other"), (2, ""), (2, ""), (2, "c")])));
        assert!(finds_loss(&own, &committed(2, &[(1, "a"), (2, ""), (2, ""), (2, ""), (2, "c")])));
    }
}
