//! Tells the keys that this import wrote from all others, so that starting over deletes only its own.
//!
//! An imported key has one of etcd's revisions, and every write since the import began has a far higher one. That
//! leaves the keys that were there before. The first copy finds them, and stores their fingerprints.
//!
//! The keys of two etcd clusters cannot be told apart. Imports that meet each other therefore delete no key that they
//! have not seen etcd delete.

use std::collections::HashSet;

use futures::TryStreamExt;
use quorate_client::Client;
use quorate_types::{CallOptions, ClusterId, Error, KeyRange, KeyValue, Level, Scan};

use super::position::{self, Position};

/// The maximum number of fingerprints in one record.
const RECORD_FINGERPRINTS_MAX: usize = 16 << 10;

pub struct Origin<'a> {
    target: &'a Client,
    /// The prefix of this import's records.
    prefix: String,
    /// The fingerprints of the pairs that were in Quorate before.
    kept: HashSet<u64>,
}

impl<'a> Origin<'a> {
    pub async fn load(target: &'a Client, cluster: ClusterId) -> Result<Self, Error> {
        let prefix = position::key(cluster);
        let records = records(target, format!("{prefix}/kept/")).await?;
        let kept =
            records.iter().flat_map(|record| record.value.as_chunks().0).copied().map(u64::from_be_bytes);
        Ok(Origin { target, prefix, kept: kept.collect() })
    }

    /// Whether an import wrote this pair of Quorate's. It may be another import, unless this is the only one.
    pub fn is_imported(&self, position: &Position, pair: &KeyValue) -> bool {
        position.has_surveyed(&pair.key)
            && pair.mod_revision <= position.newest
            && !self.kept.contains(&fingerprint(pair))
    }

    /// Records pairs that only Quorate has, if the copy passes them for the first time.
    pub async fn record_kept(&mut self, position: &Position, pairs: &[KeyValue]) -> Result<(), Error> {
        let new: Vec<u64> =
            pairs.iter().filter(|pair| !position.has_surveyed(&pair.key)).map(fingerprint).collect();
        for record in new.chunks(RECORD_FINGERPRINTS_MAX) {
            let value: Vec<u8> = record.iter().flat_map(|fingerprint| fingerprint.to_be_bytes()).collect();
            self.target.put(format!("{}/kept/{:016x}", self.prefix, record[0]), value).await?;
        }
        self.kept.extend(new);
        Ok(())
    }

    /// Leaves a mark in the records of every other import, and in this one's if there is another. The marks outlive
    /// the position of the import that finishes first.
    pub async fn meet_other_imports(&self) -> Result<(), Error> {
        let records = records(self.target, position::PREFIX.to_owned()).await?;
        let keys = records.iter().map(|record| String::from_utf8_lossy(&record.key));
        for other in keys.filter(|key| key.len() == self.prefix.len() && *key != self.prefix) {
            self.target.put(shared_key(&other), "").await?;
            self.target.put(shared_key(&self.prefix), "").await?;
        }
        Ok(())
    }

    pub async fn is_only_import(&self) -> Result<bool, Error> {
        Ok(self.target.get(shared_key(&self.prefix)).await?.value().is_none())
    }
}

fn shared_key(prefix: &str) -> String {
    format!("{prefix}/shared")
}

/// Reads all pairs with a prefix.
pub async fn records(target: &Client, prefix: String) -> Result<Vec<KeyValue>, Error> {
    let scan = Scan { keys: KeyRange::prefix(prefix), revision: 0, keys_only: false };
    target.scan(scan, Level::Linearizable.into(), CallOptions::default()).await?.chunks.try_concat().await
}

/// Returns the FNV-1a hash of the key and its mod revision. It is stored, so it must never change. A collision can
/// only keep a key, never delete one.
fn fingerprint(pair: &KeyValue) -> u64 {
    let bytes = pair.key.iter().copied().chain(pair.mod_revision.to_be_bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
