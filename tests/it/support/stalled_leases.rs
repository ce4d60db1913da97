//! A store whose lease keep-alives and revocations can be stalled, like those of a suspended client
//! or one behind a broken link.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use quorate_client::{
    api::{Api, KvApi, LeaseApi, WatchApi, WatchStream},
    env::Env,
};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive, KeyValue, LeaseId,
    LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Txn, TxnResult, Watch, WriteAnswer,
};

/// Wraps a node or a client.
#[derive(Clone)]
pub struct StalledLeases<A> {
    api: A,
    stalled: Arc<AtomicBool>,
}

impl<A: Api> StalledLeases<A> {
    pub fn new(api: &A) -> StalledLeases<A> {
        StalledLeases { api: api.clone(), stalled: Arc::new(AtomicBool::new(false)) }
    }

    /// Sets whether new keep-alives and revocations stall. Calls that have already stalled never complete.
    pub fn set_stalled(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::SeqCst);
    }

    async fn stall(&self) {
        if self.stalled.load(Ordering::SeqCst) {
            pending::<()>().await;
        }
    }
}

impl<A: Api> KvApi for StalledLeases<A> {
    async fn range_with(
        &self,
        range: Range,
        level: Consistency,
        how: CallOptions,
    ) -> Result<RangeAnswer, Error> {
        self.api.range_with(range, level, how).await
    }

    async fn put_with(&self, put: Put, how: CallOptions) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
        self.api.put_with(put, how).await
    }

    async fn delete_with(
        &self,
        delete: Delete,
        how: CallOptions,
    ) -> Result<WriteAnswer<DeleteResult>, Error> {
        self.api.delete_with(delete, how).await
    }

    async fn txn_with(&self, txn: Txn, how: CallOptions) -> Result<WriteAnswer<TxnResult>, Error> {
        self.api.txn_with(txn, how).await
    }

    async fn compact(&self, revision: Revision, how: CallOptions) -> Result<WriteAnswer<()>, Error> {
        self.api.compact(revision, how).await
    }
}

impl<A: Api> LeaseApi for StalledLeases<A> {
    async fn grant(&self, grant: Grant, how: CallOptions) -> Result<WriteAnswer<Granted>, Error> {
        self.api.grant(grant, how).await
    }

    async fn revoke(&self, lease: LeaseId, how: CallOptions) -> Result<WriteAnswer<Revoked>, Error> {
        self.stall().await;
        self.api.revoke(lease, how).await
    }

    async fn keep_alive(&self, lease: LeaseId, how: CallOptions) -> Result<KeptAlive, Error> {
        self.stall().await;
        self.api.keep_alive(lease, how).await
    }

    async fn time_to_live(
        &self,
        lease: LeaseId,
        keys_after: Option<Bytes>,
        how: CallOptions,
    ) -> Result<LeaseInfo, Error> {
        self.api.time_to_live(lease, keys_after, how).await
    }

    async fn leases(&self, after: LeaseId, limit: u64, how: CallOptions) -> Result<LeaseList, Error> {
        self.api.leases(after, limit, how).await
    }
}

impl<A: Api> WatchApi for StalledLeases<A> {
    async fn watch_with(&self, watch: Watch) -> Result<WatchStream, Error> {
        self.api.watch_with(watch).await
    }
}

impl<A: Api> Api for StalledLeases<A> {
    fn env(&self) -> &Env {
        self.api.env()
    }

    fn lock_permits_max(&self) -> u32 {
        self.api.lock_permits_max()
    }

    fn fails_over(&self) -> bool {
        self.api.fails_over()
    }
}
