//! A B-tree of keys that counts a range, and finds its recent keys, without visiting the others.
//!
//! Each node knows how many keys are below it, and the newest revision at which one of them entered the tree. The
//! [index](super) has one tree for the keys that exist, and one for those that are deleted. A delete moves a key from the
//! first to the second, and so never makes the index grow.

use std::{
    iter, mem,
    ops::{Bound, RangeInclusive},
};

use quorate_types::Revision;

use super::Slot;
use crate::state::format::block::RecordId;

/// A node is split in half when it reaches this many items.
const NODE_ITEMS_MAX: usize = 64;

/// A node with fewer items is merged with a neighbour, unless it is the root.
const NODE_ITEMS_MIN: usize = 24;

/// A node's lists grow and shrink by this many elements. If they doubled, as a `Vec` does, a key could take more than
/// [`ENTRY_BYTES`](super::ENTRY_BYTES).
const CAPACITY_STEP: usize = 8;

/// A search skips this many items of a node at a time, before it compares single ones.
const STRIDE: usize = 8;

/// The start and the end of a range of keys. The range is empty if they are inverted.
pub(crate) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The order in which an iterator visits keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

/// A key, with the change that has put it into the tree. The fields of that [`RecordId`] are inlined to save their padding.
pub(super) struct Item {
    pub key: Box<[u8]>,
    pub slot: Slot,
    main: Revision,
    sub: u32,
}

impl Item {
    pub fn change(&self) -> RecordId {
        RecordId { main: self.main, sub: self.sub }
    }
}

/// A tree, or one of its nodes with all that is below it.
#[derive(Default)]
pub(super) struct Tree {
    /// The node's own items, sorted by key.
    items: Vec<Item>,
    /// The subtrees before, between and after the items. A leaf has none.
    children: Vec<Tree>,
    /// The number of items here and below.
    len: usize,
    /// The highest revision of those items.
    newest: Revision,
}

impl Tree {
    fn new(items: Vec<Item>, children: Vec<Tree>) -> Tree {
        let len = items.len() + children.iter().map(Tree::len).sum::<usize>();
        let mut node = Tree { items: fitted(items), children: fitted(children), len, newest: 0 };
        node.newest = node.revisions().max().unwrap_or(0);
        node
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, key: &[u8]) -> Option<&Item> {
        match self.search(key) {
            Ok(at) => Some(&self.items[at]),
            Err(at) => self.children.get(at)?.get(key),
        }
    }

    /// Returns the number of keys within `bounds`.
    pub fn count(&self, bounds: Bounds) -> usize {
        let up_to_end = self.count_first(&|key| precedes_end(key, bounds));
        up_to_end.saturating_sub(self.count_first(&|key| precedes_start(key, bounds)))
    }

    /// Counts the keys up to the first one for which `precedes` is false.
    fn count_first(&self, precedes: &impl Fn(&[u8]) -> bool) -> usize {
        let at = self.position(precedes);
        let Some(child) = self.children.get(at) else { return at };
        at + self.children[..at].iter().map(Tree::len).sum::<usize>() + child.count_first(precedes)
    }

