//! Keeps an import from taking a lock away from a client of Quorate.
//!
//! An imported entry keeps its create revision, which says nothing about its order among the entries that
//! Quorate's own clients have made. It could move ahead of their holder, who would not be told.

use std::collections::HashSet;

use bytes::Bytes;
use quorate_client::{Client, recipes::election};
use quorate_types::{CallOptions, Error, KeyValue, LockKey, Revision, error::printable};

use super::source::Source;

/// The entries of locks and elections that this run has imported.
pub struct Locks<'a> {
    source: &'a Source,
    target: &'a Client,
    /// Whether this run began the import. Otherwise, older entries may come from an earlier run.
    is_first_run: bool,
    imported: HashSet<Bytes>,
}

impl<'a> Locks<'a> {
    pub fn new(source: &'a Source, target: &'a Client, is_first_run: bool) -> Self {
        Locks { source, target, is_first_run, imported: HashSet::new() }
    }

    /// Fails if `pair` is an entry of a lock that a client of Quorate holds.
    pub async fn admit(&mut self, pair: &KeyValue, source_revision: Revision) -> Result<(), Error> {
        let Some(LockKey { name, .. }) = LockKey::of_entry(pair).filter(|key| !key.name.is_empty()) else {
            return Ok(());
        };
        if !self.imported.insert(Bytes::copy_from_slice(&pair.key)) {
            return Ok(());
        }
        let holder = election::leader(self.target, &name, CallOptions::default()).await?.leader;
        let is_unexplained = |holder: &KeyValue| {
            !self.imported.contains(&holder.key)
                && (self.is_first_run || holder.create_revision > source_revision)
        };
        match holder.filter(is_unexplained) {
            Some(holder) if self.source.lease_ttl(holder.lease).await?.is_none() => {
                Err(Error::Invalid(format!(
                    "the lock {} is in use in etcd, and is held in Quorate by {}: release it there, and run the \
                 import again",
                    printable(&name),
                    printable(&holder.key)
                )))
            }
            _ => Ok(()),
        }
    }

    pub fn forget(&mut self, deleted: &Bytes) {
        self.imported.remove(deleted);
    }
}
