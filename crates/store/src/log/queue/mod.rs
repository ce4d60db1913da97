//! The queue in front of every log store. It implements group commit (Gawlick and Kinkade, 1985).
//!
//! Each call is checked against the [`View`], applied to it, and queued as an operation. [`Queue::pump`]
//! commits everything that is queued to the backend as one group, and then calls the completions in order,
//! while the next group builds up. `pump` is driven by a writer thread, or by a simulator that decides when a
//! sync completes.
//!
//! The first failure is fatal: everything queued and every later call gets the same error. A panic in the
//! backend counts as a failure, since sled panics on some kinds of corruption. If the panic were not caught,
//! completions would never be called, and a member that cannot write would seem alive.

use std::{
    collections::VecDeque,
    io,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock},
    thread::{self, JoinHandle},
};

use parking_lot::{Condvar, Mutex};
use quorate_types::{LogId, error::panic_text};

use super::{
    Backend, Completion, LogOp, LogState, QUEUE_BYTES_MAX, RaftLog, Record, Stopwatch, Vote, closed, damaged,
    view::{ReadPlan, View},
};
use crate::io_error::io_error_in_panic;

/// A backend and the operations queued for it. In a simulation, the simulator decides when they reach the
/// disk.
pub struct Queue {
    backend: Box<dyn Backend>,
    inner: Mutex<Inner>,
    /// Signalled when there is work for the writer, or when the log closes or fails.
    work: Condvar,
    /// Signalled when queued bytes have been written, or when the log closes or fails.
    space: Condvar,
    stopwatch: OnceLock<Stopwatch>,
}

struct Inner {
    view: View,
    items: VecDeque<Item>,
    /// The size of the payloads that are queued or being committed.
    bytes: usize,
    /// The number of operations ever queued. This is also the sequence number of the newest one.
    queued: u64,
    /// The number of operations ever taken out of the queue.
    taken: u64,
    end: Option<End>,
}

enum Item {
    Op(LogOp),
    Done(Completion),
}

/// Operations that are committed together, and the completions to call once they are durable.
struct Group {
    ops: Vec<LogOp>,
    completions: Vec<Completion>,
    /// The sequence number of the last operation.
    last_op: u64,
}

/// The reason the log no longer accepts calls.
#[derive(Clone)]
enum End {
    Closed,
    Failed(io::ErrorKind, Arc<str>),
}

impl End {
    fn error(&self) -> io::Error {
        match self {
            End::Closed => closed(),
            End::Failed(kind, text) => io::Error::new(*kind, format!("the log has failed: {text}")),
        }
    }
}

impl Queue {
    /// Creates the queue for a backend that holds `state`. `first` is the index of the first entry, if any.
    pub(super) fn new(backend: Box<dyn Backend>, state: LogState, first: Option<u64>) -> Arc<Self> {
        let view = View::new(state, first);
        let inner = Inner { view, items: VecDeque::new(), bytes: 0, queued: 0, taken: 0, end: None };
        Arc::new(Queue {
            backend,
            inner: Mutex::new(inner),
            work: Condvar::new(),
            space: Condvar::new(),
            stopwatch: OnceLock::new(),
        })
    }

    /// The size of each queued operation, as [`Self::crash`] counts it: the number of entries for an append,
    /// and 1 for every other operation.
    pub fn queued_sizes(&self) -> Vec<usize> {
        let size = |item: &Item| match item {
            Item::Op(LogOp::Append(records)) => Some(records.len()),
            Item::Op(_) => Some(1),
            Item::Done(_) => None,
        };
        self.inner.lock().items.iter().filter_map(size).collect()
    }

    /// Blocks until there is something to commit. Returns false when the log has closed or failed and the
    /// queue is empty.
    fn wait_for_work(&self) -> bool {
        let mut inner = self.inner.lock();
        self.work.wait_while(&mut inner, |inner| inner.end.is_none() && !inner.has_work());
        !inner.items.is_empty()
    }

