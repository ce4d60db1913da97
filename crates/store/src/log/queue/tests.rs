//! Tests for overlapping calls, a full queue, and a backend that panics.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::log::Disk;

/// A disk that counts groups, and runs a callback during the next read.
#[derive(Default)]
struct Interrupted {
    disk: Disk,
    commits: AtomicUsize,
    during_read: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Backend for Arc<Interrupted> {
    fn commit(&self, ops: &[LogOp]) -> io::Result<()> {
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.disk.commit(ops)
    }

    fn read(&self, index: u64) -> io::Result<Vec<Record>> {
        let callback = self.during_read.lock().take();
        callback.into_iter().for_each(|callback| callback());
        self.disk.read(index)
    }

    fn size(&self) -> u64 {
        0
    }

    fn close(&self) -> io::Result<()> {
        Ok(())
    }
}

fn record(term: u64, index: u64) -> Record {
    Record { at: LogId { term, index }, payload: "x".into() }
}

/// A log with five entries of term 1 on disk. `during_read` runs in the middle of the next read.
fn interrupted(during_read: impl FnOnce(&QueuedLog) + Send + 'static) -> Arc<QueuedLog> {
    let backend = Arc::new(Interrupted::default());
    let queue = Queue::new(Box::new(Arc::clone(&backend)), LogState::default(), None);
    let log = Arc::new(QueuedLog::pumped(queue));
    log.append((0..5).map(|index| record(1, index)).collect(), Box::new(drop)).unwrap();
    log.queue.pump(usize::MAX);
    let same_log = Arc::clone(&log);
    *backend.during_read.lock() = Some(Box::new(move || during_read(&same_log)));
    log
}

#[test]
fn read_that_overlaps_with_a_truncation_sees_the_truncated_log() {
    let log = interrupted(|log| {
        log.truncate_after(Some(record(1, 1).at)).unwrap();
        log.append(vec![record(2, 2)], Box::new(drop)).unwrap();
        log.queue.pump(1);
    });
    let expected = [record(1, 0), record(1, 1), record(2, 2)];
    assert_eq!(log.read(0..9, usize::MAX).unwrap(), expected);
}

#[test]
fn read_that_overlaps_with_a_purge_is_refused() {
    let log = interrupted(|log| {
        log.purge(record(1, 3).at).unwrap();
        log.queue.pump(1);
    });
    assert_eq!(log.read(2..9, usize::MAX).unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn missing_entry_in_the_backend_is_an_error() {
    let log = interrupted(|_| ());
    // The queue does not know about this truncation.
    log.queue.backend.commit(&[LogOp::Truncate(Some(record(1, 2).at))]).unwrap();
    let error = log.read(0..5, usize::MAX).unwrap_err();
    assert_eq!(
        (error.kind(), error.to_string().as_str()),
        (io::ErrorKind::InvalidData, "entry 3 is missing")
    );
    assert_eq!(log.read(0..3, usize::MAX).unwrap().len(), 3);
}

#[test]
fn full_queue_makes_the_next_append_wait_for_the_disk() {
    let queue = Queue::new(Box::new(Disk::default()), LogState::default(), None);
    let log = Arc::new(QueuedLog::pumped(Arc::clone(&queue)));
    let payload = bytes::Bytes::from(vec![0; QUEUE_BYTES_MAX]);
    let large = move |index| vec![Record { at: LogId { term: 1, index }, payload: payload.clone() }];
    log.append(large(0), Box::new(drop)).unwrap();
    let appender = thread::spawn({
        let log = Arc::clone(&log);
        move || log.append(large(1), Box::new(drop))
    });
    while !appender.is_finished() {
        assert!(queue.queued_sizes().len() <= 1, "the second append must wait for the first");
        queue.pump(1);
    }
    appender.join().unwrap().unwrap();
    queue.pump(1);
    assert_eq!(log.state().last, Some(LogId { term: 1, index: 1 }));
}

#[test]
fn queued_operations_share_a_sync() {
    let backend = Arc::new(Interrupted::default());
    let queue = Queue::new(Box::new(Arc::clone(&backend)), LogState::default(), None);
    let log = QueuedLog::pumped(Arc::clone(&queue));
    let done = Arc::new(AtomicUsize::new(0));
    for index in 0..50 {
        let done = Arc::clone(&done);
        let count =
            move |result: io::Result<()>| _ = done.fetch_add(result.is_ok().into(), Ordering::Relaxed);
        log.append(vec![record(1, index)], Box::new(count)).unwrap();
    }
    queue.pump(usize::MAX);
    assert_eq!((backend.commits.load(Ordering::Relaxed), done.load(Ordering::Relaxed)), (1, 50));
}

#[test]
fn committed_position_alone_is_not_synced() {
    let queue = Queue::new(Box::new(Disk::default()), LogState::default(), None);
    let log = QueuedLog::pumped(Arc::clone(&queue));
    log.append((0..9).map(|index| record(1, index)).collect(), Box::new(drop)).unwrap();
    queue.pump(usize::MAX);
    for index in 0..9 {
        log.save_committed(record(1, index).at).unwrap();
    }
    assert_eq!(queue.queued_sizes(), [1], "only the last one is kept");
    assert!(!queue.inner.lock().has_work(), "the writer is not woken");
    log.append(vec![record(1, 9)], Box::new(drop)).unwrap();
    assert!(queue.inner.lock().has_work());
}

/// A backend that panics in every call, as sled does on some kinds of corruption.
struct Panicking;

impl Backend for Panicking {
    fn commit(&self, _ops: &[LogOp]) -> io::Result<()> {
        panic!("a broken page")
    }

    fn read(&self, _index: u64) -> io::Result<Vec<Record>> {
        panic!("a broken page")
    }

    fn size(&self) -> u64 {
        0
    }

    fn close(&self) -> io::Result<()> {
        panic!("a broken page")
    }
}

/// Returns the error that a completion gets.
fn completion_error(submit: impl FnOnce(Completion) -> io::Result<()>) -> String {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    let submitted = submit(Box::new(move |result| sender.send(result).unwrap()));
    let result = receiver.recv_timeout(std::time::Duration::from_secs(20)).expect("the completion is called");
    drop(submitted);
    result.unwrap_err().to_string()
}

#[test]
fn panic_in_the_writer_fails_all_completions() {
    let queue = Queue::new(Box::new(Panicking), LogState::default(), None);
    let log = QueuedLog::threaded(queue).unwrap();
    let expected = "the log has failed: the log store panicked: a broken page";
    assert_eq!(completion_error(|done| log.append(vec![record(1, 0)], done)), expected);
    assert_eq!(completion_error(|done| log.append(vec![record(1, 1)], done)), expected);
    assert_eq!(completion_error(|done| log.save_vote(Vote::default(), done)), expected);
    assert_eq!(completion_error(|done| log.sync(done)), expected);
    assert_eq!(log.read(0..1, 1).unwrap_err().to_string(), expected);
    assert_eq!(log.close().unwrap_err().to_string(), expected);
}

#[test]
fn panic_in_a_completion_fails_the_log() {
    let queue = Queue::new(Box::new(Disk::default()), LogState::default(), None);
    let log = QueuedLog::threaded(queue).unwrap();
    log.append(vec![record(1, 0)], Box::new(|_| panic!("a bug"))).unwrap();
    let expected = "the log has failed: the log store panicked: a bug";
    assert_eq!(completion_error(|done| log.append(vec![record(1, 1)], done)), expected);
    assert_eq!(completion_error(|done| log.sync(done)), expected);
    assert_eq!(log.close().unwrap_err().to_string(), expected);
}

#[test]
fn panic_during_a_read_is_an_error() {
    let at = LogId { term: 1, index: 0 };
    let state = LogState { last: Some(at), ..LogState::default() };
    let log = QueuedLog::pumped(Queue::new(Box::new(Panicking), state, Some(0)));
    let error = log.read(0..1, 1).unwrap_err().to_string();
    assert_eq!(error, "the log store panicked: a broken page");
    let error = log.close().unwrap_err().to_string();
    assert_eq!(error, "the log store panicked: a broken page");
}
