//! Tests for failures specific to this store: lost chunks, shortened packs, and a file that cannot be synced.

use std::sync::mpsc;

use super::{super::Vote, *};
use crate::log::{Completion, RaftLog};

const OWNER: Owner = Owner { cluster_id: 1, node_id: 1 };

fn record(index: u64, bytes: usize) -> Record {
    Record { at: LogId { term: 1, index }, payload: vec![index as u8; bytes].into() }
}

fn wait(submit: impl FnOnce(Completion) -> io::Result<()>) -> io::Result<()> {
    let (sender, receiver) = mpsc::sync_channel(64);
    submit(Box::new(move |result| sender.send(result).unwrap()))?;
    receiver.recv().unwrap()
}

/// sled moves large pages to `blobs/`, which it never syncs.
#[test]
fn all_data_is_in_the_file_that_is_synced() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), OWNER).unwrap();
    let mut records = Vec::new();
    for group in 0..40 {
        let sizes = [100, 40 << 10, 20 << 10, if group % 10 == 0 { 2 << 20 } else { 30 << 10 }];
        let next = records.len() as u64;
        let group: Vec<_> =
            sizes.into_iter().zip(next..).map(|(bytes, index)| record(index, bytes)).collect();
        records.extend_from_slice(&group);
        wait(|done| log.append(group, done)).unwrap();
    }
    log.close().unwrap();
    let log = open(dir.path(), OWNER).unwrap();
    assert_eq!(log.read(0..999, usize::MAX).unwrap(), records);
    let blobs = std::fs::read_dir(dir.path().join("blobs")).unwrap().count();
    assert_eq!(blobs, 0);
}

#[test]
fn a_key_of_a_newer_format_is_refused_as_that() {
    for key in ["a", "format"] {
        let dir = tempfile::tempdir().unwrap();
        let db = open_db(dir.path()).unwrap();
        db.insert(key, "2").unwrap();
        db.flush().unwrap();
        drop(db);
        let error = open(dir.path(), OWNER).err().expect("a refusal");
        assert_eq!(error.kind(), io::ErrorKind::Unsupported, "{error}");
    }
}

#[test]
fn truncation_shortens_a_pack() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), OWNER).unwrap();
    wait(|done| log.append((0..500).map(|i| record(i, 1000)).collect(), done)).unwrap();
    for keep in [333, 332, 100, 0] {
        log.truncate_after(Some(record(keep, 0).at)).unwrap();
        wait(|done| log.sync(done)).unwrap();
        assert_eq!(log.read(0..999, usize::MAX).unwrap().len() as u64, keep + 1);
    }
    wait(|done| log.append(vec![record(1, 5)], done)).unwrap();
    log.close().unwrap();
    let log = open(dir.path(), OWNER).unwrap();
    assert_eq!(log.read(0..999, usize::MAX).unwrap(), [record(0, 1000), record(1, 5)]);
}

#[test]
fn a_purge_that_ends_half_way_leaves_a_valid_log() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), OWNER).unwrap();
    let records: Vec<_> = (0..30).map(|index| record(index, 100 << 10)).collect();
    wait(|done| log.append(records.clone(), done)).unwrap();
    log.close().unwrap();

    let db = open_db(dir.path()).unwrap();
    let mut lost = sled::Batch::default();
    purge_packs(&db, &Evictor::open(&db, CACHE_BYTES).unwrap(), &mut lost, u64::MAX).unwrap();
    db.flush().unwrap();
    drop(db);

    let log = open(dir.path(), OWNER).unwrap();
    assert_eq!(log.state().purged, Some(records[20].at));
    assert_eq!(log.read(21..30, usize::MAX).unwrap(), records[21..]);
}

#[test]
fn failed_sync_is_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_db(dir.path()).unwrap();
    // Syncing this file fails with EINVAL.
    let file = File::open("/dev/null").unwrap();
    let watermark = Watermark::open(dir.path()).unwrap();
    let evictor = Evictor::open(&db, CACHE_BYTES).unwrap();
    let (db, written) = (RwLock::new(Some(Arc::new(Database { db, evictor }))), Mutex::default());
    let store = SledStore { db, file, watermark, written, is_of_first_release: false };
    let log = QueuedLog::threaded(Queue::new(Box::new(store), LogState::default(), None)).unwrap();
    let error = wait(|done| log.append(vec![record(0, 10)], done)).unwrap_err();
    assert!(error.to_string().starts_with("the log has failed"), "{error}");
    let again = wait(|done| log.save_vote(Vote::default(), done)).unwrap_err();
    assert_eq!(again.to_string(), error.to_string(), "the first error is final");
    assert!(log.close().is_err());
}

#[test]
fn lost_pack_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), OWNER).unwrap();
    for index in 0..3 {
        wait(|done| log.append(vec![record(index, 10)], done)).unwrap();
    }
    log.close().unwrap();
    let db = open_db(dir.path()).unwrap();
    db.remove(key(1, 0)).unwrap();
    db.flush().unwrap();
    drop(db);
    let Err(error) = open(dir.path(), OWNER) else { panic!("the log opened despite a gap") };
    assert_eq!(error.to_string(), "entries 1 to 1 are missing");
}

/// Erasing part of the file can be harmless: sled rewrites its pages, so parts of the file may contain only
/// obsolete versions.
#[test]
fn partly_erased_file_is_refused_unless_no_entry_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), OWNER).unwrap();
    let records: Vec<_> = (0..120).map(|index| record(index, 100 << 10)).collect();
    for group in records.chunks(3) {
        wait(|done| log.append(group.to_vec(), done)).unwrap();
    }
    log.close().unwrap();
    let whole = std::fs::read(dir.path().join("db")).unwrap();
    let (parts, mut refused) = (8, 0);
    for part in 0..parts {
        let copy = tempfile::tempdir().unwrap();
        for file in ["conf", "SYNCED"] {
            std::fs::copy(dir.path().join(file), copy.path().join(file)).unwrap();
        }
        let mut bytes = whole.clone();
        let size = bytes.len() / parts;
        bytes[part * size..][..size].fill(0);
        std::fs::write(copy.path().join("db"), bytes).unwrap();
        match open(copy.path(), OWNER) {
            Ok(log) => assert_eq!(log.read(0..999, usize::MAX).unwrap(), records, "part {part} of {parts}"),
            Err(error) => {
                assert_eq!(error.kind(), io::ErrorKind::InvalidData, "part {part} of {parts}: {error}");
                refused += 1;
            }
        }
    }
    assert!(refused > 0, "no erased part was detected");
}