    /// Commits the first `ops_max` queued operations as one group, then calls the completions that
    /// follow them. Must not be called by two threads at the same time.
    ///
    /// To simulate a slow sync, pass the number of operations that were queued when the sync began.
    pub fn pump(&self, ops_max: usize) {
        let mut inner = self.inner.lock();
        let group = inner.take(ops_max);
        let failure = inner.failure();
        drop(inner);

        // Write without the lock, so that the next group builds up during the sync.
        let result = match failure {
            Some(end) => Err(end.error()),
            // The group contains only completions, so everything before them is already on disk.
            None if group.ops.is_empty() => Ok(()),
            None => catch_panic(|| self.commit(&group.ops)),
        };
        let mut outcome = self.finish(&group, result);

        // Completions run last and without the lock, because they may call the log again.
        for done in group.completions {
            let result = outcome.as_ref().copied().map_err(End::error);
            let called = catch_panic(|| {
                done(result);
                Ok(())
            });

            // Fail the log. An uncaught panic would kill the writer, and later calls would wait forever.
            if let Err(error) = called {
                outcome = Err(self.inner.lock().fail(&error));
            }
        }
    }

    fn commit(&self, ops: &[LogOp]) -> io::Result<()> {
        let Some(stopwatch) = self.stopwatch.get() else { return self.backend.commit(ops) };

        let mut result = None;
        stopwatch(&mut || result = Some(self.backend.commit(ops)));
        result.expect("a stopwatch runs its work")
    }

    /// Records the outcome of a group.
    fn finish(&self, group: &Group, result: io::Result<()>) -> Result<(), End> {
        let mut inner = self.inner.lock();
        inner.bytes -= group.ops.iter().map(payload_bytes).sum::<usize>();
        debug_assert!(inner.failure().is_some() || inner.is_balanced(), "the counters must match the queue");
        self.space.notify_all();

        match result {
            Ok(()) => {
                inner.view.stored(group.last_op);
                Ok(())
            }
            Err(error) => Err(inner.fail(&error)),
        }
    }

    /// Simulates a power failure after which only the first `keep` queued changes are on the disk, counting
    /// each appended entry as one change. The completions and all later calls fail. Reopen the disk
    /// afterwards.
    pub fn crash(&self, keep: usize) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let group = inner.take(usize::MAX);
        let end = inner.fail(&io::Error::new(io::ErrorKind::ConnectionAborted, "crashed"));
        drop(inner);

        let survivors: Vec<LogOp> = group.ops.into_iter().flat_map(split).take(keep).collect();
        let result = catch_panic(|| self.backend.commit(&survivors));

        for done in group.completions {
            done(Err(end.error()));
        }
        result
    }

    /// Checks an operation, applies it to the view, and queues it with its completion. If the
    /// operation is refused, the completion gets the error too.
    fn submit(&self, op: Option<LogOp>, done: Option<Completion>) -> io::Result<()> {
        // Wait for space. An empty queue takes an operation of any size, which would otherwise wait forever.
        let bytes = op.as_ref().map_or(0, payload_bytes);
        let is_full = |inner: &mut Inner| inner.bytes > 0 && inner.bytes + bytes > QUEUE_BYTES_MAX;
        let mut inner = self.inner.lock();
        self.space.wait_while(&mut inner, |inner| inner.end.is_none() && is_full(inner));

        if let Err(error) = inner.accept(op) {
            // Unlock first, because the completion may call the log again.
            drop(inner);
            if let Some(done) = done {
                done(Err(io::Error::new(error.kind(), error.to_string())));
            }
            return Err(error);
        }
        if let Some(done) = done {
            inner.items.push_back(Item::Done(done));
        }

        // Unlock first, or the writer wakes up only to wait for the lock.
        let has_work = inner.has_work();
        drop(inner);
        if has_work {
            self.work.notify_one();
        }
        Ok(())
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        let inner = self.inner.lock();
        let plan = inner.plan(range.clone())?;
        let removals = inner.view.removals();
        drop(inner);

        // Read without the lock, so that a slow disk does not block appends.
        let result = self.fetch(plan, bytes_max);
        let inner = self.inner.lock();
        if inner.view.removals() == removals {
            return result;
        }

        // Entries were truncated or purged during the read. Retry with the lock held, which blocks changes.
        let plan = inner.plan(range)?;
        self.fetch(plan, bytes_max)
    }

    /// Reads the stored part of a plan, and then the pending part.
    fn fetch(&self, ReadPlan { stored, pending }: ReadPlan, bytes_max: usize) -> io::Result<Vec<Record>> {
        // The backend returns an entry together with its neighbours, so one read serves several indexes.
        let mut chunk = Vec::new().into_iter();
        let stored = stored.map(|index| {
            if chunk.len() == 0 {
                chunk = catch_panic(|| self.backend.read(index))?.into_iter();
            }
            let found = chunk.find(|record: &Record| record.at.index >= index);
            let found = found.filter(|record| record.at.index == index);
            found.ok_or_else(|| damaged(format!("entry {index} is missing")))
        });

        let mut records = Vec::new();
        let mut bytes = 0;
        for record in stored.chain(pending.into_iter().map(Ok)) {
            let record = record?;
            bytes += record.payload.len();
            records.push(record);
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(records)
    }
}

