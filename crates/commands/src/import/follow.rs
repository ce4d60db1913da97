//! Applies the changes that etcd's watch delivers.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Import, Stop,
    source::{Change, Changes},
    write::{OPS_MAX, TXN_BYTES_MAX},
};

/// If this many revisions are waiting, a key's intermediate values are skipped. Otherwise, a key that changes faster
/// than one write completes would keep the import from ever catching up.
const BACKLOG: usize = 256;

impl Import<'_> {
    /// Applies the revisions up to the first error, and returns that error.
    pub(super) async fn follow(&mut self, delivered: Vec<Result<Changes, Stop>>) -> Result<(), Stop> {
        let mut revisions = Vec::new();
        let ended =
            delivered.into_iter().try_for_each(|changes| changes.map(|changes| revisions.push(changes)));
        for Changes { by_key, .. } in &mut revisions {
            by_key.retain(|_, change| self.position.needs(change));
        }
        for Changes { revision, by_key } in merge(revisions) {
            self.write(self.position.at(revision), by_key.into_values().collect()).await?;
        }
        ended
    }
}

/// Merges consecutive revisions as long as they fit into one transaction.
fn merge(revisions: Vec<Changes>) -> Vec<Changes> {
    let may_skip = revisions.len() >= BACKLOG;
    let mut merged: Vec<Changes> = Vec::new();
    for mut next in revisions {
        match merged.last_mut() {
            Some(last) if fit_together(&last.by_key, &next.by_key, may_skip) => {
                last.revision = next.revision;
                last.by_key.append(&mut next.by_key);
            }
            _ => merged.push(next),
        }
    }
    merged
}

fn fit_together(first: &BTreeMap<Bytes, Change>, second: &BTreeMap<Bytes, Change>, may_skip: bool) -> bool {
    first.len() + second.len() <= OPS_MAX
        && first.values().chain(second.values()).map(Change::bytes).sum::<usize>() <= TXN_BYTES_MAX
        && (may_skip || second.keys().all(|key| !first.contains_key(key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Merges revisions that each delete one key, and returns the last revision of each transaction.
    fn merged(keys: impl IntoIterator<Item = usize>) -> Vec<u64> {
        let changes = |(revision, key): (u64, usize)| {
            let key = Bytes::from(key.to_string());
            Changes { revision, by_key: [(key.clone(), Change::Delete(key))].into() }
        };
        merge((1..).zip(keys).map(changes).collect()).iter().map(|changes| changes.revision).collect()
    }

    #[test]
    fn revisions_share_a_transaction_and_only_a_backlog_skips_changes() {
        assert_eq!(merged(0..150), [100, 150]);
        assert_eq!(merged([1, 2, 1, 3]), [2, 4]);
        assert_eq!(merged([1; BACKLOG]), [BACKLOG as u64]);
    }
}
