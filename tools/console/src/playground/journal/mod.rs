//! The record of all calls, faults and leaders, on one clock.
//!
//! Every list has a bound. Writes are kept much longer than reads, because a member that is cut off keeps
//! returning an old value, and the checker needs the write behind it.

mod actor;
mod excerpt;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Instant,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_check::history::{Action, Fault, Leadership, Nanos, Operation, Text, nanos};
use quorate_types::{Level, NodeId, Revision};

pub use self::{actor::Actor, excerpt::Excerpt};
use super::workload::COUNTER;

/// At this many reads, the judge checks the older half for the last time, and drops it. Three members take
/// about five minutes to get there.
const READS_MAX: usize = 16_000;

/// The number of writes to keep: more than an hour's. A read of an older value cannot be checked.
const WRITES_MAX: usize = 16_000;

/// The number of faults, and of changes of leader, to keep. The oldest that has ended is dropped.
const EVENTS_MAX: usize = 1_000;

/// One second on the journal's clock.
pub const SECOND: Nanos = 1_000_000_000;

/// A handle to the journal.
#[derive(Clone)]
pub struct SharedJournal(Arc<Mutex<Journal>>);

impl SharedJournal {
    pub fn new(nodes: u64) -> SharedJournal {
        SharedJournal(Arc::new(Mutex::new(Journal::new(nodes))))
    }

    pub fn lock(&self) -> MutexGuard<'_, Journal> {
        self.0.lock()
    }
}

/// A cell of the grid: the name of a level, and a member.
pub type Cell = (&'static str, NodeId);

/// A read that has ended.
#[derive(Clone, Debug)]
pub struct Read {
    pub operation: Operation,
    /// `None` for a read that the grid does not show, such as a story's.
    pub cell: Option<Cell>,
    /// `Some` if the read is stale.
    pub missed: Option<Missed>,
    /// Whether the member answered from its own lease.
    pub is_local: bool,
}

/// An acknowledged write of the counter.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    pub value: Text,
    pub revision: Revision,
    pub at: Nanos,
    pub by: NodeId,
}

/// The writes of the counter that were acknowledged before a read began, and that the read did not see.
#[derive(Clone, Debug)]
pub struct Missed {
    pub first: Acknowledged,
    pub count: usize,
    /// The member whose clock was slow at the time. Of several, this is the one that was read.
    pub slow_clock: Option<NodeId>,
}

/// Identifies a fault in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultId(u64);

struct FaultEntry {
    fault: Fault,
    /// When the member of a slow clock next proved that it is current. Until then, it underestimates the age of
    /// its data by the time that its clock has lost.
    recovered: Option<Nanos>,
}

/// The record itself.
pub struct Journal {
    start: Instant,
    /// When the reads were last forgotten.
    cleared: Nanos,
    nodes: u64,
    /// The source of unique numbers for operations, processes and faults.
    numbers: u64,
    /// In the order in which they ended.
    reads: VecDeque<Read>,
    /// When the read in progress in each cell began.
    waiting: BTreeMap<Cell, Nanos>,
    /// All other operations, in the order of their calls. One in progress has an unknown outcome.
    writes: VecDeque<Operation>,
    has_dropped_writes: bool,
    acknowledged: VecDeque<Acknowledged>,
    faults: BTreeMap<FaultId, FaultEntry>,
    leaders: VecDeque<Leadership>,
}

impl Journal {
    fn new(nodes: u64) -> Journal {
        Journal {
            start: Instant::now(),
            cleared: 0,
            nodes,
            numbers: 0,
            reads: VecDeque::new(),
            waiting: BTreeMap::new(),
            writes: VecDeque::new(),
            has_dropped_writes: false,
            acknowledged: VecDeque::new(),
            faults: BTreeMap::new(),
            leaders: VecDeque::new(),
        }
    }

    pub fn now(&self) -> Nanos {
        nanos(self.start.elapsed())
    }

    /// Returns when the user or a story last started over.
    pub fn cleared(&self) -> Nanos {
        self.cleared
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Returns the reads that ended at `since` or later, oldest first.
    pub fn reads_since(&self, since: Nanos) -> impl DoubleEndedIterator<Item = &Read> {
        self.reads.range(self.reads.partition_point(|read| read.operation.ret < since)..)
    }

    /// Returns the reads of one cell that began at `since` or later, oldest first.
    pub fn reads_in(&self, cell: Cell, since: Nanos) -> impl DoubleEndedIterator<Item = &Read> {
        self.reads_since(since).filter(move |read| read.cell == Some(cell) && read.operation.call >= since)
    }

    /// Returns when the read in progress in a cell began.
    pub fn waiting_since(&self, cell: Cell) -> Option<Nanos> {
        self.waiting.get(&cell).copied()
    }

    /// Returns the writes of the counter that began at `since` or later and have ended, oldest first.
    pub fn counter_writes_since(&self, since: Nanos) -> impl DoubleEndedIterator<Item = &Operation> {
        let writes = self.writes.range(self.writes.partition_point(|write| write.call < since)..);
        writes.filter(|write| counter_value(write).is_some() && write.ret > write.call)
    }

    /// The newest acknowledged write of the counter.
    pub fn acknowledged(&self) -> Option<&Acknowledged> {
        self.acknowledged.back()
    }

    /// The faults, in the order in which they began.
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.faults.values().map(|entry| &entry.fault)
    }

    pub fn leaders(&self) -> &VecDeque<Leadership> {
        &self.leaders
    }

