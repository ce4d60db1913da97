//! The calls that the workloads make, on either store.

use std::time::Duration;

use futures::TryStreamExt;
use quorate_check::history::Seen;
use quorate_client::{
    Client,
    api::{KvApi, LeaseApi, WatchApi, WatchStream},
};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, Guard, Header, KeptAlive,
    KeyRange, KeyValue, LeaseId, Level, Put, Range, RangeResult, Scan, Txn, TxnResult, Watch, WriteAnswer,
};

use super::options;
use crate::torture::{Store, etcd::EtcdClient};

#[derive(Clone)]
pub enum StoreClient {
    Quorate(Client),
    Etcd(EtcdClient),
}

/// The answer to a read. etcd gives no evidence, so `seen` has only what its header says.
pub struct Read {
    pub result: RangeResult,
    pub seen: Seen,
}

type Written = WriteAnswer<Option<KeyValue>>;

impl StoreClient {
    pub fn store(&self) -> Store {
        match self {
            StoreClient::Quorate(_) => Store::Quorate,
            StoreClient::Etcd(_) => Store::Etcd,
        }
    }

    pub async fn range(&self, range: Range, consistency: Consistency) -> Result<Read, Error> {
        match self {
            StoreClient::Quorate(client) => {
                let answer = client.range_with(range, consistency, options()).await?;
                Ok(Read { seen: Seen::from(&answer), result: answer.result })
            }
            StoreClient::Etcd(etcd) => {
                let (header, result) = etcd.range_with(&range, consistency).await?;
                Ok(Read { result, seen: Seen::from(&header) })
            }
        }
    }

    /// Lists the keys of a range of any size, with or without their values.
    pub async fn list(&self, keys: KeyRange) -> Result<Vec<KeyValue>, Error> {
        match self {
            StoreClient::Quorate(client) => {
                let scan = Scan { keys, revision: 0, keys_only: true };
                client.scan(scan, Level::Linearizable.into(), options()).await?.chunks.try_concat().await
            }
            StoreClient::Etcd(etcd) => etcd.list(&keys).await,
        }
    }

    pub async fn put(&self, put: Put) -> Result<Written, Error> {
        match self {
            StoreClient::Quorate(client) => client.put_with(put, options()).await,
            StoreClient::Etcd(etcd) => etcd.put(put).await,
        }
    }

    /// Fails with `LockLost` if the guard does not hold.
    pub async fn put_guarded(&self, put: Put, guard: &Guard) -> Result<Written, Error> {
        match self {
            StoreClient::Quorate(client) => {
                client.put_with(put, CallOptions { guards: vec![guard.clone()], ..options() }).await
            }
            StoreClient::Etcd(etcd) => etcd.put_guarded(put, guard).await,
        }
    }

    pub async fn delete(&self, delete: Delete) -> Result<WriteAnswer<DeleteResult>, Error> {
        match self {
            StoreClient::Quorate(client) => client.delete_with(delete, options()).await,
            StoreClient::Etcd(etcd) => etcd.delete(&delete).await,
        }
    }

    pub async fn txn(&self, txn: Txn) -> Result<WriteAnswer<TxnResult>, Error> {
        match self {
            StoreClient::Quorate(client) => client.txn_with(txn, options()).await,
            StoreClient::Etcd(etcd) => etcd.txn(txn).await,
        }
    }

    pub async fn grant(&self, ttl: Duration) -> Result<WriteAnswer<Granted>, Error> {
        match self {
            StoreClient::Quorate(client) => {
                client.grant(Grant { id: 0, ttl, session: false }, options()).await
            }
            StoreClient::Etcd(etcd) => etcd.grant(ttl).await,
        }
    }

    pub async fn revoke(&self, lease: LeaseId) -> Result<Header, Error> {
        match self {
            StoreClient::Quorate(client) => Ok(client.revoke(lease, options()).await?.header),
            StoreClient::Etcd(etcd) => etcd.revoke(lease).await,
        }
    }

    pub async fn keep_alive(&self, lease: LeaseId) -> Result<KeptAlive, Error> {
        match self {
            StoreClient::Quorate(client) => client.keep_alive(lease, options()).await,
            StoreClient::Etcd(etcd) => etcd.keep_alive(lease).await,
        }
    }

    pub async fn watch(&self, watch: Watch) -> Result<WatchStream, Error> {
        match self {
            StoreClient::Quorate(client) => client.watch_with(watch).await,
            StoreClient::Etcd(etcd) => etcd.watch(watch).await,
        }
    }
}
