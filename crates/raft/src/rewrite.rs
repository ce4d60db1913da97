//! Rewrites the state into new files while the member keeps applying entries. That is the only way to return the
//! holes in the engine's files to the file system.
//!
//! The copy starts from a pinned state, and then applies the log by itself. Entries have the same effect on every
//! copy of the state, so it ends up equal to the original. Only the last few entries are applied while the original
//! stands still.

use std::{
    io::{self, BufReader, PipeReader, Read},
    thread,
};

use quorate_store::{
    state::{PinnedSnapshot, StateMachine, StateReader},
    storage::{Engine, FreshGeneration, Generations},
};
use quorate_types::LogId;

use super::{
    log_store::{LogStore, READ_BYTES_MAX},
    members::Members,
    snapshots,
    state_machine::apply_entry,
};

/// The copy has caught up once it lacks no more than this many entries.
const LAG_MAX: u64 = 256;
/// The copy stops catching up after this many rounds. Writes that are faster than the copy then wait for it.
const ROUNDS_MAX: usize = 16;

/// The free space is checked each time this much has been copied.
const CHECK_BYTES: usize = 1 << 20;

/// Fails once the disk is too full to go on.
pub type CheckSpace<'a> = &'a dyn Fn() -> io::Result<()>;

/// A copy of the state that is not in use yet. Dropping it removes its files. All methods block.
pub struct Rewrite {
    machine: StateMachine,
    /// The members as of the copy's last entry, which determine the rules for the next.
    members: Members,
    fresh: FreshGeneration,
    log: LogStore,
}

impl Rewrite {
    pub fn copy(
        pinned: &PinnedSnapshot,
        fresh: FreshGeneration,
        log: LogStore,
        check_space: CheckSpace,
    ) -> io::Result<Rewrite> {
        let (pipe, mut writer) = io::pipe()?;
        let machine = thread::scope(|scope| {
            // If loading fails, the reader is dropped and this thread exits. If writing fails, the
            // snapshot is incomplete, and loading fails.
            scope.spawn(move || pinned.write(&mut writer));
            let source = Source { pipe, engine: &*fresh.engine, check_space, unchecked_bytes: 0 };
            StateMachine::load(fresh.engine.clone(), BufReader::new(source)).map_err(snapshots::read_error)
        })?;
        let members = Members::default();
        members.replace(machine.membership()).map_err(io::Error::other)?;
        Ok(Rewrite { machine, members, fresh, log })
    }

    /// Applies most of what `original` has applied since the copy began. Fails if those entries have been purged.
    pub fn catch_up(mut self, original: &StateReader, check_space: CheckSpace) -> io::Result<Rewrite> {
        for _ in 0..ROUNDS_MAX {
            self.apply_upto(original.view().applied, check_space)?;
            self.fresh.engine.flush().map_err(io::Error::other)?;
            if next_index(original.view().applied) <= next_index(self.machine.applied()) + LAG_MAX {
                break;
            }
        }
        Ok(self)
    }

    /// Applies the entries up to `last`, and makes the copy's files the current ones.
    pub fn adopt(mut self, last: Option<LogId>, generations: &dyn Generations) -> io::Result<StateMachine> {
        self.apply_upto(last, &|| Ok(()))?;
        generations.adopt(self.fresh).map_err(io::Error::other)?;
        Ok(self.machine)
    }

    fn apply_upto(&mut self, last: Option<LogId>, check_space: CheckSpace) -> io::Result<()> {
        loop {
            let missing = next_index(self.machine.applied())..next_index(last);
            if missing.is_empty() {
                return Ok(());
            }
            check_space()?;
            let entries = self.log.read(missing.clone(), READ_BYTES_MAX)?;
            if entries.first().is_none_or(|first| first.log_id.index() != missing.start) {
                return Err(io::Error::other(format!("entry {} is no longer in the log", missing.start)));
            }
            let mut batch = self.machine.begin();
            for entry in entries {
                apply_entry(&self.members, &mut batch, &entry)?;
            }
            self.machine.commit(batch).map_err(io::Error::other)?;
        }
    }
}

/// The data for a copy. It ends with an error if the disk fills up.
struct Source<'a> {
    pipe: PipeReader,
    engine: &'a dyn Engine,
    check_space: CheckSpace<'a>,
    unchecked_bytes: usize,
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked_bytes >= CHECK_BYTES {
            self.unchecked_bytes = 0;
            self.engine.drain().map_err(io::Error::other)?;
            (self.check_space)()?;
        }
        self.pipe.read(buffer).inspect(|read| self.unchecked_bytes += read)
    }
}

fn next_index(applied: Option<LogId>) -> u64 {
    applied.map_or(0, |at| at.index + 1)
}