    pub fn begin_fault(&mut self, fault: Fault) -> FaultId {
        if self.faults.len() >= EVENTS_MAX {
            let ended = self.faults.iter().find(|(_, entry)| entry.effect_ended().is_some());
            let oldest = ended.or(self.faults.iter().find(|(_, entry)| entry.fault.to.is_some()));
            if let Some(id) = oldest.map(|(id, _)| *id) {
                self.faults.remove(&id);
            }
        }
        let (id, from) = (FaultId(self.next_number()), self.now());
        self.faults.insert(id, FaultEntry { fault: Fault { from, ..fault }, recovered: None });
        id
    }

    pub fn end_fault(&mut self, id: FaultId) {
        let now = self.now();
        self.faults.entry(id).and_modify(|entry| entry.fault.to = Some(now));
    }

    /// Records the leader and its term, if they have changed.
    pub fn note_leader(&mut self, current: Option<(NodeId, u64)>) {
        let (leader, term) = current.unwrap_or_default();
        if self.leaders.back().is_none_or(|last| (last.leader, last.term) != (leader, term)) {
            let at = self.now();
            push_bounded(&mut self.leaders, Leadership { at, leader, term }, EVENTS_MAX);
        }
    }

    fn begin_write(&mut self, write: Operation) {
        self.has_dropped_writes |= self.writes.len() >= WRITES_MAX;
        push_bounded(&mut self.writes, write, WRITES_MAX);
    }

    fn end_write(&mut self, write: Operation) {
        if let (Some(value), Some(seen)) = (counter_value(&write), write.seen) {
            let (value, revision) = (value.clone(), seen.revision);
            let acknowledged = Acknowledged { value, revision, at: write.ret, by: seen.node };
            push_bounded(&mut self.acknowledged, acknowledged, WRITES_MAX);
        }
        if let Some(begun) = self.writes.iter_mut().rfind(|begun| begun.index == write.index) {
            *begun = write;
        }
    }

    fn end_read(&mut self, operation: Operation, cell: Option<Cell>, is_local: bool) {
        let mut missed = None;
        if let Some(cell @ (_, member)) = cell {
            self.waiting.remove(&cell);
            missed = self.missed(&operation, member);
            if operation.is_ok() && operation.level == Some(Level::Linearizable) {
                self.faults.values_mut().for_each(|entry| entry.note_current(member, &operation));
            }
        }

        // A read that began before the user started over may have met a fault that has been forgotten.
        if operation.call >= self.cleared {
            self.reads.push_back(Read { operation, cell, missed, is_local });
        }
    }

    fn missed(&self, read: &Operation, member: NodeId) -> Option<Missed> {
        let revision = read.seen?.revision;
        let seen = self.acknowledged.partition_point(|write| write.revision <= revision);
        let due = self.acknowledged.partition_point(|write| write.at < read.call);
        (seen < due).then(|| Missed {
            first: self.acknowledged[seen].clone(),
            count: due - seen,
            slow_clock: self.slow_clocks(read.call).max_by_key(|slow| *slow == member),
        })
    }

    /// Returns the members whose slow clocks have had an effect at `since` or later.
    fn slow_clocks(&self, since: Nanos) -> impl Iterator<Item = NodeId> {
        let clocks = self.faults.values().filter(|entry| entry.fault.breaks.is_some());
        clocks
            .filter(move |entry| entry.effect_ended().is_none_or(|end| end >= since))
            .flat_map(|entry| entry.fault.nodes.iter().copied())
    }
}

impl FaultEntry {
    fn note_current(&mut self, member: NodeId, proof: &Operation) {
        if self.fault.nodes == [member] && self.fault.to.is_some_and(|to| to < proof.call) {
            self.recovered.get_or_insert(proof.ret);
        }
    }

    fn effect_ended(&self) -> Option<Nanos> {
        if self.fault.breaks.is_some() { self.recovered } else { self.fault.to }
    }
}

impl Read {
    /// The value that the read returned. `None` if it failed, or the key did not exist.
    pub fn value(&self) -> Option<&Text> {
        match &self.operation.action {
            Action::Read { found: Some(Some(found)), .. } => Some(&found.value),
            _ => None,
        }
    }

    pub fn latency(&self) -> Nanos {
        self.operation.ret - self.operation.call
    }

    /// The time from the acknowledgement of the first missed write to the call. `None` unless the read is stale.
    pub fn staleness(&self) -> Option<Nanos> {
        self.missed.as_ref().map(|missed| self.operation.call - missed.first.at)
    }
}

/// Returns the median latency of the calls that were answered.
pub fn median_latency<'a>(calls: impl Iterator<Item = &'a Operation>) -> Option<Nanos> {
    let mut latencies: Vec<_> = calls.filter(|call| call.is_ok()).map(|call| call.ret - call.call).collect();
    latencies.sort_unstable();
    latencies.get(latencies.len() / 2).copied()
}

/// Whether a write took longer than the round trips of three regions explain.
pub fn is_slow(write: &Operation) -> bool {
    write.ret - write.call > SECOND / 4
}

fn counter_value(operation: &Operation) -> Option<&Text> {
    match &operation.action {
        Action::Write { key, value } if **key == *COUNTER => Some(value),
        _ => None,
    }
}

fn push_bounded<T>(list: &mut VecDeque<T>, item: T, len_max: usize) {
    if list.len() >= len_max {
        list.pop_front();
    }
    list.push_back(item);
}
