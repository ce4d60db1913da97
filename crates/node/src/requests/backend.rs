//! Where each call for keys, leases and watches begins. A read first proves its consistency level (`read`), and a write
//! goes through the log (`write`).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_client::{
    ScanAnswer, WatchStream,
    backend::{Backend, Reply},
};
use quorate_common::env::Env;
use quorate_store::state::Operation;
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Grant, Granted, KeptAlive, KeyValue, LeaseId, LeaseInfo,
    LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Scan, Txn, TxnResult, Watch, WriteAnswer,
};
use tokio::sync::Notify;

use super::{
    lease_ids::Requester,
    leases::Renewal,
    txn::{only_delete, only_put},
    write::{compacted, result_of},
};
use crate::Node;

impl Backend for Node {
    fn range_with(&self, range: Range, at: Consistency, options: CallOptions) -> Reply<'_, RangeAnswer> {
        Box::pin(self.read_range(range, at, options))
    }

    fn put_with(&self, put: Put, options: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>> {
        // A put that returns the previous pair goes as a transaction, which can fetch a pair too large for one response.
        if put.prev_kv {
            return Box::pin(self.transact_whole(Operation::Put(put), options, only_put));
        }
        Box::pin(self.write(Operation::Put(put), options, result_of!(Put)))
    }

    fn delete_with(&self, delete: Delete, options: CallOptions) -> Reply<'_, WriteAnswer<DeleteResult>> {
        Box::pin(self.transact_whole(Operation::Delete(delete), options, only_delete))
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>> {
        Box::pin(self.transact_whole(Operation::Txn(txn), options, Ok))
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> Reply<'_, WriteAnswer<()>> {
        Box::pin(self.write(Operation::Compact(revision), options, compacted))
    }

    fn scan(&self, scan: Scan, at: Consistency, options: CallOptions) -> Reply<'_, ScanAnswer> {
        Node::scan(self, scan, at, options)
    }

    fn grant(&self, grant: Grant, options: CallOptions) -> Reply<'_, WriteAnswer<Granted>> {
        self.grant_for(Requester::Native, grant, options)
    }

    fn revoke(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, WriteAnswer<Revoked>> {
        Box::pin(self.write(Operation::Revoke(lease), options, result_of!(Revoke)))
    }

    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, KeptAlive> {
        self.renew(lease, Renewal::Plain, options)
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        after: Option<Bytes>,
        options: CallOptions,
    ) -> Reply<'_, LeaseInfo> {
        Box::pin(self.lease_info(lease, after, options))
    }

    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> Reply<'_, LeaseList> {
        Box::pin(self.list_leases(after, limit, options))
    }

    fn watch_with(&self, watch: Watch, prompt: Option<Arc<Notify>>) -> Reply<'_, WatchStream> {
        Box::pin(self.start_watch(watch, prompt))
    }

    fn leased_txn(
        &self,
        grant: Grant,
        txn: Txn,
        timeout: Option<Duration>,
    ) -> Reply<'_, WriteAnswer<TxnResult>> {
        let options = CallOptions { timeout, ..CallOptions::default() };
        self.grant_and_txn(grant, options.clone(), txn, options)
    }

    fn env(&self) -> &Env {
        &self.inner.base.env
    }

    fn fails_over(&self) -> bool {
        false
    }

    fn lock_permits_max(&self) -> u32 {
        self.limits().lock_permits_max
    }

    fn timeout(&self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(self.config().default_timeout).min(self.config().timeout_max)
    }

    fn confirm_ready(&self) -> bool {
        self.inner.base.lifecycle.is_ready()
    }
}
