//! The simulator's own record of the committed log. It stores the first entry that any member commits at each
//! index, and all other members must commit the same entry there.
//!
//! Three invariants of Raft are checked at every commit: state machine safety, log matching (Ongaro
//! and Ousterhout, "In Search of an Understandable Consensus Algorithm", figure 3), and that a
//! quorum holds the entry *durably*, which the paper takes for granted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use quorate_raft::{codec, types::EntryPayload};
use quorate_store::log::{RaftLog, Record};
use quorate_types::LogId;

use super::{Trace, World, disk::SimDisk, now};

/// The committed log.
pub struct Ledger {
    trace: Trace,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    entries: BTreeMap<u64, Entry>,
    /// State hashes by applied index, each with the member that reported it first.
    hashes: BTreeMap<u64, (u64, String)>,
    leaders: BTreeMap<u64, u64>,
    /// The voters, by the index of the committed entry that set them.
    voters: BTreeMap<u64, VoterSets>,
}

/// The sets of voters. During joint consensus there are two, and a quorum needs a majority of each.
type VoterSets = Vec<BTreeSet<u64>>;

/// Returns the voter sets if the record is a membership entry.
fn voters_of(record: &Record) -> Option<VoterSets> {
    if record.payload.first() == Some(&codec::COMMAND) {
        return None;
    }
    match codec::from_record(record.clone()).ok()?.payload {
        EntryPayload::Membership(membership) => Some(membership.get_joint_config().clone()),
        _ => None,
    }
}

/// A committed entry.
#[derive(Clone, Debug)]
pub struct Entry {
    pub at: LogId,
    pub payload: Bytes,
    /// When the entry was first known to be committed.
    pub committed: Duration,
    /// Whether the followers committed it for a leader whose disk hangs. Such a leader answers nobody.
    pub is_unserved: bool,
    by: u64,
}

impl Ledger {
    pub fn new(trace: Trace) -> Ledger {
        Ledger { trace, inner: Mutex::default() }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All entries, in order.
    pub fn entries(&self) -> Vec<Entry> {
        self.inner().entries.values().cloned().collect()
    }

    /// Records that member `id` has committed everything up to `upto`. `known` is the last index
    /// that it reported before.
    pub fn committed(&self, world: &World, id: u64, log: &dyn RaftLog, known: Option<u64>, upto: LogId) {
        let first = known.map_or(0, |known| known + 1);
        let first = first.max(log.state().purged.map_or(0, |purged| purged.index + 1));
        if first > upto.index {
            return;
        }
        let records = match log.read(first..upto.index + 1, usize::MAX) {
            Ok(records) => records,
            // The member's log has failed, so the member is about to stop.
            Err(_) if world.member(id).disk.is_broken() => return,
            Err(error) => return self.trace.violation(format!("n{id} cannot read committed data: {error}")),
        };
        for record in records {
            self.commit(world, id, log, record);
        }
    }

    /// Returns the memberships under which an entry may have been committed: the one in effect at that entry,
    /// and all later ones in the log of the member that reports the commit.
    fn memberships(&self, log: &dyn RaftLog, record: &Record) -> Vec<VoterSets> {
        let own = voters_of(record);
        let before =
            || self.inner().voters.range(..record.at.index).next_back().map(|(_, voters)| voters.clone());
        let after = log.read(record.at.index + 1..u64::MAX, usize::MAX).unwrap_or_default();
        own.or_else(before).into_iter().chain(after.iter().filter_map(voters_of)).collect()
    }

    fn commit(&self, world: &World, id: u64, log: &dyn RaftLog, record: Record) {
        let index = record.at.index;
        let known = self.inner().entries.get(&index).cloned();
        if let Some(known) = known {
            if known.at != record.at || known.payload != record.payload {
                self.trace.violation(format!(
                    "state machine safety: at index {index}, n{} committed term {} but n{id} committed \
                     term {}{}",
                    known.by,
                    known.at.term,
                    record.at.term,
                    if known.at == record.at { " with a different payload" } else { "" },
                ));
            }
            return;
        }
        // A member whose disk lied about its syncs and lost entries still counts as holding the entry. Such a
        // member must refuse to run, so it cannot help elect a leader that lacks the entry.
        let holds = |disk: &SimDisk| disk.holds(record.at) || disk.has_lost_entries();
        let holders = world.members.iter().filter(|member| holds(&member.disk)).map(|member| member.id);
        let holders: BTreeSet<_> = holders.collect();
        let is_majority = |set: &BTreeSet<u64>| set.intersection(&holders).count() > set.len() / 2;
        let memberships = self.memberships(log, &record);
        if !memberships.iter().any(|sets| sets.iter().all(is_majority)) {
            self.trace.violation(format!(
                "durable quorum: n{id} commits index {index} of term {}, durable only on {holders:?}",
                record.at.term
            ));
        }
        self.trace.event(&format!("n{id}"), format!("commits {index} of term {}", record.at.term));
        let voters = voters_of(&record);
        let is_unserved = world.member(id).disk.hangs();
        let entry = Entry { at: record.at, payload: record.payload, committed: now(), is_unserved, by: id };
        let mut inner = self.inner();
        if let Some(voters) = voters {
            inner.voters.insert(index, voters);
        }
        let gap = index > 0 && !inner.entries.contains_key(&(index - 1));
        inner.entries.insert(index, entry);
        if gap {
            self.trace.violation(format!(
                "n{id} commits index {index}, but no member has committed the previous index"
            ));
        }
    }

    /// Records that member `id` is the leader in `term`, and checks election safety and leader completeness
    /// (figure 3 of the Raft paper). Called when the member saves a committed vote for itself, and
    /// when its status first shows it as leader.
    pub fn record_leader(&self, id: u64, term: u64, log: &dyn RaftLog) {
        let mut inner = self.inner();
        let first = *inner.leaders.entry(term).or_insert(id);
        if first != id {
            self.trace.violation(format!("election safety: n{first} and n{id} both won term {term}"));
        }
        let earlier = inner.entries.values().rev().find(|entry| entry.at.term < term).cloned();
        drop(inner);
        let Some(last) = earlier else { return };
        let state = log.state();
        if state.purged.is_some_and(|purged| purged.index >= last.at.index) {
            return;
        }
        // A log on a broken disk cannot be checked. This leader is about to stop.
        let Ok(found) = log.read(last.at.index..last.at.index + 1, usize::MAX) else { return };
        if found.first().is_none_or(|record| record.at != last.at) {
            self.trace.violation(format!(
                "leader completeness: n{id} is the leader in term {term} but lacks committed entry {:?}",
                last.at
            ));
        }
    }

    /// Number of terms that had a leader.
    pub fn elections(&self) -> usize {
        self.inner().leaders.len()
    }

    /// Checks that every member has the same state hash at the same applied index.
    pub fn state(&self, id: u64, applied: u64, hash: String) {
        let mut inner = self.inner();
        let (first, known) = inner.hashes.entry(applied).or_insert_with(|| (id, hash.clone())).clone();
        if known != hash {
            self.trace.violation(format!(
                "states differ at applied index {applied}: n{first} has hash {known}, n{id} has {hash}"
            ));
        }
    }
}
