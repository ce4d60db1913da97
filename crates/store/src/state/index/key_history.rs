//! The changes to one key, as the index keeps them in memory.
//!
//! Most of a change's metadata follows from the change before it. So the changes are stored in [runs](super::run), at
//! 5 to 10 bytes each instead of 40.

use quorate_types::Revision;

use super::run::{Packed, Run};
use crate::state::format::block::{RecordId, RecordMeta};

/// The changes to one key, in order. Never empty.
#[derive(Clone, Debug)]
pub(crate) enum KeyHistory {
    One(Packed),
    Many(Vec<Run>),
}

impl KeyHistory {
    pub fn changes(&self) -> impl Iterator<Item = RecordMeta> {
        self.changes_from(RecordId::default())
    }

    /// Iterates over the changes whose id is `first` or higher.
    pub fn changes_from(&self, first: RecordId) -> impl Iterator<Item = RecordMeta> {
        let (one, runs) = match self {
            KeyHistory::One(change) => (Some(change.unpack()), &[][..]),
            KeyHistory::Many(runs) => (None, &runs[..]),
        };
        let skipped = runs.partition_point(|run| run.first_id() <= first).saturating_sub(1);

        let changes = one.into_iter().chain(runs[skipped..].iter().flat_map(Run::changes));
        changes.skip_while(move |change| change.id() < first)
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
            && !runs.last_mut().is_some_and(|run| run.push(change))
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
                let after = runs.partition_point(|run| run.first_id() < end);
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
            2 => RecordMeta { lease: u64::MAX - main, ..update },
            3 => RecordMeta { sub: last.sub + 1, main: last.main, modified: last.main, ..update },
            4 => RecordMeta { create: 2, modified: 2, version: 1 << 47, ..update },
            5 => RecordMeta { sub: 3_999_999, lease: 0, ..update },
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

    #[test]
    fn a_first_update_or_a_deletion_with_its_undo_takes_one_run() {
        let put = RecordMeta { sub: 127, lease: u64::MAX, ..FIRST };
        // A restore advances the revision by about this much.
        let main = 1 << 46;
        let tombstone = RecordMeta::tombstone(RecordId { main, sub: 3_999_999 });
        let later = RecordMeta { main: main + 5000, create: main + 5000, modified: main + 5000, ..put };

        let update = RecordMeta { create: 2, version: 2, sub: 0, ..later };
        let new_lease = RecordMeta { lease: u64::MAX - 1, ..update };
        let without_lease = RecordMeta { lease: 0, ..later };
        for changes in [vec![update], vec![new_lease], vec![tombstone, without_lease]] {
            let mut history = KeyHistory::One(put.into());
            changes.iter().for_each(|change| history.push(*change));
            assert_eq!(history.heap_bytes(), 64, "{changes:?}");
            assert!(history.changes().skip(1).eq(changes));
        }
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
