//! A correct store, as a map. It shares no code with Quorate's state machine.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use bytes::Bytes;
use quorate_types::{
    Compare, CompareTarget, Delete, DeleteResult, KeyRange, KeyValue, LeaseId, Op, OpResult, Operator, Put,
    Range, RangeResult, Revision, SortBy, Txn, TxnResult, error::printable,
};

/// Says how an answer is wrong.
type Judgement = Result<(), String>;

#[derive(Default)]
pub struct Model {
    pub pairs: BTreeMap<Bytes, KeyValue>,
    /// The revision that writes get.
    pub revision: Revision,
    pub last_change: Revision,
    revoked: BTreeSet<LeaseId>,
}

impl Model {
    /// Applies a request, and compares its result with the store's answer.
    pub fn apply(&mut self, op: &Op, answer: &OpResult) -> Judgement {
        match (op, answer) {
            (Op::Put(put), OpResult::Put(previous)) => self.put(put, previous.as_ref()),
            (Op::Delete(delete), OpResult::Delete(answer)) => self.delete(delete, answer),
            (Op::Range(range), OpResult::Range(answer)) => self.range(range, answer),
            (Op::Txn(txn), OpResult::Txn(answer)) => self.txn(txn, answer),
            _ => Err("returned the result of another kind of operation".to_owned()),
        }
    }

    pub fn revoke(&mut self, lease: LeaseId) {
        self.revoked.insert(lease);
        self.pairs.retain(|_, pair| pair.lease != lease);
    }

    fn put(&mut self, put: &Put, answer: Option<&KeyValue>) -> Judgement {
        if self.revoked.contains(&put.lease) {
            return Err(format!("attached a key to lease {}, which had been revoked", put.lease));
        }

        let old = self.pairs.get(&put.key);
        let new = KeyValue {
            key: put.key.clone(),
            value: put.value.clone(),
            create_revision: old.map_or(self.revision, |old| old.create_revision),
            mod_revision: self.revision,
            version: old.map_or(1, |old| old.version + 1),
            lease: put.lease,
        };
        let old = self.pairs.insert(put.key.clone(), new);
        same_pair("prev_kv", answer, old.as_ref().filter(|_| put.prev_kv))
    }

    fn delete(&mut self, delete: &Delete, answer: &DeleteResult) -> Judgement {
        let old = self.within(&delete.keys);
        self.pairs.retain(|key, _| !delete.keys.contains(key));

        same("deleted", answer.deleted, old.len() as u64)?;
        same_pairs(&answer.prev_kvs, if delete.prev_kv { &old } else { &[] })
    }

    fn range(&self, range: &Range, answer: &RangeResult) -> Judgement {
        let mut pairs = self.within(&range.keys);
        // The stores differ in whether they count the keys beyond the bounds.
        if !range.has_revision_bounds() {
            same("count", answer.count, pairs.len() as u64)?;
        }
        if range.count_only {
            return same_pairs(&answer.kvs, &[]);
        }

        let is_between = |revision, min, max: Revision| revision >= min && (max == 0 || revision <= max);
        pairs.retain(|pair| is_between(pair.mod_revision, range.min_mod_revision, range.max_mod_revision));
        pairs.retain(|pair| {
            is_between(pair.create_revision, range.min_create_revision, range.max_create_revision)
        });

        // A store may break ties as it likes, so the model follows the answer.
        pairs.sort_by_key(|pair| answer.kvs.iter().position(|kv| kv.key == pair.key).unwrap_or(usize::MAX));
        pairs.sort_by(|one, other| order(range, one, other));

        let limit = if range.limit == 0 { usize::MAX } else { range.limit as usize };
        same("more", answer.more, pairs.len() > limit)?;
        pairs.truncate(limit);

        if range.keys_only {
            // Some releases of etcd leave out the lease too.
            for (pair, answered) in pairs.iter_mut().zip(&answer.kvs) {
                (pair.value, pair.lease) = (Bytes::new(), answered.lease);
            }
        }
        same_pairs(&answer.kvs, &pairs)
    }

