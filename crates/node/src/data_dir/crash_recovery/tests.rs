use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use quorate_store::{
    log::{Disk, Record, Vote},
    state::{Command, Operation},
    storage::{Batch, Engine, FreshGeneration, Key, MemoryGenerations},
};
use quorate_types::Put;

use super::*;

fn at(term: u64, index: u64) -> LogId {
    LogId { term, index }
}

/// A state that has applied blank entries of term 1 up to `last`.
fn state_at(last: u64) -> MemoryGenerations {
    let generations = MemoryGenerations::default();
    let engine = generations.open_current().expect("an engine");
    let mut machine = StateMachine::open(engine).expect("an empty state");
    let mut batch = machine.begin();
    for index in 0..=last {
        batch.apply_blank(at(1, index)).expect("a blank entry");
    }
    machine.commit(batch).expect("a commit");
    generations
}

/// A log with one entry for each term in `terms` and a vote in the last term, purged up to `purged`.
fn log_of(terms: &[u64], purged: Option<u64>) -> Arc<dyn RaftLog> {
    let log = Disk::default().open_threaded().expect("a log");
    let vote = Vote { term: terms.last().copied().unwrap_or(0), node_id: 1, committed: true };
    log.save_vote(vote, Box::new(|_| ())).expect("a vote");
    let at = |index: u64| at(terms[index as usize], index);
    let records = (0..terms.len() as u64).map(|index| Record { at: at(index), payload: Bytes::new() });
    log.append(records.collect(), Box::new(|_| ())).expect("entries");
    if let Some(index) = purged {
        log.purge(at(index)).expect("a purge");
    }
    log
}

fn no_snapshots(dir: &Path) -> SnapshotStore {
    SnapshotStore::open(dir.join("snapshots")).expect("a directory")
}

/// Recovers a state that has applied entries up to `state_to`, without a snapshot. Returns the last
/// applied index, or `None` for an empty state.
fn recovered(state_to: u64, log: &dyn RaftLog) -> Result<Option<u64>, DataError> {
    let dir = tempfile::tempdir().expect("a directory");
    let machine = open_state(&state_at(state_to), &no_snapshots(dir.path()), log, &|_| {})?;
    Ok(machine.applied().map(|at| at.index))
}

#[test]
fn a_state_consistent_with_the_log_is_kept() {
    assert_eq!(recovered(3, &*log_of(&[1, 1, 1, 1], None)).unwrap(), Some(3), "both end with the same entry");
    assert_eq!(recovered(3, &*log_of(&[1, 1, 1, 1, 2, 2], None)).unwrap(), Some(3), "the log is longer");
    assert_eq!(
        recovered(3, &*log_of(&[1, 1, 1, 1, 2], Some(3))).unwrap(),
        Some(3),
        "the log begins after it"
    );
}

/// The evidence that the log has lost entries, for a member with this state and log.
fn lost(state_to: u64, log: &dyn RaftLog) -> String {
    match recovered(state_to, log) {
        Err(DataError::LostEntries { why, .. }) => why,
        other => panic!("expected LostEntries, got: {other:?}"),
    }
}

#[test]
fn a_state_ahead_of_the_log_proves_that_the_log_lost_entries() {
    let ahead = "its state had reached entry 3 (term 1), but the log ends at entry 2 (term 1)";
    assert_eq!(lost(3, &*log_of(&[1, 1, 1], None)), ahead);
    let replaced = "its state had reached entry 3 (term 1), but the log holds entry 3 (term 2) there";
    assert_eq!(lost(3, &*log_of(&[1, 1, 1, 2, 2], None)), replaced);
    assert_eq!(lost(3, &*log_of(&[1, 1, 1, 2, 2], Some(1))), replaced, "in a purged log too");
}

#[test]
fn an_entry_of_a_later_term_than_the_vote_proves_that_the_log_lost_a_vote() {
    let log = log_of(&[0], None);
    log.append(vec![Record { at: at(1, 1), payload: Bytes::new() }], Box::new(|_| ())).expect("an entry");
    assert_eq!(
        lost(0, &*log),
        "its log had reached entry 1 (term 1), but the last vote in the log is from term 0"
    );
}

