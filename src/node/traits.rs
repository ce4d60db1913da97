//! The traits that [`Node`] shares with the client.
// A method that kept its default would bypass the member's own version.
#![warn(clippy::missing_trait_methods)]

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_client::{
    ScanAnswer,
    api::{Api, AsyncResult, AuthApi, KvApi, LeaseApi, WatchApi, WatchStream},
    env::Env,
    recipes::Holders,
    requests::{Store, Turns},
};
use quorate_types::{
    AuthChange, AuthStatus, CallOptions, Consistency, Delete, DeleteResult, Grant, Granted, KeptAlive,
    KeyValue, LeaseId, LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Role, Scan, Txn,
    TxnResult, User, Watch, WriteAnswer,
};
use tokio::sync::Notify;

use super::Node;

impl KvApi for Node {
    fn range_with(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<RangeAnswer> {
        self.inner.range_with(range, consistency, options)
    }

    fn put_with(&self, put: Put, options: CallOptions) -> impl AsyncResult<WriteAnswer<Option<KeyValue>>> {
        self.inner.put_with(put, options)
    }

    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>> {
        self.inner.delete_with(delete, options)
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        self.inner.txn_with(txn, options)
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>> {
        self.inner.compact(revision, options)
    }
}

impl LeaseApi for Node {
    fn grant(&self, grant: Grant, options: CallOptions) -> impl AsyncResult<WriteAnswer<Granted>> {
        self.inner.grant(grant, options)
    }

    fn revoke(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<WriteAnswer<Revoked>> {
        self.inner.revoke(lease, options)
    }

    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<KeptAlive> {
        self.inner.keep_alive(lease, options)
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        keys_after: Option<Bytes>,
        options: CallOptions,
    ) -> impl AsyncResult<LeaseInfo> {
        self.inner.time_to_live(lease, keys_after, options)
    }

    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> impl AsyncResult<LeaseList> {
        self.inner.leases(after, limit, options)
    }
}

impl AuthApi for Node {
    fn change_auth(&self, change: AuthChange, options: CallOptions) -> impl AsyncResult<()> {
        self.inner.change_auth(change, options)
    }

    fn auth_status(&self, options: CallOptions) -> impl AsyncResult<AuthStatus> {
        self.inner.auth_status(options)
    }

    fn user(&self, name: &str, options: CallOptions) -> impl AsyncResult<User> {
        self.inner.user(name, options)
    }

    fn users(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.inner.users(options)
    }

    fn role(&self, name: &str, options: CallOptions) -> impl AsyncResult<Role> {
        self.inner.role(name, options)
    }

    fn roles(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.inner.roles(options)
    }
}

impl WatchApi for Node {
    fn watch_with(&self, watch: Watch) -> impl AsyncResult<WatchStream> {
        self.inner.watch_with(watch)
    }
}

#[allow(clippy::missing_trait_methods, reason = "the defaults are the same as the inherent methods")]
impl Store for Node {
    fn scan(
        &self,
        scan: Scan,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<ScanAnswer> {
        Node::scan(self, scan, consistency, options)
    }
}

impl Api for Node {
    fn env(&self) -> &Env {
        self.inner.env()
    }

    fn lock_permits_max(&self) -> u32 {
        self.inner.lock_permits_max()
    }

    fn fails_over(&self) -> bool {
        self.inner.fails_over()
    }

    fn required_backoff(&self, retry_after: Duration) -> Duration {
        self.inner.required_backoff(retry_after)
    }

    fn effective_timeout(&self, timeout: Option<Duration>) -> Duration {
        self.inner.effective_timeout(timeout)
    }

    fn holders(&self) -> Option<&Holders> {
        self.inner.holders()
    }

    fn update_turns(&self) -> Option<&Turns> {
        self.inner.update_turns()
    }

    fn unbound(&self) -> Option<Node> {
        None
    }

    fn watch_prompted(&self, watch: Watch, prompt: Arc<Notify>) -> impl AsyncResult<WatchStream> {
        self.inner.watch_prompted(watch, prompt)
    }

    fn confirm_ready(&self) -> bool {
        self.inner.confirm_ready()
    }

    fn leased_txn(&self, grant: Grant, txn: Txn) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        self.inner.leased_txn(grant, txn)
    }

    fn leased_txn_within(
        &self,
        grant: Grant,
        txn: Txn,
        timeout: Option<Duration>,
    ) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        self.inner.leased_txn_within(grant, txn, timeout)
    }
}
