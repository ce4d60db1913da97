//! The log as readers see it: as if every call had already reached the disk.
//!
//! Every call is checked here, so that the backends need no checks and all reject the same calls. This module
//! has no locks and no I/O.

use std::{collections::VecDeque, io, ops::Range};

use quorate_types::LogId;

use super::{LogOp, LogState, Record, Vote};

/// The state of a log, including queued operations.
#[derive(Debug)]
pub(super) struct View {
    state: LogState,
    /// The index of the first entry, or of the next one if the log is empty.
    first: u64,
    /// Entries that the backend may not have yet, each with the number of the operation that
    /// appends it.
    pending: VecDeque<(u64, Record)>,
    /// The number of truncations and purges. A read that overlaps with one is retried.
    removals: u64,
}

/// Where to find the entries in a range.
#[derive(Debug, Default)]
pub(super) struct ReadPlan {
    /// The indexes to read from the backend.
    pub stored: Range<u64>,
    /// The entries that follow `stored` and are still queued.
    pub pending: Vec<Record>,
}

impl View {
    /// Creates the view of a backend that holds `state`. `first` is the index of the first entry,
    /// if any.
    pub fn new(state: LogState, first: Option<u64>) -> Self {
        let next = state.last.map_or(0, |last| last.index.saturating_add(1));
        View { state, first: first.unwrap_or(next), pending: VecDeque::new(), removals: 0 }
    }

    pub fn state(&self) -> LogState {
        self.state
    }

    pub fn removals(&self) -> u64 {
        self.removals
    }

    /// Checks an operation. Returns whether it changes anything.
    ///
    /// # Errors
    /// `InvalidInput`: the operation contradicts the log.
    pub fn check(&self, op: &LogOp) -> io::Result<bool> {
        let state = &self.state;
        match op {
            LogOp::Append(records) => self.check_append(records).map(|()| !records.is_empty()),
            LogOp::Vote(vote) => self.check_vote(*vote).map(|()| true),
            LogOp::Committed(at) => {
                Ok(Some(at.index) > state.committed.map(|at| at.index) && at.index < self.next())
            }
            LogOp::Truncate(last) => {
                let keep = last.map(|last| last.index);
                if keep >= state.last.map(|last| last.index) {
                    return Ok(false);
                }
                self.check_truncate(*last).map(|()| !self.is_empty())
            }
            LogOp::Purge(upto) if Some(upto.index) <= state.purged.map(|at| at.index) => Ok(false),
            // There is nothing to purge, because the log begins after `upto`.
            LogOp::Purge(upto) if !self.is_empty() && upto.index.saturating_add(1) < self.first => Ok(false),
            LogOp::Purge(upto) => self.check_purge(*upto).map(|()| true),
        }
    }

    /// Applies an operation that [`Self::check`] has accepted. `number` is the operation's sequence number,
    /// which is later passed to [`Self::stored`].
    pub fn apply(&mut self, number: u64, op: &LogOp) {
        match op {
            LogOp::Append(records) => {
                if self.is_empty() {
                    self.first = records.first().map_or(self.first, |record| record.at.index);
                }
                self.pending.extend(records.iter().cloned().map(|record| (number, record)));
            }
            LogOp::Truncate(last) => {
                let keep = last.map(|last| last.index);
                self.removals += 1;
                while self.pending.back().is_some_and(|(_, record)| Some(record.at.index) > keep) {
                    self.pending.pop_back();
                }
            }
            LogOp::Purge(upto) => {
                self.removals += 1;
                self.first = self.first.max(upto.index.saturating_add(1));
                while self.pending.front().is_some_and(|(_, record)| record.at.index <= upto.index) {
                    self.pending.pop_front();
                }
            }
            LogOp::Vote(_) | LogOp::Committed(_) => {}
        }

        self.state.apply(op);
        debug_assert!(
            self.pending
                .back()
                .is_none_or(|(_, newest)| Some(newest.at.index) == self.state.last.map(|at| at.index)),
            "the pending entries must be the end of the log"
        );
    }

    /// Drops the pending entries of all operations up to `number`, which the backend has committed.
    pub fn stored(&mut self, number: u64) {
        while self.pending.front().is_some_and(|(appended_by, _)| *appended_by <= number) {
            self.pending.pop_front();
        }
    }

    /// Locates the entries in `range`. Those up to some index are in the backend, and the rest are
    /// pending.
    pub fn plan(&self, range: Range<u64>) -> io::Result<ReadPlan> {
        let end = range.end.min(self.next());
        if range.start >= end {
            return Ok(ReadPlan::default());
        }
        if let Some(purged) = self.state.purged.filter(|purged| range.start <= purged.index) {
            let text = format!(
                "entry {} is no longer available: the log has been purged up to {}",
                range.start, purged.index
            );
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }

        // The backend may still hold entries that a queued truncation removes, so the pending ones take precedence.
        let start = range.start.max(self.first);
        let first_pending = self.pending.front().map_or(self.next(), |(_, record)| record.at.index);
        let stored = start..end.min(first_pending).max(start);

        let skip = stored.end.saturating_sub(first_pending);
        let pending = self
            .pending
            .iter()
            .map(|(_, record)| record)
            .skip(skip as usize)
            .take_while(|record| record.at.index < end)
            .cloned()
            .collect();

        Ok(ReadPlan { stored, pending })
    }

    /// The index after the last entry.
    fn next(&self) -> u64 {
        self.state.last.map_or(0, |last| last.index.saturating_add(1))
    }

    fn is_empty(&self) -> bool {
        self.state.is_empty()
    }

    fn check_append(&self, records: &[Record]) -> io::Result<()> {
        let mut last = self.state.last;
        for Record { at, .. } in records {
            if let Some(last) = last
                && (last.index.checked_add(1) != Some(at.index) || at.term < last.term)
            {
                return Err(refused(format!("cannot append {at} after {last}")));
            }
            last = Some(*at);
        }
        Ok(())
    }

    fn check_vote(&self, vote: Vote) -> io::Result<()> {
        let rank = |vote: Vote| (vote.term, vote.committed);
        match self.state.vote {
            Some(current) if rank(vote) < rank(current) => {
                Err(refused(format!("cannot replace {current:?} with the older {vote:?}")))
            }
            _ => Ok(()),
        }
    }

    fn check_truncate(&self, last: Option<LogId>) -> io::Result<()> {
        let keep = last.map(|last| last.index);
        let LogState { purged, committed, .. } = self.state;

        let is_before = |keep: u64| match purged {
            Some(purged) if keep == purged.index => last != Some(purged),
            _ => keep < self.first,
        };
        if keep.is_some_and(is_before) {
            return Err(refused(format!("cannot truncate after {last:?}: the log begins at {}", self.first)));
        }

        if !self.is_empty() && keep.max(purged.map(|at| at.index)) < committed.map(|at| at.index) {
            return Err(refused(format!("cannot truncate after {last:?}: {committed:?} is committed")));
        }
        Ok(())
    }

    fn check_purge(&self, upto: LogId) -> io::Result<()> {
        match self.state.last {
            Some(last) if upto.index <= last.index && upto.term > last.term => {
                Err(refused(format!("cannot purge up to {upto}: the log ends at {last}, in an earlier term")))
            }
            _ => Ok(()),
        }
    }
}

fn refused(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text)
}