#[test]
fn a_missing_first_entry_is_reported_as_lost() {
    assert!(check_first_entry(&*log_of(&[1, 1, 1], None)).is_ok());
    assert!(check_first_entry(&*log_of(&[1, 1, 1], Some(0))).is_ok());
    assert!(check_first_entry(&*log_of(&[1, 1, 1], Some(2))).is_ok(), "all entries are purged");
    let log = Disk::default().open_threaded().expect("a log");
    let second = Record { at: at(1, 1), payload: Bytes::new() };
    log.append(vec![second], Box::new(|_| ())).expect("an entry");
    let why = "entry 0 is missing".to_owned();
    assert!(
        matches!(check_first_entry(&*log), Err(DataError::LostEntries { why: said, entry: None }) if said == why)
    );
}

#[test]
fn a_snapshot_ahead_of_the_log_proves_that_the_log_lost_entries() {
    let dir = tempfile::tempdir().expect("a directory");
    let snapshots = snapshot_at(dir.path(), 3, None);
    let refused = open_state(&state_at(1), &snapshots, &*log_of(&[1, 1, 1], None), &|_| {}).err();
    let why =
        "its newest snapshot had reached entry 3 (term 1), but the log ends at entry 2 (term 1)".to_owned();
    let Some(DataError::LostEntries { why: said, entry }) = refused else { panic!("{refused:?}") };
    assert_eq!((said, entry), (why, Some(at(1, 3))));
}

/// A state of three puts with a block missing from the middle, as after a power cut.
fn damaged_state() -> MemoryGenerations {
    let generations = MemoryGenerations::default();
    let engine = generations.open_current().expect("an engine");
    let mut machine = StateMachine::open(engine.clone()).expect("an empty state");
    for index in 0..3 {
        let mut batch = machine.begin();
        let put = Put { key: format!("k{index}").into(), ..Put::default() };
        let command = Command::from(Operation::Put(put));
        batch.apply(at(1, index), &command).expect("a put");
        machine.commit(batch).expect("a commit");
    }
    let blocks: Vec<_> = engine.scan(&[], &Key::blocks_end()).map(|pair| pair.expect("a block").0).collect();
    let mut lost = Batch::default();
    lost.delete(blocks[1].clone());
    engine.write(&lost).expect("a write");
    generations
}

#[test]
fn a_damaged_state_is_rebuilt() {
    let dir = tempfile::tempdir().expect("a directory");
    let log = log_of(&[1, 1, 1, 1], None);
    let machine =
        open_state(&damaged_state(), &no_snapshots(dir.path()), &*log, &|_| {}).expect("a complete log");
    assert_eq!(machine.applied(), None, "the log is replayed from the start");
}

#[test]
fn a_state_that_cannot_be_rebuilt_is_refused_with_the_reason() {
    let Err(DataError::Unrecoverable(why)) = recovered(1, &*log_of(&[1, 1, 1, 1, 1], Some(3))) else {
        panic!("entries 2 and 3 are missing")
    };
    assert!(why.contains("no snapshot closes the gap"), "{why}");
}

/// A snapshot of [`state_at`] `last`, with one bit flipped in the byte at `damaged`.
fn snapshot_at(dir: &Path, last: u64, damaged: Option<usize>) -> SnapshotStore {
    let snapshots = no_snapshots(dir);
    let state = state_at(last).open_current().expect("an engine");
    let mut bytes = Vec::new();
    StateMachine::open(state).expect("a state").pin().write(&mut bytes).expect("a snapshot");
    if let Some(offset) = damaged {
        let offset = offset.min(bytes.len() - 1);
        bytes[offset] ^= 1;
    }
    let path = snapshots.temporary_path();
    std::fs::write(&path, bytes).expect("a file");
    snapshots.publish(&path, at(1, last)).expect("a snapshot");
    snapshots
}

/// Offsets of a byte in the magic number, the format, the header and the footer.
const OFFSETS: [usize; 4] = [1, 8, 25, usize::MAX];

