//! Makes up requests that Quorate and etcd both accept, and answer alike.

use std::ops;

use bytes::Bytes;
use quorate_types::{
    Compare, CompareTarget, Delete, KeyRange, LeaseId, Op, Operator, Put, Range, Revision, SortBy, Txn,
};
use rand::{RngExt, rngs::SmallRng, seq::IndexedRandom};

use super::KEYS;

/// The keys in order, and one that ends the last range. Some are prefixes of others, and one is not text.
const NAMES: [&[u8]; KEYS + 1] = [b"a", b"a/b", b"ab", b"b", b"b\xff", b"c"];

/// The values are few, so that comparisons often hold, and a put often repeats the stored value.
const VALUES: [&[u8]; 5] = [b"", b"1", b"10", b"2", b"\0\xff"];

/// The positions of some neighbouring keys in [`NAMES`].
type Span = ops::Range<usize>;

pub struct Draw<'a> {
    pub rng: &'a mut SmallRng,
    pub prefix: &'a str,
    /// The client's lease, or 0.
    pub lease: LeaseId,
    /// The revisions of the round's answers so far.
    pub revisions: Vec<Revision>,
}

impl Draw<'_> {
    pub fn request(&mut self) -> Op {
        match self.rng.random_range(0..10) {
            0..3 => Op::Txn(self.txn(0..KEYS, true)),
            3 => Op::Range(Range { revision: self.revision(), ..self.range() }),
            _ => self.plain(0..KEYS),
        }
    }

    /// Returns one of the requests that stores tend to batch or cache.
    pub fn on_one_key(&mut self) -> Op {
        let key = self.key(0);
        match self.rng.random_range(0..10) {
            0..4 => Op::get(key),
            4..7 => Op::Put(self.put(0..1)),
            7 => Op::delete(key),
            _ => {
                let compare = self.pick(&[Compare::missing(key.clone()), Compare::value(key, VALUES[1])]);
                let put = Op::Put(self.put(0..1));
                Op::Txn(Txn { compares: vec![compare], then_ops: vec![put], else_ops: vec![] })
            }
        }
    }

    fn plain(&mut self, writable: Span) -> Op {
        match self.rng.random_range(0..8) {
            0..4 => Op::Put(self.put(writable)),
            4 => Op::Delete(Delete { keys: self.keys(writable), prev_kv: self.rng.random() }),
            _ => Op::Range(self.range()),
        }
    }

    pub fn put(&mut self, writable: Span) -> Put {
        let position = self.rng.random_range(writable);
        let (value, lease) = (self.pick(&VALUES).into(), self.pick(&[0, self.lease]));
        Put { key: self.key(position), value, lease, prev_kv: self.rng.random() }
    }

    fn range(&mut self) -> Range {
        let keys =
            if self.rng.random() { self.keys(0..KEYS) } else { KeyRange::prefix(self.prefix.to_owned()) };
        let mut range = Range::new(keys);
        match self.rng.random_range(0..12) {
            0 => return Range { count_only: true, ..range },
            1 => range.keys_only = true,
            2 => range.min_mod_revision = self.revision(),
            3 => range.max_mod_revision = self.revision(),
            4 => range.min_create_revision = self.revision(),
            5 => range.max_create_revision = self.revision(),
            _ => {}
        }

        range.limit = self.pick(&[0, 0, 1, 2]);
        if self.rng.random() {
            range.sort_by = self.pick(&[
                SortBy::Key,
                SortBy::Version,
                SortBy::CreateRevision,
                SortBy::ModRevision,
                SortBy::Value,
            ]);
            range.descending = self.rng.random();
        }
        range
    }

    fn txn(&mut self, writable: Span, may_nest: bool) -> Txn {
        Txn {
            compares: (0..self.pick(&[0, 1, 1, 1, 2, 3])).map(|_| self.compare()).collect(),
            then_ops: self.branch(writable.clone(), may_nest),
            else_ops: if self.rng.random_ratio(3, 4) { self.branch(writable, may_nest) } else { Vec::new() },
        }
    }

    /// Returns at least one operation. Each may write its own share of the keys, as a branch writes no key twice.
    fn branch(&mut self, mut writable: Span, may_nest: bool) -> Vec<Op> {
        let mut ops = Vec::new();
        while !writable.is_empty() {
            let share = writable.start..self.rng.random_range(writable.clone()) + 1;
            writable.start = share.end;

            // Only Quorate's nested comparisons see the writes before them, so there must be none.
            let nests = may_nest && ops.is_empty() && self.rng.random_ratio(1, 4);
            ops.push(if nests { Op::Txn(self.txn(share, false)) } else { self.plain(share) });
        }
        ops
    }

    fn compare(&mut self) -> Compare {
        let target = match self.rng.random_range(0..5) {
            0 => CompareTarget::Value(self.pick(&VALUES).into()),
            1 => CompareTarget::Version(self.rng.random_range(0..4)),
            2 => CompareTarget::CreateRevision(self.revision()),
            3 => CompareTarget::ModRevision(self.revision()),
            _ => CompareTarget::Lease(self.pick(&[0, self.lease])),
        };
        let operator = self.pick(&[Operator::Equal, Operator::NotEqual, Operator::Greater, Operator::Less]);
        Compare { keys: self.keys(0..KEYS), operator, target }
    }

    /// Returns one key or a range of keys.
    fn keys(&mut self, within: Span) -> KeyRange {
        let first = self.rng.random_range(within.clone());
        if self.rng.random() {
            return KeyRange::key(self.key(first));
        }
        let last = self.rng.random_range(first..within.end);
        KeyRange::interval(self.key(first), Some(self.key(last + 1)))
    }

    fn key(&self, position: usize) -> Bytes {
        [self.prefix.as_bytes(), NAMES[position]].concat().into()
    }

    /// Returns a recent revision, which some key probably has.
    fn revision(&mut self) -> Revision {
        let recent = &self.revisions[self.revisions.len().saturating_sub(2 * KEYS)..];
        recent.choose(self.rng).copied().unwrap_or(0)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())].clone()
    }
}
