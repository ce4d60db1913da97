//! Finds the synced subscriptions that match a key, without checking each of them.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use quorate_types::KeyRange;

use super::subscription::Subscription;

/// Subscriptions by id, so that removing one of many that watch the same key needs no search.
type Subscriptions = BTreeMap<u64, Arc<Subscription>>;

/// The synced subscriptions by key range. A lookup costs one hash of the key, one hash per distinct *length*
/// of a watched prefix, and one comparison per subscription to any other kind of range. Ranges of that last
/// kind are rare.
#[derive(Default)]
pub struct Index {
    keys: HashMap<Bytes, Subscriptions>,
    prefixes: BTreeMap<usize, HashMap<Bytes, Subscriptions>>,
    ranges: Subscriptions,
}

/// Selects the map that holds the subscriptions to a key range.
enum Kind {
    Key(Bytes),
    Prefix(Bytes),
    Range,
}

impl Kind {
    fn of(keys: &KeyRange) -> Kind {
        if let Some(key) = keys.single() {
            return Kind::Key(key.clone());
        }

        let is_prefix = KeyRange::prefix(keys.start.clone()) == *keys;
        if is_prefix { Kind::Prefix(keys.start.clone()) } else { Kind::Range }
    }
}

impl Index {
    pub fn insert(&mut self, subscription: Arc<Subscription>) {
        let subscriptions = match Kind::of(&subscription.watch.keys) {
            Kind::Key(key) => self.keys.entry(key).or_default(),
            Kind::Prefix(prefix) => self.prefixes.entry(prefix.len()).or_default().entry(prefix).or_default(),
            Kind::Range => &mut self.ranges,
        };
        subscriptions.insert(subscription.id, subscription);
    }

    /// Removes a subscription, if the index contains it.
    pub fn remove(&mut self, subscription: &Subscription) {
        match Kind::of(&subscription.watch.keys) {
            Kind::Key(key) => remove_from(&mut self.keys, &key, subscription.id),
            Kind::Prefix(prefix) => {
                let Some(of_length) = self.prefixes.get_mut(&prefix.len()) else { return };
                remove_from(of_length, &prefix, subscription.id);
                if of_length.is_empty() {
                    self.prefixes.remove(&prefix.len());
                }
            }
            Kind::Range => drop(self.ranges.remove(&subscription.id)),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty() && self.ranges.is_empty()
    }

    /// Returns the subscriptions whose range contains `key`.
    pub fn matching<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Arc<Subscription>> {
        let exact = self.keys.get(key).into_iter();
        let prefixes = self.prefixes.range(..=key.len());
        let prefixes = prefixes.filter_map(|(length, of_length)| of_length.get(&key[..*length]));
        let ranges = self.ranges.values().filter(|subscription| subscription.watch.keys.contains(key));

        exact.chain(prefixes).flat_map(Subscriptions::values).chain(ranges)
    }

    /// Returns the number of hashes and comparisons that prefixes and ranges add to each lookup.
    pub fn lookup_steps(&self) -> usize {
        self.prefixes.len() + self.ranges.len()
    }

    /// Returns all subscriptions, ordered by id.
    pub fn all(&self) -> Vec<Arc<Subscription>> {
        let prefixes = self.prefixes.values().flat_map(HashMap::values);
        let maps = self.keys.values().chain(prefixes).chain([&self.ranges]);
        let mut all: Vec<_> = maps.flat_map(Subscriptions::values).cloned().collect();
        all.sort_unstable_by_key(|subscription| subscription.id);
        all
    }

    /// Empties the index and returns its subscriptions, ordered by id.
    pub fn drain(&mut self) -> Vec<Arc<Subscription>> {
        std::mem::take(self).all()
    }
}

fn remove_from(map: &mut HashMap<Bytes, Subscriptions>, key: &Bytes, id: u64) {
    let Some(subscriptions) = map.get_mut(key) else { return };
    subscriptions.remove(&id);
    if subscriptions.is_empty() {
        map.remove(key);
    }
}