impl Inner {
    /// Whether the writer should wake up. A committed position is only a hint and not worth a separate
    /// sync, so it waits for the next group.
    fn has_work(&self) -> bool {
        self.items.iter().any(|item| !matches!(item, Item::Op(LogOp::Committed(_))))
    }

    /// Whether the counters describe exactly the queued operations. They do while no group is being committed.
    fn is_balanced(&self) -> bool {
        let ops = self.items.iter().filter_map(|item| match item {
            Item::Op(op) => Some(op),
            Item::Done(_) => None,
        });
        let bytes: usize = ops.clone().map(payload_bytes).sum();
        self.bytes == bytes && self.queued == self.taken + ops.count() as u64
    }

    fn failure(&self) -> Option<End> {
        self.end.clone().filter(|end| matches!(end, End::Failed(..)))
    }

    /// Marks the log as failed with `error`, unless it has already failed. Returns the first failure.
    fn fail(&mut self, error: &io::Error) -> End {
        let first = self.failure();
        let end = first.unwrap_or_else(|| End::Failed(error.kind(), error.to_string().into()));
        self.end.insert(end).clone()
    }

    fn plan(&self, range: Range<u64>) -> io::Result<ReadPlan> {
        match &self.end {
            Some(end) => Err(end.error()),
            None => self.view.plan(range),
        }
    }

    fn accept(&mut self, op: Option<LogOp>) -> io::Result<()> {
        if let Some(end) = &self.end {
            return Err(end.error());
        }

        // An operation that would change nothing is not queued.
        if let Some(op) = op
            && self.view.check(&op)?
        {
            self.enqueue(op);
        }
        Ok(())
    }

    fn enqueue(&mut self, op: LogOp) {
        self.bytes += payload_bytes(&op);

        // A newer committed position replaces a queued one, so that positions do not pile up between appends.
        if let LogOp::Committed(_) = op
            && let Some(Item::Op(last @ LogOp::Committed(_))) = self.items.back_mut()
        {
            self.view.apply(self.queued, &op);
            *last = op;
            return;
        }

        self.queued += 1;
        self.view.apply(self.queued, &op);
        self.items.push_back(Item::Op(op));
    }

    /// Dequeues up to `ops_max` operations, and every completion that precedes the first operation left.
    fn take(&mut self, ops_max: usize) -> Group {
        let mut ops = Vec::new();
        let mut completions = Vec::new();
        while let Some(item) = self.items.pop_front() {
            match item {
                Item::Done(done) => completions.push(done),
                Item::Op(op) if ops.len() < ops_max => ops.push(op),
                op => {
                    self.items.push_front(op);
                    break;
                }
            }
        }

        self.taken += ops.len() as u64;
        Group { ops, completions, last_op: self.taken }
    }
}

/// Calls a backend and turns a panic into an error. The backend is in an unknown state afterwards, so a
/// caller that writes must treat the error as fatal.
fn catch_panic<T>(call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|panic| {
        let text = panic_text(&*panic);
        let kind = io_error_in_panic(text).map_or(io::ErrorKind::Other, |error| error.kind());
        Err(io::Error::new(kind, format!("the log store panicked: {text}")))
    })
}

fn payload_bytes(op: &LogOp) -> usize {
    match op {
        LogOp::Append(records) => records.iter().map(|record| record.payload.len()).sum(),
        _ => 0,
    }
}

/// Splits an append into one operation per entry.
fn split(op: LogOp) -> Vec<LogOp> {
    match op {
        LogOp::Append(records) => records.into_iter().map(|record| LogOp::Append(vec![record])).collect(),
        op => vec![op],
    }
}

