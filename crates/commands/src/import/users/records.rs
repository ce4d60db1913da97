//! Remembers in Quorate which users and roles etcd had, so that a later run notices their deletion.

use std::collections::BTreeMap;

use quorate_client::Client;
use quorate_types::{ClusterId, Error, KeyValue};

use crate::import::{origin::records, position};

/// The value of a record if the import has added the user or role to Quorate.
const ADDED: &str = "added";
/// The value of a record if Quorate already had a user or role of this name.
const FOUND: &str = "found";

/// The records of the users, or those of the roles: one key for each name.
pub struct Records<'a> {
    target: &'a Client,
    prefix: String,
    /// The recorded names, and whether the import has added each.
    names: BTreeMap<String, bool>,
}

impl<'a> Records<'a> {
    /// Loads the records of one `kind`, which is `user` or `role`.
    pub async fn load(target: &'a Client, cluster: ClusterId, kind: &str) -> Result<Self, Error> {
        let prefix = format!("{}/{kind}/", position::key(cluster));
        let parse = |record: KeyValue| {
            (String::from_utf8_lossy(&record.key[prefix.len()..]).into_owned(), record.value == ADDED)
        };
        let names = records(target, prefix.clone()).await?.into_iter().map(parse).collect();
        Ok(Records { target, prefix, names })
    }

    /// Records a name of etcd's, unless it has a record. This precedes the change in Quorate, so that an interrupted
    /// run adds nothing that the next one would take for Quorate's own.
    pub async fn record(&self, name: &str, is_in_quorate: bool) -> Result<(), Error> {
        if !is_in_quorate || !self.names.contains_key(name) {
            self.target.put(self.key(name), if is_in_quorate { FOUND } else { ADDED }).await?;
        }
        Ok(())
    }

    /// Returns the recorded names that `etcd` no longer has, and whether the import has added each.
    pub fn missing_from<T>(&self, etcd: &BTreeMap<String, T>) -> Vec<(&str, bool)> {
        let missing = self.names.iter().filter(|(name, _)| !etcd.contains_key(*name));
        missing.map(|(name, is_added)| (name.as_str(), *is_added)).collect()
    }

    pub async fn forget(&self, name: &str) -> Result<(), Error> {
        self.target.delete(self.key(name)).await.map(drop)
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}
