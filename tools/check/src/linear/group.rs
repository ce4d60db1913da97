//! Finds keys that must be checked together, because transactions or range reads span them.

use std::collections::BTreeMap;

use super::set::Elements;
use crate::{
    append, effect,
    history::{Action, Outcome},
    index::{Index, Key},
};

/// Returns the groups of keys that are used together and that no other part of the checker covers.
///
/// The result is empty if answers contain revisions: tier T1 then checks all keys together. Groups of
/// lists are left to tier T3, and groups of write-once keys to [`Elements`].
pub fn groups(index: &Index<'_>, elements: &Elements<'_, '_>) -> Vec<Vec<Key>> {
    if index.has_revisions {
        return vec![];
    }

    // An operation takes effect on all its keys at once, so their orders cannot be chosen separately.
    let mut sets = DisjointSets { parents: (0..index.len() as Key).collect() };
    let operations = index.history.operations.iter();
    let operations = operations.filter(|one| !matches!(one.outcome, Outcome::Fail(_)));
    for operation in operations.filter(|operation| index.is_real_time(operation)) {
        let mut last = None;
        let mut join = |key: Key| {
            if index.is_known(key)
                && let Some(last) = last.replace(key)
            {
                sets.join(last, key);
            }
        };

        match &operation.action {
            Action::Range { prefix, found: Some(_) } => index.with_prefix(prefix).for_each(join),
            Action::Txn { .. } => effect::keys(&operation.action, |key| join(index.key(key))),
            _ => {}
        }
    }

    let changed = append::keys_with_other_writes(index.history);
    let is_list = |key: &Key| index.lists[*key as usize] && !changed.contains(index.name(*key));
    let is_judged = |keys: &[Key]| {
        // Among lists, a key that is never written is an empty list.
        let has_list = keys.iter().any(is_list);
        keys.iter().all(|key| elements.has(*key) || is_list(key) || has_list && !index.owned[*key as usize])
    };

    let mut groups = sets.groups();
    groups.retain(|keys| keys.len() > 1 && !is_judged(keys));
    groups
}

/// A partition of all keys.
struct DisjointSets {
    /// The parent of each key. The representative of a set is its own parent.
    parents: Vec<Key>,
}

impl DisjointSets {
    fn find(&mut self, mut key: Key) -> Key {
        while self.parents[key as usize] != key {
            let parent = self.parents[key as usize];
            self.parents[key as usize] = self.parents[parent as usize];
            key = parent;
        }
        key
    }

    fn join(&mut self, one: Key, other: Key) {
        let (one, other) = (self.find(one), self.find(other));
        self.parents[one as usize] = other;
    }

    fn groups(mut self) -> Vec<Vec<Key>> {
        let mut groups: BTreeMap<Key, Vec<Key>> = BTreeMap::new();
        for key in 0..self.parents.len() as Key {
            groups.entry(self.find(key)).or_default().push(key);
        }
        groups.into_values().collect()
    }
}
