//! Makes one page of keys in Quorate equal to etcd's.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt;
use quorate_client::api::KvApi;
use quorate_types::{CallOptions, Compare, KeyRange, KeyValue, Level, Op, Scan, Txn};

use super::{Import, Stop, position, source::Change};

/// The number of deletions per transaction. Each takes three of the 128 operations that members accept.
const DELETIONS_MAX: usize = 40;

impl Import<'_> {
    /// Copies the next page. Returns false if the watch must first advance the position past a compaction.
    pub(super) async fn copy_page(&mut self) -> Result<bool, Stop> {
        let (source, position) = (self.source, &self.position);
        let read = async |request| source.range(request).await;
        let page = match self.pages.next(read, position.revision, &position.copied_until).await {
            Err(Stop::Compacted) => return Ok(false),
            page => page?,
        };
        // Copying a lease can delete its keys, so it must precede the comparison.
        for pair in &page.pairs {
            self.leases.copy(pair.lease).await?;
        }
        let count = page.pairs.len();
        let different = self.compare(page.keys, page.pairs).await?;
        self.write(self.position.copied(page.until), different).await?;
        self.report.copied += count as u64;
        if self.position.is_copied {
            self.report.end_copy();
        }
        Ok(true)
    }

    /// Returns the pairs that Quorate lacks. Deals with the `keys` that only Quorate has.
    async fn compare(&mut self, keys: KeyRange, pairs: Vec<KeyValue>) -> Result<Vec<Change>, Stop> {
        let mut missing: BTreeMap<Bytes, KeyValue> =
            pairs.into_iter().map(|pair| (pair.key.clone(), pair)).collect();
        let scan = Scan { keys, revision: 0, keys_only: false };
        let mut chunks =
            self.target.scan(scan, Level::Linearizable.into(), CallOptions::default()).await?.chunks;
        while let Some(chunk) = chunks.try_next().await? {
            let mut surplus = Vec::new();
            for stored in chunk {
                match missing.get(&stored.key) {
                    Some(pair) if *pair == stored => drop(missing.remove(&stored.key)),
                    None if !stored.key.starts_with(position::PREFIX.as_bytes()) => surplus.push(stored),
                    _ => {}
                }
            }
            self.delete_or_keep(surplus).await?;
        }
        Ok(missing.into_values().map(Change::Put).collect())
    }

    async fn delete_or_keep(&mut self, surplus: Vec<KeyValue>) -> Result<(), Stop> {
        if surplus.is_empty() {
            return Ok(());
        }
        let is_alone = self.origin.is_only_import().await?;
        let is_stale = |pair: &KeyValue| {
            is_alone
                && self.origin.is_imported(&self.position, pair)
                && !self.position.may_be_written_here(pair.mod_revision)
        };
        let (deleted, kept): (Vec<_>, Vec<_>) =
            surplus.into_iter().partition(|pair| self.deletes_extra_keys || is_stale(pair));
        self.origin.record_kept(&self.position, &kept).await?;
        self.report.keep(&kept);
        for pairs in deleted.chunks(DELETIONS_MAX) {
            let txn = Txn { then_ops: pairs.iter().map(delete_if_unchanged).collect(), ..Txn::default() };
            self.target.txn_with(txn, CallOptions::default()).await?;
            pairs.iter().for_each(|pair| self.locks.forget(&pair.key));
            self.report.deleted += pairs.len() as u64;
        }
        Ok(())
    }
}

/// A client of Quorate may have written the key since it was compared.
fn delete_if_unchanged(pair: &KeyValue) -> Op {
    let compares = vec![Compare::mod_revision(pair.key.clone(), pair.mod_revision)];
    Op::Txn(Txn { compares, then_ops: vec![Op::delete(KeyRange::key(pair.key.clone()))], ..Txn::default() })
}