#[test]
fn a_damaged_snapshot_that_is_not_needed_is_set_aside() {
    for (offset, state_to) in OFFSETS.into_iter().flat_map(|offset| [(offset, 3), (offset, 1)]) {
        let dir = tempfile::tempdir().expect("a directory");
        let snapshots = snapshot_at(dir.path(), 2, Some(offset));
        let log = log_of(&[1, 1, 1, 1], Some(1));
        let machine =
            open_state(&state_at(state_to), &snapshots, &*log, &|_| {}).expect("state and log suffice");
        assert_eq!(machine.applied().map(|at| at.index), Some(state_to));
        // The body of a snapshot that is older than the state is checked later.
        let is_unread = offset == usize::MAX && state_to > 2;
        assert_eq!(snapshots.needs_replacement(), !is_unread, "byte {offset}, state up to {state_to}");
    }
}

#[test]
fn a_damaged_snapshot_is_not_needed_if_the_log_is_complete() {
    for offset in OFFSETS {
        let dir = tempfile::tempdir().expect("a directory");
        let snapshots = snapshot_at(dir.path(), 2, Some(offset));
        let machine = open_state(&damaged_state(), &snapshots, &*log_of(&[1, 1, 1, 1], None), &|_| {});
        let machine = machine.expect("the log suffices");
        assert_eq!(machine.applied(), None, "the log is replayed from the start");
        assert!(snapshots.needs_replacement());
    }
}

#[test]
fn a_damaged_snapshot_that_is_needed_fails_recovery_and_is_kept() {
    for offset in OFFSETS {
        let dir = tempfile::tempdir().expect("a directory");
        let snapshots = snapshot_at(dir.path(), 2, Some(offset));
        let refused =
            open_state(&damaged_state(), &snapshots, &*log_of(&[1, 1, 1, 1], Some(1)), &|_| {}).err();
        let Some(error @ DataError::Store { .. }) = refused else {
            panic!("expected a refusal: {refused:?}")
        };
        let why = error.to_string();
        assert!(why.contains("cannot be rebuilt") && why.contains(".snapshot: "), "{why}");
        assert!(snapshots.newest().expect("a directory").is_some(), "the snapshot is left in place");
    }
}

/// Generations on a full disk. The flag records whether the state was set aside.
#[derive(Default)]
struct FullDisk(AtomicBool);

impl Generations for FullDisk {
    fn open_current(&self) -> Result<Arc<dyn Engine>, EngineError> {
        let error = io::ErrorKind::StorageFull.into();
        Err(EngineError::Io { what: "open the state".to_owned(), error })
    }

    fn create_fresh(&self) -> Result<FreshGeneration, EngineError> {
        Err(EngineError::Damaged("not expected".to_owned()))
    }

    fn adopt(&self, fresh: FreshGeneration) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(fresh.engine)
    }

    fn set_aside(&self) -> Result<Option<std::path::PathBuf>, EngineError> {
        self.0.store(true, Ordering::SeqCst);
        Ok(None)
    }
}

#[test]
fn a_full_disk_is_not_mistaken_for_a_damaged_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let generations = FullDisk::default();
    let refused = open_state(&generations, &no_snapshots(dir.path()), &*log_of(&[1, 1], None), &|_| {}).err();
    let Some(error @ DataError::Store { .. }) = refused else { panic!("expected a refusal: {refused:?}") };
    let why = error.to_string();
    assert!(why.starts_with("state: cannot open the state: "), "{why}");
    assert!(!generations.0.load(Ordering::SeqCst), "an intact state was set aside");
}

#[test]
fn each_step_is_reported() {
    let steps_with = |state: MemoryGenerations| {
        let (dir, steps) = (tempfile::tempdir().unwrap(), std::cell::RefCell::new(Vec::new()));
        let on_step = |step: &str| steps.borrow_mut().push(step.to_owned());
        open_state(&state, &no_snapshots(dir.path()), &*log_of(&[1, 1], None), &on_step).unwrap();
        steps.into_inner()
    };

    assert_eq!(
        steps_with(state_at(1)),
        ["opening the state", "indexing the keys, 0 % done", "checking the newest snapshot"]
    );
    assert_eq!(steps_with(damaged_state()).last().unwrap(), "rebuilding the state");
}
