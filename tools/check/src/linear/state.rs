//! Search states, each of which assigns a value to every key.

use std::collections::HashMap;

/// Identifies a state, that is, the values of all keys in a projection. Equal states have equal
/// ids. If there is only one key, the state id is the id of that key's value.
pub type StateId = u32;

/// The states that a search has reached.
///
/// A state is a binary tree with the values as its leaves. States share their subtrees, so changing
/// one of `n` keys takes `O(log n)` time and memory.
#[derive(Debug)]
pub struct States {
    /// Number of levels above the leaves.
    depth: u32,
    /// The two subtrees of each tree. At the lowest level, these are values.
    trees: Vec<(u32, u32)>,
    ids: HashMap<(u32, u32), u32>,
}

/// Approximate size of a tree node, including its share of a hash map that is half full.
const TREE_BYTES: usize = size_of::<(u32, u32)>() + 2 * (size_of::<((u32, u32), u32)>() + 1);

impl States {
    pub fn new(keys: usize) -> Self {
        let depth = keys.next_power_of_two().trailing_zeros();
        States { depth, trees: vec![], ids: HashMap::new() }
    }

    /// Returns the state in which all keys are missing. The value id of a missing key is its position.
    pub fn first(&mut self) -> StateId {
        self.count_up(self.depth, 0)
    }

    fn count_up(&mut self, depth: u32, from: u32) -> u32 {
        let Some(below) = depth.checked_sub(1) else { return from };
        let left = self.count_up(below, from);
        let right = self.count_up(below, from + (1 << below));
        self.tree((left, right))
    }

    fn tree(&mut self, children: (u32, u32)) -> u32 {
        *self.ids.entry(children).or_insert_with(|| {
            self.trees.push(children);
            self.trees.len() as u32 - 1
        })
    }

    /// Returns the value of a key.
    pub fn get(&self, state: StateId, key: u32) -> u32 {
        (0..self.depth).rev().fold(state, |tree, level| {
            let (left, right) = self.trees[tree as usize];
            if key >> level & 1 == 0 { left } else { right }
        })
    }

    /// Returns the state after one key has changed.
    pub fn set(&mut self, state: StateId, key: u32, value: u32) -> StateId {
        self.replace(self.depth, state, key, value)
    }

    fn replace(&mut self, depth: u32, tree: u32, key: u32, value: u32) -> u32 {
        let Some(below) = depth.checked_sub(1) else { return value };
        let (left, right) = self.trees[tree as usize];
        let children = match key >> below & 1 {
            0 => (self.replace(below, left, key, value), right),
            _ => (left, self.replace(below, right, key, value)),
        };
        self.tree(children)
    }

    /// Returns the approximate memory use, in bytes.
    pub fn bytes(&self) -> u64 {
        (self.trees.capacity() * TREE_BYTES) as u64
    }
}
