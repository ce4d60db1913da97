use std::{
    cell::Cell,
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
};

use proptest::prelude::*;

use super::{super::ENTRY_BYTES, *};

/// Enough keys for a tree with three levels.
const KEYS: u32 = 6000;

fn key(number: u32) -> Box<[u8]> {
    number.to_be_bytes().into()
}

fn at(main: Revision) -> RecordId {
    RecordId { main, sub: 7 }
}

fn filled(numbers: impl Iterator<Item = u32>) -> Tree {
    let mut tree = Tree::default();
    for number in numbers {
        tree.insert(key(number), Slot(number), at(5));
    }
    tree
}

/// Returns all numbers below [`KEYS`], in an order that spreads them over the nodes.
fn scattered() -> impl Iterator<Item = u32> {
    (0..KEYS).map(|number| number * 1237 % KEYS)
}

/// Asserts that all nodes have an allowed size and exact summaries, and all leaves the same depth. Returns the height.
fn check(node: &Tree) -> usize {
    let items: Vec<_> = node.range((Unbounded, Unbounded), 0, Order::Ascending).collect();
    assert_eq!(node.len, items.len());
    assert_eq!(node.newest, items.iter().map(|item| item.main).max().unwrap_or(0));
    assert!(node.items.len() < NODE_ITEMS_MAX);

    let Some(first) = node.children.first() else { return 1 };
    assert_eq!(node.children.len(), node.items.len() + 1);

    let height = check(first);
    assert!(node.children.iter().all(|child| child.items.len() >= NODE_ITEMS_MIN));
    assert!(node.children[1..].iter().all(|child| check(child) == height));
    height + 1
}

/// Returns the memory of the nodes, without that of the keys.
fn bytes(node: &Tree) -> usize {
    let own = node.items.capacity() * size_of::<Item>() + node.children.capacity() * size_of::<Tree>();
    own + node.children.iter().map(bytes).sum::<usize>()
}

#[test]
fn a_key_fits_the_estimate_for_an_entry_in_any_order_of_inserts_and_removals() {
    for mut tree in [filled(0..KEYS), filled((0..KEYS).rev()), filled(scattered())] {
        assert_eq!(check(&tree), 3);

        for number in scattered().take(KEYS as usize - 200) {
            if number % 10 == 0 {
                assert!(
                    bytes(&tree) <= tree.len() * (ENTRY_BYTES - 4),
                    "{} for {}",
                    bytes(&tree),
                    tree.len()
                );
            }
            tree.remove(&key(number));
        }
        assert_eq!(check(&tree), 2);
    }
}

#[test]
fn a_count_compares_few_keys() {
    let (tree, compared) = (filled(0..KEYS), Cell::new(0));
    let count = tree.count_first(&|other| {
        compared.set(compared.get() + 1);
        *other < *key(4321)
    });

    assert_eq!(count, 4321);
    assert!(compared.get() <= 3 * 2 * STRIDE, "{compared:?}");
}

#[test]
fn a_range_of_recent_keys_enters_no_older_node() {
    let mut tree = filled(0..KEYS);
    tree.insert(key(KEYS), Slot(KEYS), at(6));

    // The range would yield this key if it entered its leaf.
    tree.children[0].children[0].items[0].main = 6;

    let recent = tree.range((Unbounded, Unbounded), 6, Order::Ascending);
    assert_eq!(Vec::from_iter(recent.map(|item| item.slot.0)), [KEYS]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Each step inserts or removes many keys, so that nodes of every level are both split and merged.
    #[test]
    fn it_agrees_with_a_plain_map(
        steps in prop::collection::vec((any::<bool>(), 0..KEYS, 1..KEYS, 1..4usize), 1..10),
        ranges in prop::collection::vec((0..KEYS, 0..KEYS, 0..10u64), 3),
    ) {
        let (mut tree, mut model) = (Tree::default(), BTreeMap::new());
        for (revision, (inserts, first, count, stride)) in (0..).zip(steps) {
            for number in (first..first + count).step_by(stride).map(|number| number % KEYS) {
                let found = tree.get(&key(number)).map(|item| (item.slot, item.change()));
                prop_assert_eq!(found, model.get(&number).map(|main| (Slot(number), at(*main))));

                if !inserts {
                    prop_assert_eq!(tree.remove(&key(number)), model.remove(&number).map(|_| key(number)));
                } else if found.is_none() {
                    tree.insert(key(number), Slot(number), at(revision));
                    model.insert(number, revision);
                }
            }
            check(&tree);

            for &(start, end, since) in &ranges {
                let (low, high) = (key(start), key(end));
                let included = ((Included(&*low), Included(&*high)), start..end + 1);
                let excluded = ((Excluded(&*low), Excluded(&*high)), start + 1..end);

                for (bounds, numbers) in [included, excluded] {
                    let within = model.iter().filter(|(number, _)| numbers.contains(*number));
                    prop_assert_eq!(tree.count(bounds), within.clone().count());

                    let recent = within.filter(|(_, main)| **main >= since).map(|(number, _)| *number);
                    let found = |order| tree.range(bounds, since, order).map(|item| item.slot.0);
                    prop_assert!(found(Order::Ascending).eq(recent.clone()));
                    prop_assert!(found(Order::Descending).eq(recent.rev()));
                }
            }
        }
    }
}
