//! The most recent commits: a bounded window of the history, in memory.

use std::{collections::VecDeque, sync::Arc};

use quorate_store::state::Event;
use quorate_types::Revision;

use super::{RING_BYTES_MAX, RING_REVISIONS_MAX};

/// The events of consecutive revisions up to, but not including, `end`.
pub struct Commit {
    /// The first revision after this commit.
    pub end: Revision,
    pub events: Vec<Event>,
    bytes: usize,
}

impl Commit {
    pub fn new(end: Revision, events: Vec<Event>) -> Commit {
        let bytes = events.iter().map(size).sum();
        Commit { end, events, bytes }
    }

    /// Groups the events by revision, starting at revision `from`.
    pub fn revisions(&self, from: Revision) -> impl Iterator<Item = &[Event]> {
        let skipped = self.events.partition_point(|event| event.kv.mod_revision < from);
        self.events[skipped..].chunk_by(|one, other| one.kv.mod_revision == other.kv.mod_revision)
    }
}

/// Bytes that an event occupies in memory.
pub fn size(event: &Event) -> usize {
    size_of::<Event>() + event.kv.key.len() + event.kv.value.len()
}

/// The result of reading the ring from a given revision.
pub enum Recent {
    /// The next commits, but not necessarily all of them. The first may begin before the requested
    /// revision.
    Commits(Vec<Arc<Commit>>),
    /// The requested revision is not published yet.
    Nothing,
    /// The requested revision has been evicted. The ring now begins at the given revision.
    Gone(Revision),
}

/// A queue of recent commits. Together they hold every event of the revisions `from..next`.
pub struct Ring {
    from: Revision,
    next: Revision,
    bytes: usize,
    commits: VecDeque<Arc<Commit>>,
}

impl Ring {
    /// Creates an empty ring whose first commit begins at revision `next`.
    pub fn new(next: Revision) -> Ring {
        Ring { from: next, next, bytes: 0, commits: VecDeque::new() }
    }

    /// Returns the first revision that has not been published yet.
    pub fn end(&self) -> Revision {
        self.next
    }

    /// Adds the commit that brought the state to `revision`, then evicts the oldest commits until
    /// the ring is within its bounds. A commit that exceeds them on its own is evicted as well.
    /// Returns false if the commit did not create a revision.
    pub fn push(&mut self, events: Vec<Event>, revision: Revision) -> bool {
        if revision < self.next {
            return false;
        }

        let commit = Commit::new(revision + 1, events);
        self.next = commit.end;
        self.bytes += commit.bytes;
        self.commits.push_back(Arc::new(commit));

        while self.bytes > RING_BYTES_MAX || self.next - self.from > RING_REVISIONS_MAX {
            let Some(oldest) = self.commits.pop_front() else { break };
            self.bytes -= oldest.bytes;
            self.from = oldest.end;
        }
        debug_assert!(!self.commits.is_empty() || (self.bytes == 0 && self.from == self.next));
        true
    }

    /// Returns up to `commits_max` commits, starting with the one that contains revision `from`.
    pub fn since(&self, from: Revision, commits_max: usize) -> Recent {
        if from >= self.next {
            return Recent::Nothing;
        }
        if from < self.from {
            return Recent::Gone(self.from);
        }

        let skipped = self.commits.partition_point(|commit| commit.end <= from);
        Recent::Commits(self.commits.range(skipped..).take(commits_max).cloned().collect())
    }
}
