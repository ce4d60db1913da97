//! Stands in for keys in sets and maps, so that their memory does not depend on the keys' length.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
};

/// A hash of a key. It has 128 bits, so a collision is practically impossible even among billions of keys.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct KeyId([u64; 2]);

/// Assigns ids to keys. Only the ids from one instance can be compared.
#[derive(Default)]
pub(super) struct KeyIds([RandomState; 2]);

impl KeyIds {
    pub fn of(&self, key: &[u8]) -> KeyId {
        KeyId(self.0.each_ref().map(|hasher| hasher.hash_one(key)))
    }
}

/// A set of keys.
#[derive(Default)]
pub(super) struct KeySet {
    members: HashSet<KeyId>,
    ids: KeyIds,
}

impl KeySet {
    pub fn insert(&mut self, key: &[u8]) {
        self.members.insert(self.ids.of(key));
    }

    pub fn count(&self) -> u64 {
        self.members.len() as u64
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        !self.members.is_empty() && self.members.contains(&self.ids.of(key))
    }
}
