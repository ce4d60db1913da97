//! The adapter between openraft and the log stores: durability, caching, and refused calls.

use std::{future::Future, io, sync::Arc};

use futures::{FutureExt, TryStreamExt};
use openraft::{
    storage::{IOFlushed, RaftLogReader, RaftLogStorage},
    type_config::TypeConfigExt,
};
use quorate_raft::{
    codec::raft_vote,
    log_store::{LogStore, READ_BYTES_MAX},
    snapshots::SnapshotStore,
    types::{Entry, EntryPayload, Proposal, RaftLogId, TypeConfig, Vote},
};
use quorate_store::{
    log::{Disk, Queue, RaftLog},
    state::{Command, Operation},
};
use quorate_types::{LogId, Put};

fn id(term: u64, index: u64) -> RaftLogId {
    RaftLogId::new_term_index(term, index)
}

fn blank(term: u64, index: u64) -> Entry {
    Entry { log_id: id(term, index), payload: EntryPayload::Blank }
}

fn put(index: u64, bytes: usize) -> Entry {
    let put = Put { key: "k".into(), value: vec![7; bytes].into(), ..Put::default() };
    let command = Command { request_id: format!("r{index}"), ..Operation::Put(put).into() };
    Entry { log_id: id(1, index), payload: EntryPayload::Normal(Proposal::new(command).unwrap()) }
}

fn store(cache_bytes: usize) -> (LogStore, Arc<dyn RaftLog>, Arc<Queue>) {
    let (log, driver) = Disk::default().open();
    (LogStore::new(Arc::clone(&log), cache_bytes), log, driver)
}

async fn append(store: &mut LogStore, entries: impl IntoIterator<Item = Entry>) {
    store.append(entries.into_iter().collect::<Vec<_>>(), IOFlushed::noop()).await.unwrap();
}

/// Whether a future completes successfully without waiting.
fn ready(future: impl Future<Output = io::Result<()>>) -> bool {
    future.now_or_never().is_some_and(|result| result.is_ok())
}

#[tokio::test]
async fn entry_is_durable_once_its_append_is_synced() {
    let (mut store, _log, driver) = store(1 << 20);
    append(&mut store, [blank(1, 0), blank(1, 1)]).await;
    append(&mut store, [blank(1, 2)]).await;
    assert!(!ready(store.wait_durable(id(1, 0))));
    driver.pump(1);
    assert!(ready(store.wait_durable(id(1, 1))));
    assert!(!ready(store.wait_durable(id(1, 2))));
    let waiter = tokio::spawn({
        let store = store.clone();
        async move { store.wait_durable(id(1, 2)).await }
    });
    tokio::task::yield_now().await;
    driver.pump(1);
    waiter.await.unwrap().unwrap();
    let beyond = store.wait_durable(id(1, 3)).await.unwrap_err();
    assert_eq!(beyond.kind(), io::ErrorKind::InvalidInput);
}

/// A later leader rewrites a truncated entry with the same term and index. The entry must not count
/// as durable until it is synced again.
#[tokio::test]
async fn entry_that_is_written_again_after_a_truncation_is_not_yet_durable() {
    let (mut store, _log, driver) = store(1 << 20);
    append(&mut store, [blank(1, 0), blank(2, 1), blank(2, 2)]).await;
    driver.pump(usize::MAX);
    assert!(ready(store.wait_durable(id(2, 2))));

    store.truncate_after(Some(id(1, 0))).await.unwrap();
    append(&mut store, [blank(2, 1), blank(2, 2)]).await;
    assert!(ready(store.wait_durable(id(1, 0))), "an entry that was not truncated must stay durable");
    assert!(!ready(store.wait_durable(id(2, 1))));
    assert!(!ready(store.wait_durable(id(2, 2))));
    driver.pump(usize::MAX);
    assert!(ready(store.wait_durable(id(2, 2))));
}

