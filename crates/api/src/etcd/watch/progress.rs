//! Answers progress requests, where possible with a single response for all watches on a stream.
//!
//! That response must not carry a lower revision than any earlier response, or clients such as the Kubernetes
//! API server would go back in time. Under load, the watches of a stream can reach different revisions, and
//! each watch then reports its own.
//!
//! A client resumes a watch after the last reported revision. If that revision is ahead of the events sent so
//! far, the client misses events. If it is too far back, the client receives events from before the start of
//! its watch. A watch therefore reports nothing until it has reached its *floor*: the store's revision when
//! the watch was created, or its start revision minus one, whichever is higher.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::Revision;

use super::NO_ID;

/// The progress of the watches of one stream.
#[derive(Debug, Default)]
pub struct Progress {
    /// For each watch, the revision up to which all events have been sent, or its floor if that is higher.
    reached: BTreeMap<i64, Revision>,
    /// The floor of each watch that has not yet reported reaching it.
    floors: BTreeMap<i64, Revision>,
    /// The highest revision in a response so far, or the highest floor reached if that is higher.
    sent_revision: Revision,
    /// The watches that have not answered the request yet. Empty if there is no request.
    waiting: BTreeSet<i64>,
}

impl Progress {
    /// Adds a watch. A pending request waits for it too, because the answer covers all watches.
    pub fn created(&mut self, id: i64, floor: Revision) {
        self.reached.insert(id, floor);
        self.floors.insert(id, floor);
        if !self.waiting.is_empty() {
            self.waiting.insert(id);
        }
    }

    /// Returns the id and floor of each watch that is holding up a request because it is below its floor.
    pub fn catching_up(&self) -> impl Iterator<Item = (i64, Revision)> {
        self.waiting.iter().filter_map(|id| Some((*id, *self.floors.get(id)?)))
    }

    /// Returns whether a progress request is waiting for this watch.
    pub fn awaits(&self, id: i64) -> bool {
        self.waiting.contains(&id)
    }

    /// Records events that are sent with `revision` in their header.
    pub fn sent(&mut self, id: i64, complete_until: Revision, revision: Revision) {
        self.raise(id, complete_until);
        self.sent_revision = self.sent_revision.max(revision);
    }

    /// Starts a progress request. If there are no watches, it is never answered.
    pub fn request(&mut self, ids: impl Iterator<Item = i64>) {
        self.waiting.extend(ids);
    }

    /// Records the progress of a watch, and returns the reports to send. If no request is waiting for this
    /// watch, the result is a report for this watch alone.
    pub fn reached(&mut self, id: i64, revision: Revision) -> Vec<(i64, Revision)> {
        if self.floors.get(&id).is_some_and(|floor| revision < *floor) {
            return Vec::new();
        }

        let floor = self.floors.remove(&id).unwrap_or(0);
        self.sent_revision = self.sent_revision.max(floor);
        let revision = self.raise(id, revision);

        let was_awaited = self.waiting.remove(&id);
        if !was_awaited {
            return vec![(id, revision)];
        }
        self.answer()
    }

    pub fn removed(&mut self, id: i64) -> Vec<(i64, Revision)> {
        self.reached.remove(&id);
        self.floors.remove(&id);
        if self.waiting.remove(&id) { self.answer() } else { Vec::new() }
    }

    fn raise(&mut self, id: i64, revision: Revision) -> Revision {
        let reached = self.reached.entry(id).or_default();
        *reached = revision.max(*reached);
        *reached
    }

    /// Answers the request once all watches have reported.
    fn answer(&mut self) -> Vec<(i64, Revision)> {
        if !self.waiting.is_empty() {
            return Vec::new();
        }

        match self.reached.values().min().copied() {
            None => Vec::new(),
            Some(lowest) if lowest >= self.sent_revision => {
                self.sent_revision = lowest;
                vec![(NO_ID, lowest)]
            }
            Some(_) => self.reached.iter().map(|(id, revision)| (*id, *revision)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_two_watches() -> Progress {
        let mut progress = Progress::default();
        progress.created(0, 5);
        progress.created(1, 5);
        progress
    }

    #[test]
    fn one_response_covers_all_watches_once_all_have_reported() {
        let mut progress = of_two_watches();
        progress.request([0, 1].into_iter());
        assert_eq!(progress.reached(0, 9), []);
        assert_eq!(progress.reached(1, 8), [(NO_ID, 8)]);
        assert_eq!(progress.reached(1, 9), [(1, 9)], "an idle watch reports for itself");
    }

    #[test]
    fn the_reported_revision_never_decreases() {
        let mut progress = of_two_watches();
        progress.request([0, 1].into_iter());
        assert_eq!(progress.reached(1, 8), []);
        progress.sent(0, 12, 12);
        assert_eq!(progress.reached(0, 11), [(0, 12), (1, 8)], "watch 0 has sent revision 12");
    }

    #[test]
    fn a_watch_below_its_floor_reports_nothing() {
        let mut progress = Progress::default();
        progress.created(0, 500);
        progress.request([0].into_iter());
        assert_eq!(progress.reached(0, 90), []);
        assert_eq!(progress.catching_up().collect::<Vec<_>>(), [(0, 500)]);
        assert_eq!(progress.reached(0, 500), [(NO_ID, 500)]);
    }

    #[test]
    fn a_pending_request_waits_for_a_new_watch() {
        let mut progress = Progress::default();
        progress.created(0, 5);
        progress.request([0].into_iter());
        progress.created(1, 5);
        assert_eq!(progress.reached(0, 5), []);
        assert_eq!(progress.reached(1, 5), [(NO_ID, 5)]);
    }

    #[test]
    fn a_cancelled_watch_is_not_waited_for() {
        let mut progress = of_two_watches();
        progress.request([0, 1].into_iter());
        assert_eq!(progress.reached(1, 8), []);
        assert_eq!(progress.removed(0), [(NO_ID, 8)]);
    }
}
