//! The changes to one key, as the index keeps them in memory.
//!
//! Most changes only replace the value, so their metadata follows from the change before them. Such
//! changes are stored in *runs*, at about 9 bytes each instead of 40.

use quorate_types::{LeaseId, Revision};

use crate::state::format::block::{RecordId, RecordMeta};

/// The maximum number of changes after the first in a run, chosen so that a run takes 64 bytes.
const LATER_MAX: usize = 6;

/// The changes to one key, in order. Never empty.
#[derive(Clone, Debug)]
pub(crate) enum KeyHistory {
    One(Packed),
    Many(Vec<Run>),
}

/// A [`RecordMeta`] in 40 bytes instead of 48. Revisions stay below 2^56, and versions below 2^48.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packed {
    lease: LeaseId,
    sub: u32,
    main: [u8; 7],
    create: [u8; 7],
    modified: [u8; 7],
    version: [u8; 6],
    tombstone: bool,
}

impl From<RecordMeta> for Packed {
    fn from(RecordMeta { main, create, modified, version, lease, sub, tombstone }: RecordMeta) -> Packed {
        let [main, create, modified] = [main, create, modified].map(narrow);
        Packed { lease, sub, main, create, modified, version: narrow(version), tombstone }
    }
}

impl Packed {
    pub fn unpack(self) -> RecordMeta {
        let Packed { lease, sub, main, create, modified, version, tombstone } = self;
        let [main, create, modified] = [main, create, modified].map(widen);
        RecordMeta { main, create, modified, version: widen(version), lease, sub, tombstone }
    }
}

fn narrow<const N: usize>(number: u64) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&number.to_le_bytes()[..N]);
    bytes
}

fn widen<const N: usize>(narrow: [u8; N]) -> u64 {
    let mut bytes = [0; 8];
    bytes[..N].copy_from_slice(&narrow);
    u64::from_le_bytes(bytes)
}

/// Consecutive changes that differ only in their revision and their version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    first: Packed,
    /// The revisions of the later changes, relative to that of `first`. 0 marks an unused element.
    later: [u32; LATER_MAX],
}

impl Run {
    fn new(first: Packed) -> Run {
        Run { first, later: [0; LATER_MAX] }
    }

    fn changes(&self) -> impl Iterator<Item = RecordMeta> {
        let later = self.later.iter().take_while(|offset| **offset != 0);
        [self.first.unpack()]
            .into_iter()
            .chain(later.enumerate().map(|(at, offset)| self.change(at, *offset)))
    }

    /// Reconstructs the change at position `at` of `later` from its revision offset.
    fn change(&self, at: usize, offset: u32) -> RecordMeta {
        let first = self.first.unpack();
        let main = first.main + u64::from(offset);
        RecordMeta { main, modified: main, version: first.version + at as u64 + 1, ..first }
    }

    /// Appends a change. Returns `None` if the run is full or cannot represent it.
    fn push(&mut self, change: RecordMeta) -> Option<()> {
        let at = self.later.iter().position(|offset| *offset == 0)?;
        let offset = u32::try_from(change.main.checked_sub(widen(self.first.main))?).ok()?;
        (offset != 0 && self.change(at, offset) == change).then(|| self.later[at] = offset)
    }
}

impl KeyHistory {
    pub fn changes(&self) -> impl Iterator<Item = RecordMeta> {
        let (one, runs) = match self {
            KeyHistory::One(change) => (Some(change.unpack()), &[][..]),
            KeyHistory::Many(runs) => (None, &runs[..]),
        };
        one.into_iter().chain(runs.iter().flat_map(Run::changes))
    }

    /// Returns the size of the history's own allocation.
    pub fn heap_bytes(&self) -> usize {
        match self {
            KeyHistory::One(_) => 0,
            KeyHistory::Many(runs) => runs.capacity() * size_of::<Run>(),
        }
    }

    pub fn newest(&self) -> Option<RecordMeta> {
        match self {
            KeyHistory::One(change) => Some(change.unpack()),
            KeyHistory::Many(runs) => runs.last()?.changes().last(),
        }
    }

    pub fn push(&mut self, change: RecordMeta) {
        if let KeyHistory::One(first) = self {
            *self = KeyHistory::Many(vec![Run::new(*first)]);
        }
        if let KeyHistory::Many(runs) = self
            && runs.last_mut().and_then(|run| run.push(change)).is_none()
        {
            // Grow manually: `Vec` would jump from one run to four, which most keys never need.
            if runs.len() == runs.capacity() {
                runs.reserve_exact(runs.len().div_ceil(2));
            }
            runs.push(Run::new(change.into()));
        }
    }