#[tokio::test]
async fn truncation_inside_an_unsynced_append_leaves_later_entries_unsynced() {
    let (mut store, _log, driver) = store(1 << 20);
    append(&mut store, (0..6).map(|index| blank(1, index))).await;
    store.truncate_after(Some(id(1, 2))).await.unwrap();
    append(&mut store, [blank(3, 3)]).await;
    driver.pump(1);
    assert!(ready(store.wait_durable(id(1, 2))));
    assert!(!ready(store.wait_durable(id(3, 3))));
    driver.pump(usize::MAX);
    assert!(ready(store.wait_durable(id(3, 3))));
}

#[tokio::test]
async fn barrier_waits_for_all_earlier_operations() {
    let (mut store, _log, driver) = store(1 << 20);
    append(&mut store, [blank(1, 0)]).await;
    store.purge(id(1, 0)).await.unwrap();
    let mut barrier = Box::pin(store.barrier());
    assert!(barrier.as_mut().now_or_never().is_none());
    driver.pump(1);
    assert!(barrier.as_mut().now_or_never().is_none(), "the barrier must wait for the purge");
    driver.pump(1);
    assert!(ready(barrier));
}

/// openraft purges the entries that its last snapshot covers. If that snapshot's file has since turned out to
/// be damaged, the log store must keep the entries until there is a new snapshot.
#[tokio::test]
async fn entries_stay_while_the_snapshot_that_covers_them_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = Arc::new(SnapshotStore::open(dir.path().join("snapshots")).unwrap());
    let publish = |index| {
        let path = snapshots.temporary_path();
        std::fs::write(&path, "x").unwrap();
        snapshots.publish(&path, LogId { term: 1, index }).unwrap()
    };
    let (store, log, _driver) = store(1 << 20);
    let mut store = store.with_snapshots(snapshots.clone());
    append(&mut store, (0..9).map(|index| blank(1, index))).await;
    let file = publish(5);
    store.purge(id(1, 2)).await.unwrap();
    assert_eq!(log.state().purged.map(|at| at.index), Some(2), "control: the file is intact");

    snapshots.set_aside(&file, &io::ErrorKind::InvalidData.into()).unwrap();
    store.purge(id(1, 4)).await.unwrap();
    assert_eq!(log.state().purged.map(|at| at.index), Some(2), "purged without an intact snapshot");
    publish(7);
    store.purge(id(1, 6)).await.unwrap();
    assert_eq!(log.state().purged.map(|at| at.index), Some(6), "a new snapshot must allow the purge");

    let file = snapshots.newest().unwrap().unwrap();
    snapshots.set_aside(&file, &io::ErrorKind::InvalidData.into()).unwrap();
    store.purge(id(1, 20)).await.unwrap();
    append(&mut store, [blank(1, 21)]).await;
    assert_eq!(
        log.state().purged.map(|at| at.index),
        Some(20),
        "a purge past the end of the log, for an installed snapshot, must not be deferred"
    );
}

#[tokio::test]
async fn vote_is_saved_only_when_it_is_durable() {
    let (mut store, log, driver) = store(1 << 20);
    let vote = Vote::new(3, 2);
    let mut reader = store.clone();
    let mut saving = Box::pin(store.save_vote(&vote));
    assert!(saving.as_mut().now_or_never().is_none());
    assert_eq!(reader.read_vote().await.unwrap(), Some(vote), "an unsynced vote must be readable");
    driver.pump(1);
    saving.await.unwrap();
    assert_eq!(log.state().vote.map(raft_vote), Some(vote));
}

#[tokio::test]
async fn failure_reaches_every_waiter() {
    let disk = Disk::default();
    let (log, driver) = disk.open();
    let mut store = LogStore::new(log, 1 << 20);
    let (sender, flushed) = TypeConfig::oneshot();
    store.append([blank(1, 0)], IOFlushed::signal(sender)).await.unwrap();
    let waiter = store.clone();
    let wait = waiter.wait_durable(id(1, 0));
    disk.image().failure = Some(quorate_store::log::WriteFault::Lost);
    driver.pump(1);
    assert!(flushed.await.unwrap().is_err());
    assert!(wait.await.unwrap_err().to_string().contains("the disk has failed"));
    assert!(store.append([blank(1, 1)], IOFlushed::noop()).await.is_err());
    assert!(store.save_vote(&Vote::new(1, 1)).await.is_err());
    assert!(store.barrier().await.is_err());
}

