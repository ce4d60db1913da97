//! Compares reads that skip with a plain scan of the history.

use std::sync::Arc;

use quorate_types::{Op, Txn};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::*;
use crate::{
    state::{
        Operation, StateMachine,
        testing::{compact, run, through_snapshot},
    },
    storage::MemoryEngine,
};

const SEEDS: u64 = 40;
const STEPS: usize = 400;

/// A watch that is catching up.
struct Follower {
    filter: EventFilter,
    start: Revision,
    next: RecordId,
    received: Vec<Event>,
}

struct World {
    machine: StateMachine,
    random: SmallRng,
    /// The events of all revisions, each scanned directly after its write.
    scanned: Vec<Event>,
    followers: Vec<Follower>,
}

impl World {
    /// Returns one of 64 keys in four directories. The lower ones are more likely.
    fn key(&mut self) -> String {
        let highest = self.random.random_range(0..64);
        let number = self.random.random_range(0..=highest);
        format!("{}/{:02}", number / 16, number % 16)
    }

    fn keys(&mut self) -> KeyRange {
        let key = self.key();
        match self.random.random_range(0..8) {
            0 => KeyRange::all(),
            1 => KeyRange::interval(key, Some(self.key().into())),
            2..5 => KeyRange::prefix(key[..2].to_owned()),
            _ => KeyRange::key(key),
        }
    }

    /// Writes one revision, which can change a key several times.
    fn write(&mut self) {
        let count = if self.random.random_bool(0.1) { 30 } else { self.random.random_range(1..4) };
        let op = |_| match self.random.random_range(0..30) {
            0 => Op::delete(KeyRange::prefix(self.key()[..2].to_owned())),
            1..8 => Op::delete(KeyRange::key(self.key())),
            _ => Op::put(self.key(), vec![7; self.random.random_range(0..900)]),
        };
        let txn = Txn { then_ops: (0..count).map(op).collect(), ..Txn::default() };

        let state = self.machine.reader();
        let from = state.view().revision + 1;
        run(&mut self.machine, Operation::Txn(txn));

        let bounds = HistoryBounds { scan_bytes_max: usize::MAX, event_bytes_max: usize::MAX };
        self.scanned.extend(state.history(&KeyRange::all(), from, bounds).unwrap().events);
    }

    /// Starts a follower, often with the filter of an earlier one, so that they share outlines.
    fn follow(&mut self) {
        let filter = match self.followers.last() {
            Some(last) if self.random.random_bool(0.5) => last.filter.clone(),
            _ => EventFilter {
                keys: self.keys(),
                no_put: self.random.random_bool(0.2),
                no_delete: self.random.random_bool(0.2),
            },
        };

        let View { compact_revision: oldest, revision: newest, .. } = self.machine.reader().view();
        let start =
            if self.random.random_bool(0.3) { oldest } else { self.random.random_range(oldest..newest + 3) };
        self.followers.push(Follower {
            filter,
            start,
            next: RecordId { main: start, sub: 0 },
            received: Vec::new(),
        });
    }

    /// Lets a follower read once. Returns whether it has more to read.
    fn read(&mut self, follower: usize) -> bool {
        let Follower { filter, start, next, received } = &mut self.followers[follower];
        let mut bound = || [1, 2000, usize::MAX][self.random.random_range(0..3)];
        let bounds = HistoryBounds { scan_bytes_max: bound(), event_bytes_max: bound() };
        let query =
            HistoryQuery { from: next.main, from_sub: next.sub, bounds, revision_bytes_max: bound(), filter };

        let state = self.machine.reader();
        let HistoryPart { page, next_sub } = match state.history_part(&query) {
            Err(ReadError::Compacted { compacted, .. }) if next.main < compacted => return false,
            part => part.unwrap(),
        };
        let reached = RecordId { main: page.next, sub: next_sub };
        assert!(reached > *next || next.main > page.view.revision, "a read must advance");
        *next = reached;
        received.extend(page.events);

        let is_due = |event: &&Event| {
            let is_left_out = if event.deleted { filter.no_delete } else { filter.no_put };
            event.kv.mod_revision >= *start && filter.keys.contains(&event.kv.key) && !is_left_out
        };
        let due: Vec<_> = self.scanned.iter().filter(is_due).cloned().collect();
        let complete = due.partition_point(|event| event.kv.mod_revision < next.main);
        assert!(
            due.starts_with(received) && received.len() >= complete,
            "{filter:?} from {start} to {next:?}"
        );
        next.main <= page.view.revision
    }

    fn step(&mut self) {
        let View { compact_revision: oldest, revision: newest, .. } = self.machine.reader().view();
        match self.random.random_range(0..100) {
            0 => self.machine = through_snapshot(&self.machine),
            1..3 => compact(&mut self.machine, self.random.random_range(oldest..=oldest.midpoint(newest))),
            3..13 => drop(self.machine.compactor().step(self.random.random_range(1..50_000)).unwrap()),
            13..23 => self.follow(),
            23..55 => self.write(),
            _ => {
                let count = self.followers.len();
                let recent = self.random.random_range(count.saturating_sub(4)..count);
                self.read(recent);
            }
        }
    }
}

#[test]
#[expect(clippy::print_stdout, reason = "the output of a failed test names its seed")]
fn a_read_that_skips_returns_the_events_of_a_plain_scan() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let machine = StateMachine::open(Arc::new(MemoryEngine::default())).unwrap();
        let random = SmallRng::seed_from_u64(seed);
        let mut world = World { machine, random, scanned: Vec::new(), followers: Vec::new() };

        world.follow();
        for _ in 0..STEPS {
            world.step();
        }
        for follower in 0..world.followers.len() {
            while world.read(follower) {}
        }
    }
}
