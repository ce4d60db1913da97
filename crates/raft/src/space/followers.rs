//! The followers' disk space, as reported in their responses to the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_types::{Error, NodeId};
use tokio::time::Instant;

use super::{Headroom, Purpose, Reserve};

/// The voters. During joint consensus there are two sets, and a quorum needs a majority of each.
pub type VoterSets = Vec<BTreeSet<NodeId>>;

pub struct FollowerSpace {
    /// This member's id.
    me: NodeId,
    /// After this long without an answer, a follower is no longer assumed to have space.
    silence_max: Duration,
    /// Whether any follower's space is tight. This avoids taking the lock on the fast path.
    any_tight: AtomicBool,
    reports: Mutex<Reports>,
}

struct Reports {
    /// When each follower last responded, and its reserve if its space is tight.
    last: BTreeMap<NodeId, (Instant, Option<Reserve>)>,
    /// When responses resumed after the last long gap: roughly when this member became the leader.
    since: Instant,
    newest: Instant,
}

impl FollowerSpace {
    /// Creates an empty record for member `me`.
    pub fn new(me: NodeId, silence_max: Duration) -> FollowerSpace {
        let now = Instant::now();
        let reports = Mutex::new(Reports { last: BTreeMap::new(), since: now, newest: now });
        FollowerSpace { me, silence_max, any_tight: AtomicBool::new(false), reports }
    }

    /// Records a follower's response.
    pub fn record(&self, member: NodeId, low: Option<Reserve>) {
        let now = Instant::now();
        let mut reports = self.reports.lock();
        if now - reports.newest > self.silence_max {
            reports.since = now;
        }
        reports.newest = now;
        reports.last.insert(member, (now, low));
        self.any_tight.store(reports.last.values().any(|(_, low)| low.is_some()), Ordering::Relaxed);
    }

    /// Checks that this member forms a quorum with the followers that have space for an entry. The
    /// error names a follower without space.
    ///
    /// If no follower is short of space, the check passes even when a quorum is unreachable.
    pub fn check(&self, purpose: Purpose, voters: impl FnOnce() -> VoterSets) -> Result<(), Error> {
        if !self.any_tight.load(Ordering::Relaxed) {
            return Ok(());
        }
        let reports = self.reports.lock();
        let answering = reports.last.iter().filter(|(_, (at, _))| at.elapsed() <= self.silence_max);
        let refusals = answering.filter_map(|(member, (_, low))| {
            let shortage = low.as_ref()?.check(purpose).err()?;
            Some(shortage.on(*member))
        });
        let can_store = |id: &NodeId| *id == self.me || self.can_store(&reports, *id, purpose);
        match refusals.last() {
            Some(refusal) if !is_quorum(&voters(), can_store) => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Whether a quorum could store the entries of a new leader. This member counts if `has_space` is set.
    /// A new leader serves no reads until its first entry is committed, and that entry may be sent in the
    /// same append as client commands.
    pub fn can_follow_successor(&self, voters: &VoterSets, has_space: bool) -> bool {
        let reports = self.reports.lock();
        let can_follow = |id: &NodeId| {
            if *id == self.me { has_space } else { self.can_store(&reports, *id, Purpose::Follow) }
        };
        is_quorum(voters, can_follow)
    }

    /// A follower's headroom according to its last response.
    pub fn headroom(&self, member: NodeId) -> Headroom {
        Headroom::of(self.reports.lock().last.get(&member).and_then(|(_, low)| *low))
    }

    /// Whether a follower can store an entry. Shortly after an election, a follower that has not
    /// responded yet is assumed to have space.
    fn can_store(&self, reports: &Reports, member: NodeId, purpose: Purpose) -> bool {
        let is_new = reports.since.elapsed() <= self.silence_max;
        match reports.last.get(&member) {
            None => is_new,
            Some((at, low)) => {
                let answers = is_new || at.elapsed() <= self.silence_max;
                answers && low.is_none_or(|low| low.check(purpose).is_ok())
            }
        }
    }
}

/// Whether the members selected by `counts` form a majority of each set of voters.
pub fn is_quorum(voters: &VoterSets, counts: impl Fn(&NodeId) -> bool) -> bool {
    voters.iter().all(|set| set.iter().filter(|id| counts(id)).count() > set.len() / 2)
}