    /// Iterates over the keys within `bounds` that entered the tree at revision `since` or later.
    pub fn range<'a>(
        &'a self,
        bounds: Bounds<'a>,
        since: Revision,
        order: Order,
    ) -> impl Iterator<Item = &'a Item> {
        let enter = move |node: &'a Tree| (node.newest >= since).then(|| (node, node.places(bounds)));
        let mut path = Vec::from_iter(enter(self));

        iter::from_fn(move || {
            loop {
                let (node, places) = path.last_mut()?;
                let node: &'a Tree = node;
                let place = if order == Order::Ascending { places.next() } else { places.next_back() };

                match place {
                    None => drop(path.pop()),
                    Some(place) if place % 2 == 0 => {
                        path.extend(node.children.get(place / 2).and_then(enter))
                    }
                    Some(place) if node.items[place / 2].main >= since => {
                        return Some(&node.items[place / 2]);
                    }
                    Some(_) => {}
                }
            }
        })
    }

    /// Returns the places of this node that `bounds` covers. Child N has the place 2N, and item N follows it.
    fn places(&self, bounds: Bounds) -> RangeInclusive<usize> {
        let first = self.position(|key| precedes_start(key, bounds));
        let last = self.position(|key| precedes_end(key, bounds));
        2 * first..=2 * last
    }

    /// Adds a key, which must not be in the tree.
    pub fn insert(&mut self, key: Box<[u8]>, slot: Slot, change: RecordId) {
        self.insert_below(Item { key, slot, main: change.main, sub: change.sub });

        if self.items.len() >= NODE_ITEMS_MAX {
            let (lower, middle, upper) = mem::take(self).halve();
            *self = Tree::new(vec![middle], vec![lower, upper]);
        }
    }

    fn insert_below(&mut self, item: Item) {
        self.len += 1;
        self.newest = self.newest.max(item.main);

        let found = self.search(&item.key);
        debug_assert!(found.is_err(), "a key is in the tree only once");
        let (Ok(at) | Err(at)) = found;

        match self.children.get_mut(at) {
            None => insert_at(&mut self.items, at, item),
            Some(child) => {
                child.insert_below(item);
                self.split_if_full(at);
            }
        }
    }

    /// Removes a key, and returns it so that the caller can reuse its allocation.
    pub fn remove(&mut self, key: &[u8]) -> Option<Box<[u8]>> {
        let removed = self.remove_below(Some(key))?;

        if self.items.is_empty() {
            *self = self.children.pop().unwrap_or_default();
        }
        Some(removed.key)
    }

    /// Removes `key`, or the greatest key if that is `None`.
    fn remove_below(&mut self, key: Option<&[u8]>) -> Option<Item> {
        let is_leaf = self.children.is_empty();
        let found = match key {
            Some(key) => self.search(key),
            None if is_leaf => Ok(self.items.len().checked_sub(1)?),
            None => Err(self.items.len()),
        };

        let removed = match found {
            Ok(at) if is_leaf => remove_at(&mut self.items, at),
            Ok(at) => {
                let predecessor = self.children[at].remove_below(None)?;
                mem::replace(&mut self.items[at], predecessor)
            }
            Err(at) => self.children.get_mut(at)?.remove_below(key)?,
        };

        let (Ok(at) | Err(at)) = found;
        if self.children.get(at).is_some_and(|child| child.items.len() < NODE_ITEMS_MIN) {
            self.merge_with_next(at.saturating_sub(1));
        }

        self.len -= 1;
        if removed.main == self.newest && !self.revisions().any(|revision| revision == removed.main) {
            self.newest = self.revisions().max().unwrap_or(0);
        }
        Some(removed)
    }

    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let at = self.position(|other| other < key);
        if self.items.get(at).is_some_and(|item| *item.key == *key) { Ok(at) } else { Err(at) }
    }

    /// Returns the position of the first item for whose key `precedes` is false.
    ///
    /// A binary search is several times slower in a large tree, because it waits for each of its cache misses. In a linear
    /// search, the processor loads the next keys meanwhile.
    fn position(&self, precedes: impl Fn(&[u8]) -> bool) -> usize {
        let (strides, _) = self.items.as_chunks::<STRIDE>();
        let skipped = STRIDE * strides.iter().take_while(|items| precedes(&items[STRIDE - 1].key)).count();
        skipped + self.items[skipped..].iter().take_while(|item| precedes(&item.key)).count()
    }

    /// Iterates over the revisions of the node's items, and the newest one of each child.
    fn revisions(&self) -> impl Iterator<Item = Revision> {
        self.items.iter().map(|item| item.main).chain(self.children.iter().map(|child| child.newest))
    }

    /// Splits the child at this position if it has too many items.
    fn split_if_full(&mut self, at: usize) {
        if self.children[at].items.len() < NODE_ITEMS_MAX {
            return;
        }

        let (lower, middle, upper) = mem::take(&mut self.children[at]).halve();
        self.children[at] = lower;
        insert_at(&mut self.items, at, middle);
        insert_at(&mut self.children, at + 1, upper);
    }

    /// Merges the child at this position with the next one. If they have too many items together, they share them evenly.
    fn merge_with_next(&mut self, at: usize) {
        let Tree { mut items, mut children, .. } = mem::take(&mut self.children[at]);
        let upper = remove_at(&mut self.children, at + 1);

        items.push(remove_at(&mut self.items, at));
        items.extend(upper.items);
        children.extend(upper.children);

        self.children[at] = Tree::new(items, children);
        self.split_if_full(at);
    }

    /// Returns the lower half of this node, its middle item, and its upper half.
    fn halve(self) -> (Tree, Item, Tree) {
        let Tree { mut items, mut children, .. } = self;
        let half = items.len() / 2;

        let upper = Tree::new(items.split_off(half + 1), children.split_off(children.len().min(half + 1)));
        let middle = items.remove(half);
        (Tree::new(items, children), middle, upper)
    }
}

fn precedes_start(key: &[u8], (start, _): Bounds) -> bool {
    match start {
        Bound::Included(start) => key < start,
        Bound::Excluded(start) => key <= start,
        Bound::Unbounded => false,
    }
}

fn precedes_end(key: &[u8], (_, end): Bounds) -> bool {
    match end {
        Bound::Included(end) => key <= end,
        Bound::Excluded(end) => key < end,
        Bound::Unbounded => true,
    }
}

fn insert_at<T>(list: &mut Vec<T>, at: usize, element: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(CAPACITY_STEP);
    }
    list.insert(at, element);
}

fn remove_at<T>(list: &mut Vec<T>, at: usize) -> T {
    let removed = list.remove(at);
    if list.capacity() - list.len() > CAPACITY_STEP {
        *list = fitted(mem::take(list));
    }
    removed
}

/// Moves a list into the smallest allocation that holds it. `shrink_to` would free nothing, because mimalloc keeps a block
/// that is still half used.
fn fitted<T>(list: Vec<T>) -> Vec<T> {
    let mut fitted = Vec::with_capacity(list.len().next_multiple_of(CAPACITY_STEP));
    fitted.extend(list);
    fitted
}

#[cfg(test)]
mod tests;