    fn txn(&mut self, txn: &Txn, answer: &TxnResult) -> Judgement {
        same("succeeded", answer.succeeded, txn.compares.iter().all(|compare| self.holds(compare)))?;

        let ops = if answer.succeeded { &txn.then_ops } else { &txn.else_ops };
        same("the number of results", answer.results.len(), ops.len())?;
        ops.iter().zip(&answer.results).try_for_each(|(op, result)| self.apply(op, result))
    }

    /// A comparison must hold for each key in its range. A missing key has no value, and its numbers are 0.
    fn holds(&self, compare: &Compare) -> bool {
        let holds_for = |pair: Option<&KeyValue>| {
            let number = |field: fn(&KeyValue) -> u64| pair.map_or(0, field);
            let order = match (&compare.target, pair) {
                (CompareTarget::Value(_), None) => return false,
                (CompareTarget::Value(value), Some(pair)) => pair.value.cmp(value),
                (CompareTarget::Version(version), _) => number(|pair| pair.version).cmp(version),
                (CompareTarget::CreateRevision(revision), _) => {
                    number(|pair| pair.create_revision).cmp(revision)
                }
                (CompareTarget::ModRevision(revision), _) => number(|pair| pair.mod_revision).cmp(revision),
                (CompareTarget::Lease(lease), _) => number(|pair| pair.lease).cmp(lease),
            };
            match compare.operator {
                Operator::Equal => order.is_eq(),
                Operator::NotEqual => order.is_ne(),
                Operator::Greater => order.is_gt(),
                Operator::Less => order.is_lt(),
            }
        };

        let pairs = self.within(&compare.keys);
        if pairs.is_empty() { holds_for(None) } else { pairs.iter().map(Some).all(holds_for) }
    }

    fn within(&self, keys: &KeyRange) -> Vec<KeyValue> {
        self.pairs.values().filter(|pair| keys.contains(&pair.key)).cloned().collect()
    }
}

fn order(range: &Range, one: &KeyValue, other: &KeyValue) -> Ordering {
    let ascending = match range.sort_by {
        SortBy::Key => one.key.cmp(&other.key),
        SortBy::Version => one.version.cmp(&other.version),
        SortBy::CreateRevision => one.create_revision.cmp(&other.create_revision),
        SortBy::ModRevision => one.mod_revision.cmp(&other.mod_revision),
        SortBy::Value => one.value.cmp(&other.value),
    };
    if range.descending { ascending.reverse() } else { ascending }
}

fn same_pairs(answered: &[KeyValue], expected: &[KeyValue]) -> Judgement {
    same("the number of keys", answered.len(), expected.len())?;
    let mut pairs = answered.iter().zip(expected);
    pairs.try_for_each(|(answered, expected)| same_pair("a key", Some(answered), Some(expected)))
}

fn same_pair(field: &str, answered: Option<&KeyValue>, expected: Option<&KeyValue>) -> Judgement {
    if answered == expected {
        return Ok(());
    }
    Err(mismatch(field, describe(answered), describe(expected)))
}

fn same<T: PartialEq + Display>(field: &str, answered: T, expected: T) -> Judgement {
    if answered == expected {
        return Ok(());
    }
    Err(mismatch(field, answered, expected))
}

fn mismatch(field: &str, answered: impl Display, expected: impl Display) -> String {
    format!("returned {answered} for {field}, but the requests before it lead to {expected}")
}

fn describe(pair: Option<&KeyValue>) -> String {
    let Some(KeyValue { key, value, create_revision, mod_revision, version, lease }) = pair else {
        return "nothing".to_owned();
    };
    let (key, value) = (printable(key), printable(value));
    format!(
        "{key} = {value} (version {version}, created at revision {create_revision}, changed at {mod_revision}, lease {lease})"
    )
}
