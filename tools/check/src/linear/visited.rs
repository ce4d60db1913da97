//! The set of configurations that a search has visited.

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

/// A set of operations that have taken effect.
///
/// Operations take effect roughly in order, so the bitmap starts with full words and ends with
/// empty ones. Only the words in between are compared and stored.
#[derive(Debug)]
pub struct OpSet {
    words: Vec<u64>,
    /// All words before this one are full.
    base: usize,
    /// All words from this one on are empty.
    top: usize,
    hash: u64,
}

impl OpSet {
    /// Creates an empty set for `count` operations.
    pub fn new(count: usize) -> Self {
        OpSet { words: vec![0; count / 64 + 1], base: 0, top: 0, hash: 0 }
    }

    pub fn has(&self, op: usize) -> bool {
        self.words[op / 64] & (1 << (op % 64)) != 0
    }

    /// Adds an operation, or removes it if the set contains it.
    pub fn flip(&mut self, op: usize) {
        let word = op / 64;
        self.words[word] ^= 1 << (op % 64);
        self.hash ^= mix(op as u64 + 1);

        // The window must be as narrow as possible, so that equal sets are stored as equal words.
        self.base = self.base.min(word);
        self.top = self.top.max(word + 1);
        while self.words.get(self.base) == Some(&u64::MAX) {
            self.base += 1;
        }
        while self.top > self.base && self.words[self.top - 1] == 0 {
            self.top -= 1;
        }
    }

    fn window(&self) -> &[u64] {
        &self.words[self.base..self.top.max(self.base)]
    }
}

/// Mixes the bits of a hash (finalizer of splitmix64; Steele, Lea and Flood, 2014).
fn mix(mut x: u64) -> u64 {
    x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// A pass-through hasher for keys that are already hashes.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.0 = self.0.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// The visited configurations. Each consists of a state and the set of operations that have taken effect.
#[derive(Default)]
pub struct Visited {
    first: HashMap<u64, u32, BuildHasherDefault<IdentityHasher>>,
    entries: Vec<Entry>,
    words: Vec<u64>,
}

struct Entry {
    /// Index of the next entry with the same hash, plus 1. 0 if there is none.
    next: u32,
    len: u32,
    start: u64,
}

/// Approximate size of an entry without its data in `words`, including its share of a hash map that is half
/// full.
const ENTRY_BYTES: usize = size_of::<Entry>() + 2 * (size_of::<(u64, u32)>() + 1);

impl Visited {
    /// Adds a configuration. Returns whether it is new.
    pub fn insert(&mut self, taken: &OpSet, open: &OpSet, state: u32) -> bool {
        let hash = taken.hash ^ open.hash.rotate_left(32) ^ mix(!u64::from(state));
        let head = [
            u64::from(state) << 32 | taken.base as u64,
            (open.base as u64) << 32 | open.window().len() as u64,
        ];
        let parts = || head.iter().chain(taken.window()).chain(open.window());

        // Different configurations can share a hash. Mistaking one for another could report a false violation, so the
        // words are compared too.
        let known = self.first.get(&hash).copied().unwrap_or(0);
        let mut at = known;
        while let Some(entry) = self.entries.get((at as usize).wrapping_sub(1)) {
            let words = &self.words[entry.start as usize..][..entry.len as usize];
            if words.iter().eq(parts()) {
                return false;
            }
            at = entry.next;
        }

        let start = self.words.len();
        self.words.extend(head.iter().chain(taken.window()).chain(open.window()));
        let len = (self.words.len() - start) as u32;
        self.entries.push(Entry { next: known, len, start: start as u64 });
        self.first.insert(hash, self.entries.len() as u32);
        true
    }

    /// Returns the approximate memory use, in bytes.
    pub fn bytes(&self) -> u64 {
        (self.words.capacity() * 8 + self.entries.capacity() * ENTRY_BYTES) as u64
    }
}
