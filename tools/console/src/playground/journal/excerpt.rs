//! Cuts histories out of the journal that the checker can judge on their own.

use std::collections::{BTreeMap, HashSet};

use quorate_check::{
    History,
    format::jsonl,
    history::{About, Action, Fault, Found, Leadership, Nanos, Operation},
};
use quorate_types::Revision;

use super::{Journal, READS_MAX, Read, SECOND};
use crate::playground::cluster::CLOCK_BOUND;

/// An excerpt has the faults that ended up to this long before it. The checker lets their effects linger for 5 s.
const FAULT_MARGIN: Nanos = 10 * SECOND;

/// A span of reads, with the writes, faults and leaders that explain them.
pub struct Excerpt {
    /// Its times are those of the journal.
    pub history: History,
    /// The time from the first read to the last.
    pub span: Nanos,
    /// The number of reads that were left out, because the journal no longer has the writes behind them.
    pub unchecked: u64,
}

impl Excerpt {
    /// Adds earlier excerpts' histories, oldest first, and moves the whole to the start of its clock.
    pub fn prepare_to_save(&mut self, earlier: &[History]) {
        // Excerpts share some writes and faults. The latest copy is the one that knows how they ended.
        let (mut operations, mut faults, mut leaders) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for part in earlier.iter().chain([&self.history]) {
            operations.extend(part.operations.iter().map(|it| ((it.call, it.index), it.clone())));
            faults.extend(part.faults.iter().map(|it| ((it.from, it.what.clone()), it.clone())));
            leaders.extend(part.leaders.iter().map(|it| (it.at, *it)));
        }

        self.history.operations = operations.into_values().collect();
        self.history.faults = faults.into_values().collect();
        self.history.leaders = leaders.into_values().collect();
        start_at_zero(&mut self.history);
    }
}

impl Journal {
    /// Returns an excerpt with all reads.
    pub fn excerpt(&self) -> Excerpt {
        self.excerpt_of(self.reads.len())
    }

    /// If the journal is full, removes the older half of its reads and returns them.
    pub fn retire(&mut self) -> Option<Excerpt> {
        if self.reads.len() < READS_MAX {
            return None;
        }
        let count = self.reads.len() - READS_MAX / 2;
        let excerpt = self.excerpt_of(count);
        self.reads.drain(..count);
        Some(excerpt)
    }

    /// Forgets all reads.
    pub fn clear(&mut self) {
        self.reads.clear();
        self.cleared = self.now();
    }

    fn excerpt_of(&self, count: usize) -> Excerpt {
        let oldest = self.oldest_explicable();
        let is_explicable = |read: &&Read| found(read).is_none_or(|found| found.mod_revision >= oldest);
        let reads: Vec<&Read> = self.reads.range(..count).filter(is_explicable).collect();
        let from = reads.iter().map(|read| read.operation.call).min().unwrap_or_else(|| self.now());
        let to = reads.last().map_or(from, |read| read.operation.ret);
        let mut operations = self.writes_for(&reads, from, to);
        operations.extend(reads.iter().map(|read| read.operation.clone()));
        operations.sort_by_key(|operation| (operation.call, operation.index));
        let (faults, leaders) = (self.faults_during(from, to), self.leaders_during(from, to));
        let history = History { about: self.about(), operations, faults, leaders, ..History::default() };
        Excerpt { history, span: to - from, unchecked: (count - reads.len()) as u64 }
    }

    /// Returns the oldest revision whose write is certainly still in the journal.
    fn oldest_explicable(&self) -> Revision {
        let mut revisions = self.writes.iter().map(Operation::revision);
        match self.has_dropped_writes {
            true => revisions.find(|revision| *revision > 0).unwrap_or(Revision::MAX),
            false => 0,
        }
    }

    /// Returns the writes between `from` and `to`, and the earlier ones that a read saw or was the first to miss.
    fn writes_for(&self, reads: &[&Read], from: Nanos, to: Nanos) -> Vec<Operation> {
        let seen = || reads.iter().filter_map(|read| found(read));
        let missed = reads.iter().filter_map(|read| read.missed.as_ref()).map(|missed| missed.first.revision);
        let revisions: HashSet<Revision> = seen().map(|found| found.mod_revision).chain(missed).collect();
        let values: HashSet<&str> = seen().map(|found| &*found.value).collect();
        let matters = |write: &&Operation| match &write.action {
            _ if write.ret >= from => write.call <= to,
            Action::Write { value, .. } | Action::Guarded { value, .. } if write.is_unknown() => {
                values.contains(&**value)
            }
            _ => revisions.contains(&write.revision()),
        };
        self.writes.iter().filter(matters).cloned().collect()
    }

    fn faults_during(&self, from: Nanos, to: Nanos) -> Vec<Fault> {
        let faults =
            self.faults.values().map(|entry| Fault { to: entry.effect_ended(), ..entry.fault.clone() });
        let lingers = |end: Nanos| end >= self.cleared && end + FAULT_MARGIN >= from;
        faults.filter(|fault| fault.from <= to && fault.to.is_none_or(lingers)).collect()
    }

    fn leaders_during(&self, from: Nanos, to: Nanos) -> Vec<Leadership> {
        let first = self.leaders.partition_point(|leader| leader.at <= from).saturating_sub(1);
        self.leaders.range(first..).take_while(|leader| leader.at <= to).copied().collect()
    }

    fn about(&self) -> About {
        About {
            quorate_history: jsonl::VERSION,
            title: "Playground".to_owned(),
            command: format!("quorate playground --nodes {}", self.nodes),
            nodes: Some(self.nodes),
            clock_bound: Some(CLOCK_BOUND),
            ..About::default()
        }
    }
}

fn found(read: &Read) -> Option<&Found> {
    match &read.operation.action {
        Action::Read { found: Some(found), .. } => found.as_ref(),
        _ => None,
    }
}

/// Moves the history to the start of its clock, so that its report does not begin with an empty hour.
fn start_at_zero(history: &mut History) {
    let origin = history.operations.first().map_or(0, |operation| operation.call);
    let operations =
        history.operations.iter_mut().flat_map(|operation| [&mut operation.call, &mut operation.ret]);
    let faults =
        history.faults.iter_mut().flat_map(|fault| [&mut fault.from].into_iter().chain(&mut fault.to));
    let leaders = history.leaders.iter_mut().map(|leader| &mut leader.at);
    operations.chain(faults).chain(leaders).for_each(|time| *time = time.saturating_sub(origin));
}
