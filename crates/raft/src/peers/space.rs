//! What the rows say about the followers' disk space.

use std::{cmp::Reverse, sync::atomic::Ordering::Relaxed};

use quorate_types::{Error, NodeId};

use super::{Peers, Table, VoterSets, is_quorum, longest_in_quorum};
use crate::space::{Headroom, Purpose};

impl Peers {
    /// Checks that this member forms a quorum with the followers that have space for an entry. The
    /// error names a follower without space.
    ///
    /// If no follower is short of space, the check passes even when a quorum is unreachable.
    pub fn check_space(&self, purpose: Purpose, voters: impl FnOnce() -> VoterSets) -> Result<(), Error> {
        if !self.is_any_tight.load(Relaxed) {
            return Ok(());
        }
        let (silence_max, table) = (self.timeouts().out_of_touch(), self.table.lock());
        let answering = table.rows.iter().filter(|(_, row)| row.has_answered(silence_max));
        let mut refusals = answering.filter_map(|(id, row)| Some(row.space?.check(purpose).err()?.on(*id)));
        let can_store = |id: &NodeId| *id == self.me || self.can_store(&table, *id, purpose);
        match refusals.next_back() {
            Some(refusal) if !is_quorum(&voters(), can_store) => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Whether a quorum could store the entries of a new leader. This member counts if `has_space` is set.
    /// A new leader serves no reads until its first entry is committed, and that entry may be sent in the
    /// same append as client commands.
    pub fn can_follow_successor(&self, voters: &VoterSets, has_space: bool) -> bool {
        let table = self.table.lock();
        is_quorum(voters, |id| {
            if *id == self.me { has_space } else { self.can_store(&table, *id, Purpose::Follow) }
        })
    }

    /// Whether the voters with ample disk space form a quorum, so that writes can continue without the other voters.
    /// This member counts if `has_room` is set.
    pub fn has_roomy_quorum(&self, voters: &VoterSets, has_room: bool) -> bool {
        let table = self.table.lock();
        is_quorum(voters, |id| match table.row(*id) {
            _ if *id == self.me => has_room,
            row => row.space.is_none() && row.probe().is_some_and(|probe| probe.has_disk_room),
        })
    }

    /// The most bytes that a quorum can still write. This member has `own` bytes left.
    ///
    /// Writes go on while any quorum has space, so one small disk among three does not count. A voter that is down
    /// can store nothing. One that is still starting is assumed to have enough.
    pub fn disk_left_in_quorum(&self, voters: &VoterSets, own: u64) -> Option<u64> {
        let table = self.table.lock();
        let left_on = |id: &NodeId| match *id == self.me {
            true => Some(own),
            false => table.row(*id).probe().map(|probe| probe.disk_left.unwrap_or(u64::MAX)),
        };
        let least = longest_in_quorum(voters, |id| left_on(id).map(Reverse));
        least.map(|Reverse(bytes)| bytes)
    }

    /// A follower's headroom according to its last response.
    pub fn headroom(&self, peer: NodeId) -> Headroom {
        Headroom::of(self.row(peer).space)
    }

    /// Whether a follower can store an entry. Shortly after an election, a follower that has not
    /// responded yet is assumed to have space.
    fn can_store(&self, table: &Table, peer: NodeId, purpose: Purpose) -> bool {
        let (row, silence_max) = (table.row(peer), self.timeouts().out_of_touch());
        let answers = table.answers_since.elapsed() <= silence_max || row.has_answered(silence_max);
        answers && row.space.is_none_or(|space| space.check(purpose).is_ok())
    }
}
