//! The traits that [`Node`] shares with the client.
//!
//! Each call runs in a task. A read starts its own if it needs one, and a watch holds nothing that others need.
// A method that kept its default would bypass the member's own version.
#![warn(clippy::missing_trait_methods)]

use bytes::Bytes;
use quorate_client::{
    ScanAnswer,
    api::{Api, AsyncResult, AuthApi, Internals, KvApi, LeaseApi, WatchApi, WatchStream},
    env::Env,
    requests::Store,
};
use quorate_types::{
    AuthChange, AuthStatus, CallOptions, Consistency, Delete, DeleteResult, Grant, Granted, KeptAlive,
    KeyValue, LeaseId, LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Role, Scan, Txn,
    TxnResult, User, Watch, WriteAnswer,
};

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
        self.inner.call(move |node| async move { node.put_with(put, options).await })
    }

    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>> {
        self.inner.call(move |node| async move { node.delete_with(delete, options).await })
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        self.inner.call(move |node| async move { node.txn_with(txn, options).await })
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>> {
        self.inner.call(move |node| async move { node.compact(revision, options).await })
    }
}

impl LeaseApi for Node {
    fn grant(&self, grant: Grant, options: CallOptions) -> impl AsyncResult<WriteAnswer<Granted>> {
        self.inner.call(move |node| async move { node.grant(grant, options).await })
    }

    fn revoke(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<WriteAnswer<Revoked>> {
        self.inner.call(move |node| async move { node.revoke(lease, options).await })
    }

    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<KeptAlive> {
        self.inner.call(move |node| async move { node.keep_alive(lease, options).await })
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        keys_after: Option<Bytes>,
        options: CallOptions,
    ) -> impl AsyncResult<LeaseInfo> {
        self.inner.call(move |node| async move { node.time_to_live(lease, keys_after, options).await })
    }

    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> impl AsyncResult<LeaseList> {
        self.inner.call(move |node| async move { node.leases(after, limit, options).await })
    }
}

impl AuthApi for Node {
    fn change_auth(&self, change: AuthChange, options: CallOptions) -> impl AsyncResult<()> {
        self.inner.call(move |node| async move { node.change_auth(change, options).await })
    }

    fn auth_status(&self, options: CallOptions) -> impl AsyncResult<AuthStatus> {
        self.inner.call(move |node| async move { node.auth_status(options).await })
    }

    fn user(&self, name: &str, options: CallOptions) -> impl AsyncResult<User> {
        let name = name.to_owned();
        self.inner.call(move |node| async move { node.user(&name, options).await })
    }

    fn users(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.inner.call(move |node| async move { node.users(options).await })
    }

    fn role(&self, name: &str, options: CallOptions) -> impl AsyncResult<Role> {
        let name = name.to_owned();
        self.inner.call(move |node| async move { node.role(&name, options).await })
    }

    fn roles(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.inner.call(move |node| async move { node.roles(options).await })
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

    fn internals(&self) -> Internals<'_> {
        self.inner.internals()
    }

    fn unbound(&self) -> Option<Node> {
        None
    }
}
