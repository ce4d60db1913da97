//! An in-memory engine for tests and simulated members. It is also the reference that sled must agree with.
//!
//! It does not simulate crashes: data lives as long as the engine. [`super::MemoryGenerations`]
//! keeps an engine when a member restarts within one process.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use parking_lot::RwLock;

use super::{Batch, Engine, EngineError, Pair, Pairs};

#[derive(Default)]
pub struct MemoryEngine {
    pairs: RwLock<BTreeMap<Bytes, Bytes>>,
}

impl Engine for MemoryEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.pairs.read().get(key).cloned())
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        Ok(floor(&self.pairs.read(), key))
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Pairs<'_> {
        Box::new(range(&self.pairs.read(), from, to).map(Ok).collect::<Vec<_>>().into_iter())
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        let mut pairs = self.pairs.write();
        for (key, value) in batch.ops() {
            match value {
                Some(value) => pairs.insert(key.clone(), value.clone()),
                None => pairs.remove(key),
            };
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn size(&self) -> u64 {
        self.pairs.read().iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}

pub(super) fn floor(pairs: &BTreeMap<Bytes, Bytes>, key: &[u8]) -> Option<Pair> {
    let found = pairs.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
    found.map(|(key, value)| (key.clone(), value.clone()))
}

pub(super) fn range<'a>(
    pairs: &'a BTreeMap<Bytes, Bytes>,
    from: &'a [u8],
    to: &'a [u8],
) -> impl Iterator<Item = Pair> + 'a {
    // `BTreeMap::range` panics if the start is after the end.
    let to = to.max(from);
    let found = pairs.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
    found.map(|(key, value)| (key.clone(), value.clone()))
}