/// A log: a queue, and the thread that drains it.
pub(super) struct QueuedLog {
    queue: Arc<Queue>,
    /// `None` after `close`, or if the owner of the queue calls [`Queue::pump`].
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl QueuedLog {
    /// Creates a log with a writer thread, which exits once the log has closed or failed and the queue is
    /// empty.
    pub fn threaded(queue: Arc<Queue>) -> io::Result<Self> {
        let worker = Arc::clone(&queue);
        let writer = thread::Builder::new().name("raft-log".into()).spawn(move || {
            while worker.wait_for_work() {
                worker.pump(usize::MAX);
            }
        })?;
        Ok(QueuedLog { queue, writer: Mutex::new(Some(writer)) })
    }

    /// Creates a log without a writer thread. The caller must pump before the queue reaches
    /// [`QUEUE_BYTES_MAX`].
    pub fn pumped(queue: Arc<Queue>) -> Self {
        QueuedLog { queue, writer: Mutex::new(None) }
    }

    /// Waits for the writer thread to exit. If there is no writer thread, commits the queued operations
    /// directly.
    fn drain(&self) {
        let writer = self.writer.lock().take();
        match writer {
            // We are on the writer thread, because a completion dropped the last handle to the log. The
            // thread cannot join itself, and will exit on its own.
            Some(writer) if writer.thread().id() == thread::current().id() => {}
            // The result can be ignored: if a completion panicked, the log has already failed.
            Some(writer) => drop(writer.join()),
            None => {
                if self.queue.wait_for_work() {
                    self.queue.pump(usize::MAX);
                }
            }
        }
    }
}

impl RaftLog for QueuedLog {
    fn state(&self) -> LogState {
        self.queue.inner.lock().view.state()
    }

    fn is_of_first_release(&self) -> bool {
        self.queue.backend.is_of_first_release()
    }

    fn append(&self, records: Vec<Record>, done: Completion) -> io::Result<()> {
        self.queue.submit(Some(LogOp::Append(records)), Some(done))
    }

    fn save_vote(&self, vote: Vote, done: Completion) -> io::Result<()> {
        self.queue.submit(Some(LogOp::Vote(vote)), Some(done))
    }

    fn save_committed(&self, at: LogId) -> io::Result<()> {
        self.queue.submit(Some(LogOp::Committed(at)), None)
    }

    fn truncate_after(&self, last: Option<LogId>) -> io::Result<()> {
        self.queue.submit(Some(LogOp::Truncate(last)), None)
    }

    fn purge(&self, upto: LogId) -> io::Result<()> {
        self.queue.submit(Some(LogOp::Purge(upto)), None)
    }

    fn sync(&self, done: Completion) -> io::Result<()> {
        self.queue.submit(None, Some(done))
    }

    /// Writes the vote again. The lock keeps it from overtaking a newer one.
    fn probe(&self, done: Completion) -> io::Result<()> {
        let mut inner = self.queue.inner.lock();
        let vote = inner.view.state().vote;
        // If the log has ended, `sync` reports that.
        let _ = inner.accept(vote.map(LogOp::Vote));
        drop(inner);

        self.sync(done)
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        self.queue.read(range, bytes_max)
    }

    fn size(&self) -> u64 {
        self.queue.backend.size()
    }

    fn queued_bytes(&self) -> usize {
        self.queue.inner.lock().bytes
    }

    fn time_commits(&self, stopwatch: Stopwatch) {
        self.queue.stopwatch.get_or_init(|| stopwatch);
    }

    fn close(&self) -> io::Result<()> {
        {
            let mut inner = self.queue.inner.lock();
            match &inner.end {
                Some(End::Closed) => return Ok(()),
                Some(failed) => return Err(failed.error()),
                None => {}
            }

            // A trailing completion forces the writer to commit, even if only a committed position is queued.
            inner.items.push_back(Item::Done(Box::new(|_| ())));
            inner.end = Some(End::Closed);
        }

        // Wake the writer to commit the rest, and the blocked appends to fail.
        self.queue.work.notify_all();
        self.queue.space.notify_all();
        self.drain();

        // Close the files even if the last group has failed, but report that failure first.
        let failure = self.queue.inner.lock().failure();
        let closed = catch_panic(|| self.queue.backend.close());
        failure.map_or(closed, |end| Err(end.error()))
    }
}

impl Drop for QueuedLog {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::error!(%error, "the Raft log did not close cleanly");
        }
    }
}

#[cfg(test)]
mod tests;
