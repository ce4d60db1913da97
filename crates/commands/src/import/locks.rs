//! Keeps an import from taking a lock away from a client of Quorate.
//!
//! An imported entry keeps its create revision, which says nothing about its order among the entries that
//! Quorate's own clients have made. It could move ahead of their holder, who would not be told.

use std::collections::HashSet;

use bytes::Bytes;
use quorate_client::{Client, recipes::election};
use quorate_types::{CallOptions, Error, KeyValue, LockKey, error::printable};

use super::{Stop, source::SourceCluster};

/// The entries of locks and elections that this run has imported.
pub struct Locks<'a> {
    source: &'a SourceCluster,
    target: &'a Client,
    imported: HashSet<Bytes>,
}

impl<'a> Locks<'a> {
    pub fn new(source: &'a SourceCluster, target: &'a Client) -> Self {
        Locks { source, target, imported: HashSet::new() }
    }

    /// Fails if `pair` is an entry of a lock that a client of Quorate holds. `is_imported` recognizes the
    /// entries of earlier runs.
    pub async fn admit(
        &mut self,
        pair: &KeyValue,
        is_imported: impl Fn(&KeyValue) -> bool,
    ) -> Result<(), Stop> {
        let Some(LockKey { name, .. }) = LockKey::of_possible_entry(pair).filter(|key| !key.name.is_empty())
        else {
            return Ok(());
        };
        if self.imported.contains(&pair.key) {
            return Ok(());
        }
        let holder = election::leader(self.target, &name, CallOptions::default()).await?.leader;
        let is_unexplained = |holder: &KeyValue| {
            holder.key != pair.key && !self.imported.contains(&holder.key) && !is_imported(holder)
        };
        match holder.filter(is_unexplained) {
            Some(holder) if self.source.lease_ttl(holder.lease).await?.is_none() => {
                Err(Error::Invalid(format!(
                    "the lock {} is in use in etcd, and is held in Quorate by {}: release it there, and run the \
                 import again",
                    printable(&name),
                    printable(&holder.key)
                )).into())
            }
            _ => {
                self.imported.insert(Bytes::copy_from_slice(&pair.key));
                Ok(())
            }
        }
    }

    pub fn forget(&mut self, deleted: &Bytes) {
        self.imported.remove(deleted);
    }
}
