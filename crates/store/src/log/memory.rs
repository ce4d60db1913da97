//! An in-memory log with the crash semantics of a disk: changes are readable immediately, but survive a crash
//! only after a sync.
//!
//! It is used by `--log-store memory`, tests, and the simulator. The simulator owns the [`Disk`] of each
//! member, decides through the [`Queue`] when a sync completes, and crashes members.

use std::{collections::BTreeMap, io, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use super::{
    Backend, LogOp, LogState, RaftLog, Record,
    queue::{Queue, QueuedLog},
};

/// The durable part of a simulated disk. It outlives the logs that are opened on it. Clones share
/// their contents.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    image: Arc<Mutex<Image>>,
}

/// The contents of a [`Disk`].
#[derive(Clone, Debug, Default)]
pub struct Image {
    pub state: LogState,
    pub entries: BTreeMap<u64, Record>,
    /// If set, every write fails in this way. A log that has failed must be reopened.
    pub failure: Option<WriteFault>,
}

/// The failure mode of a simulated disk. Every write reports an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFault {
    /// The data is lost.
    Lost,
    /// The data is written despite the error.
    Written,
    /// The disk is full, and the data is lost.
    Full,
}

impl WriteFault {
    fn error(self) -> io::Error {
        match self {
            WriteFault::Lost | WriteFault::Written => io::Error::other("the disk has failed"),
            WriteFault::Full => rustix::io::Errno::NOSPC.into(),
        }
    }
}

impl Disk {
    /// Opens the log on this disk. Only one log can be open at a time.
    ///
    /// Changes become durable only when the caller pumps the queue. The caller must pump before the queue
    /// reaches [`super::QUEUE_BYTES_MAX`], or the next append blocks.
    pub fn open(&self) -> (Arc<dyn RaftLog>, Arc<Queue>) {
        let queue = self.queue();
        (Arc::new(QueuedLog::pumped(Arc::clone(&queue))), queue)
    }

    /// Opens the log on this disk, with a thread that makes changes durable immediately.
    pub fn open_threaded(&self) -> io::Result<Arc<dyn RaftLog>> {
        Ok(Arc::new(QueuedLog::threaded(self.queue())?))
    }

    /// The contents of the disk. A simulator can read and change them.
    pub fn image(&self) -> MutexGuard<'_, Image> {
        self.image.lock()
    }

    fn queue(&self) -> Arc<Queue> {
        let image = self.image();
        let first = image.entries.keys().next().copied();
        Queue::new(Box::new(self.clone()), image.state, first)
    }
}

impl Image {
    fn apply(&mut self, op: &LogOp) {
        match op {
            LogOp::Append(records) => {
                self.entries.extend(records.iter().map(|record| (record.at.index, record.clone())));
            }
            LogOp::Truncate(last) => drop(self.entries.split_off(&last.map_or(0, |last| last.index + 1))),
            LogOp::Purge(upto) => self.entries = self.entries.split_off(&upto.index.saturating_add(1)),
            LogOp::Vote(_) | LogOp::Committed(_) => {}
        }
        self.state.apply(op);
    }
}

impl Backend for Disk {
    fn commit(&self, ops: &[LogOp]) -> io::Result<()> {
        let mut image = self.image();
        let failure = image.failure;
        if matches!(failure, None | Some(WriteFault::Written)) {
            for op in ops {
                image.apply(op);
            }
        }
        failure.map_or(Ok(()), |failure| Err(failure.error()))
    }

    fn read(&self, index: u64) -> io::Result<Vec<Record>> {
        Ok(self.image().entries.get(&index).cloned().into_iter().collect())
    }

    fn size(&self) -> u64 {
        self.image().entries.values().map(|record| record.payload.len() as u64).sum()
    }

    fn close(&self) -> io::Result<()> {
        Ok(())
    }
}