#[tokio::test]
async fn cache_and_log_return_the_same_entries() {
    let entries: Vec<Entry> = (0..50).map(|index| put(index, 1000)).collect();
    for cache_bytes in [0, 10_000, 1 << 20] {
        let (mut store, _log, driver) = store(cache_bytes);
        append(&mut store, entries.clone()).await;
        driver.pump(usize::MAX);
        for range in [0..50, 3..4, 30..50, 45..99] {
            let expected = &entries[range.start as usize..(range.end as usize).min(50)];
            assert_eq!(store.try_get_log_entries(range.clone()).await.unwrap(), expected);
            assert_eq!(store.limited_get_log_entries(range.start, range.end).await.unwrap(), expected);
            let streamed: Vec<Entry> = store.entries_stream(range).await.try_collect().await.unwrap();
            assert_eq!(streamed, expected);
        }
    }
}

#[tokio::test]
async fn one_message_to_a_peer_is_bounded_but_never_empty() {
    let (mut store, _log, driver) = store(0);
    append(&mut store, (0..8).map(|index| put(index, 300 << 10))).await;
    append(&mut store, [put(8, 2 << 20)]).await;
    driver.pump(usize::MAX);
    let read = store.limited_get_log_entries(0, 9).await.unwrap();
    assert!(read.len() == READ_BYTES_MAX / (300 << 10) + 1, "{}", read.len());
    assert_eq!(store.limited_get_log_entries(8, 9).await.unwrap().len(), 1);
    assert_eq!(store.limited_get_log_entries(3, 3).await.unwrap(), []);
    let all: Vec<Entry> = store.entries_stream(0..9).await.try_collect().await.unwrap();
    assert_eq!(all.len(), 9, "the stream must continue after each chunk");
}

#[tokio::test]
async fn large_entries_wait_for_their_turn_on_disk() {
    let (mut store, _log, driver) = store(0);
    let entries = [put(0, 100), put(1, 1 << 20), blank(1, 2)];
    append(&mut store, entries.clone()).await;
    driver.pump(usize::MAX);
    let waiting: Vec<Entry> = store.entries_stream(0..3).await.try_collect().await.unwrap();
    assert!(waiting == [put(0, 100), blank(1, 1), blank(1, 2)], "the large entry is in memory");
    assert!(waiting.into_iter().map(|entry| store.load(entry).unwrap()).eq(entries));
}

/// openraft stops the member if a replication task gets an error, even one that belongs to an earlier term.
#[tokio::test]
async fn a_deposed_leader_that_reads_removed_entries_for_replication_gets_no_error() {
    let (mut store, _log, driver) = store(0);
    append(&mut store, (0..9).map(|index| blank(1, index))).await;
    store.purge(id(1, 3)).await.unwrap();
    store.truncate_after(Some(id(1, 6))).await.unwrap();
    driver.pump(usize::MAX);
    for start in [2, 7, 8] {
        assert_eq!(store.limited_get_log_entries(start, 9).await.unwrap(), [], "from entry {start}");
    }
    // Entries to apply must never be skipped.
    let streamed: io::Result<Vec<Entry>> = store.entries_stream(2..6).await.try_collect().await;
    assert_eq!(streamed.unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[tokio::test]
async fn undecodable_entry_is_an_error() {
    let (mut store, log, driver) = store(0);
    let damaged = quorate_store::log::Record { at: Default::default(), payload: b"\xff".as_slice().into() };
    log.append(vec![damaged], Box::new(|_| ())).unwrap();
    driver.pump(1);
    let error = store.try_get_log_entries(0..1).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}