    /// Returns the last change at or below a revision. The change can be a tombstone.
    pub fn at(&self, revision: Revision) -> Option<RecordMeta> {
        self.before(RecordId::after(revision))
    }

    /// Returns the last change whose id is below `end`. The change can be a tombstone.
    pub fn before(&self, end: RecordId) -> Option<RecordMeta> {
        let is_visible = |change: &RecordMeta| change.id() < end;
        match self {
            KeyHistory::One(change) => Some(change.unpack()).filter(is_visible),
            KeyHistory::Many(runs) => {
                let id = |run: &Run| RecordId { main: widen(run.first.main), sub: run.first.sub };
                let after = runs.partition_point(|run| id(run) < end);
                runs[..after].last()?.changes().take_while(is_visible).last()
            }
        }
    }

    /// Compacts the history to `revision`: drops the changes that were superseded by then, and any tombstone
    /// below `revision`. Returns `None` if nothing remains. A change at `revision` itself stays, because it
    /// can still be watched.
    pub fn compacted(self, revision: Revision) -> Option<KeyHistory> {
        let visible = self.at(revision).filter(|last| !last.tombstone || last.main == revision);
        let stays = |change: &RecordMeta| change.main > revision || Some(*change) == visible;
        // Compaction calls this once for each dropped record, and only the first call has work to do.
        if self.changes().next().as_ref().is_some_and(stays) {
            return Some(self);
        }
        let mut kept = self.changes().filter(stays);
        let mut history = KeyHistory::One(kept.next()?.into());
        kept.for_each(|change| history.push(change));
        Some(history)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FIRST: RecordMeta =
        RecordMeta { main: 2, create: 2, modified: 2, version: 1, lease: 0, sub: 0, tombstone: false };

    /// Returns a change that can follow `last`. For most `kind`s, it is a plain update of the key's value.
    fn next(last: RecordMeta, kind: u8) -> RecordMeta {
        let main = last.main + if kind == 0 { 1 << 32 } else { 2 };
        let update = RecordMeta { main, modified: main, version: last.version + 1, ..last };
        match kind {
            _ if last.tombstone => RecordMeta { main, create: main, modified: main, ..FIRST },
            1 => RecordMeta::tombstone(RecordId { main, sub: 0 }),
            2 => RecordMeta { lease: main, ..update },
            3 => RecordMeta { sub: last.sub + 1, ..update },
            4 => RecordMeta { create: 2, modified: 2, version: 1 << 47, ..update },
            _ => update,
        }
    }

    fn build(kinds: &[u8]) -> (KeyHistory, Vec<RecordMeta>) {
        let (mut history, mut list) = (KeyHistory::One(FIRST.into()), vec![FIRST]);
        for kind in kinds {
            let change = next(*list.last().unwrap(), *kind);
            history.push(change);
            list.push(change);
        }
        (history, list)
    }

    #[test]
    fn a_single_change_takes_40_bytes_and_an_update_less_than_14() {
        assert_eq!(size_of::<Option<KeyHistory>>(), 40);
        let (KeyHistory::Many(runs), _) = build(&[9; 1000]) else { panic!("expected several changes") };
        assert!(runs.capacity() * size_of::<Run>() < 14 * 1000, "{} runs", runs.capacity());
    }

    proptest! {
        #[test]
        fn a_history_behaves_like_a_list(kinds in prop::collection::vec(0..20u8, 0..40)) {
            let (history, list) = build(&kinds);
            prop_assert_eq!(history.newest(), list.last().copied());
            for revision in list.iter().flat_map(|change| [change.main - 1, change.main, change.main + 1]) {
                let (old, new) = list.split_at(list.partition_point(|change| change.main <= revision));
                prop_assert_eq!(history.at(revision), old.last().copied());
                let visible = old.last().filter(|last| !last.tombstone || last.main == revision);
                let compacted = history.clone().compacted(revision);
                let kept: Vec<_> = compacted.iter().flat_map(KeyHistory::changes).collect();
                prop_assert_eq!(kept, visible.into_iter().chain(new).copied().collect::<Vec<_>>());
            }
        }
    }
}
