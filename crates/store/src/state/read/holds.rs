//! A *hold* protects a revision from compaction while a scan is reading it.
//!
//! A hold only delays the removal of records on this member. The compact revision still advances with the
//! log, and commands and new reads never look at holds.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use quorate_types::Revision;

/// Keeps a revision readable for [`StateReader::scan_page`](crate::state::StateReader::scan_page) until the hold is
/// dropped. The hold is released early if a snapshot replaces the state or the compactor breaks the hold.
#[derive(Clone, Debug)]
pub struct Hold {
    _holders: Arc<()>,
}

/// The held revisions. There is at most one for each running request. They have their own lock, so that taking a
/// hold does not make readers wait.
#[derive(Clone, Default)]
pub(crate) struct Holds(Arc<Mutex<BTreeMap<Revision, Weak<()>>>>);

impl Holds {
    /// Holds a revision, which must not be compacted.
    pub fn add(&self, revision: Revision) -> Hold {
        let mut held = self.0.lock();
        held.retain(|_, holders| holders.strong_count() > 0);
        let holders = held.get(&revision).and_then(Weak::upgrade).unwrap_or_default();
        held.insert(revision, Arc::downgrade(&holders));
        Hold { _holders: holders }
    }

    /// Whether the records of a revision are kept. Compaction stops at the oldest hold, which therefore protects
    /// all later revisions too.
    pub fn protects(&self, revision: Revision) -> bool {
        self.oldest().is_some_and(|oldest| oldest <= revision)
    }

    pub fn contains(&self, revision: Revision) -> bool {
        self.0.lock().get(&revision).is_some_and(|holders| holders.strong_count() > 0)
    }

    pub fn oldest(&self) -> Option<Revision> {
        self.0.lock().iter().find(|(_, holders)| holders.strong_count() > 0).map(|(revision, _)| *revision)
    }

    pub fn break_below(&mut self, revision: Revision) {
        let mut held = self.0.lock();
        *held = held.split_off(&revision);
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::{KeyRange, Limits, Range};

    use super::*;
    use crate::{
        state::{
            PageQuery, ReadError, StateMachine, Step,
            testing::{compact, finish, put},
        },
        storage::MemoryEngine,
    };

    /// Holds revision 3, overwrites its keys, and compacts.
    fn compacted_while_held() -> (StateMachine, Hold) {
        let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).unwrap();
        ["a", "b"].iter().for_each(|key| put(&mut machine, key));
        let (hold, _) = machine.reader().hold(0).unwrap();
        ["a", "b"].iter().for_each(|key| put(&mut machine, key));
        compact(&mut machine, 5);
        assert_eq!(finish(&machine.compactor()), Step::Held);
        (machine, hold)
    }

    /// Returns the mod revisions of all keys at revision 3.
    fn scan(machine: &StateMachine) -> Result<Vec<Revision>, ReadError> {
        let keys = &KeyRange::all();
        let query = PageQuery { keys, revision: 3, after: None, bytes_max: usize::MAX, keys_only: false };
        Ok(machine.reader().scan_page(&query)?.kvs.iter().map(|kv| kv.mod_revision).collect())
    }

    #[test]
    fn a_running_scan_survives_a_compaction_and_new_reads_are_refused() {
        let (machine, hold) = compacted_while_held();
        assert_eq!(scan(&machine).unwrap(), [2, 3]);
        let range = Range { revision: 3, ..Range::new(KeyRange::all()) };
        assert!(matches!(
            machine.reader().range(&range, &Limits::default()),
            Err(ReadError::Compacted { .. })
        ));
        assert!(matches!(machine.reader().hold(3), Err(ReadError::Compacted { .. })));
        drop(hold);
        assert_eq!(finish(&machine.compactor()), Step::Idle);
    }

    #[test]
    fn a_running_scan_survives_a_rewrite_of_the_state() {
        let (mut machine, _hold) = compacted_while_held();
        let mut snapshot = Vec::new();
        machine.pin().write(&mut snapshot).unwrap();
        machine.replace_with_copy(StateMachine::load(Arc::new(MemoryEngine::default()), &*snapshot).unwrap());
        assert_eq!(finish(&machine.compactor()), Step::Held);
        assert_eq!(scan(&machine).unwrap(), [2, 3]);
    }

    #[test]
    fn a_scan_whose_hold_was_broken_fails() {
        let (machine, _hold) = compacted_while_held();
        machine.compactor().break_holds();
        assert_eq!(finish(&machine.compactor()), Step::Idle);
        assert!(matches!(scan(&machine), Err(ReadError::Compacted { .. })));
    }
}
