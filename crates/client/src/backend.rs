//! What every kind of store implements: a client, an embedded member, and a member that runs a recipe for its client.
//!
//! The public traits of [`api`](crate::api) are implemented once, on top of [`Backend`]. It is object-safe, so locks,
//! elections, mirrors and updates are compiled once, here, and not again in each program for each kind of store.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_common::env::{Env, Moment};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive, KeyValue, LeaseId,
    LeaseInfo, LeaseList, Limits, Put, Range, RangeAnswer, Revision, Revoked, Scan, Txn, TxnResult, Watch,
    WriteAnswer,
};
use tokio::sync::Notify;

use crate::streams::{ScanAnswer, WatchStream};
pub use crate::{
    abandoned::Abandoned,
    holders::Holders,
    streams::{Liveness, started_watch},
    turns::Turns,
};

/// The timeout of a call, unless the call or the store sets another.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The future of a call.
pub type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// A backend that a background task can own.
pub(crate) type SharedBackend = Arc<dyn Backend>;

/// The calls of a store, as the public traits describe them, and what its recipes need to know.
#[allow(missing_docs, reason = "the public traits document the calls")]
pub trait Backend: Send + Sync + 'static {
    fn range_with(&self, range: Range, at: Consistency, options: CallOptions) -> Reply<'_, RangeAnswer>;
    fn put_with(&self, put: Put, options: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>>;
    fn delete_with(&self, delete: Delete, options: CallOptions) -> Reply<'_, WriteAnswer<DeleteResult>>;
    fn txn_with(&self, txn: Txn, options: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>>;
    fn compact(&self, revision: Revision, options: CallOptions) -> Reply<'_, WriteAnswer<()>>;
    fn scan(&self, scan: Scan, at: Consistency, options: CallOptions) -> Reply<'_, ScanAnswer>;

    fn grant(&self, grant: Grant, options: CallOptions) -> Reply<'_, WriteAnswer<Granted>>;
    fn revoke(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, WriteAnswer<Revoked>>;
    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, KeptAlive>;
    fn time_to_live(
        &self,
        lease: LeaseId,
        after: Option<Bytes>,
        options: CallOptions,
    ) -> Reply<'_, LeaseInfo>;
    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> Reply<'_, LeaseList>;

    /// Starts a watch, which also reports its progress whenever `prompt` is notified.
    fn watch_with(&self, watch: Watch, prompt: Option<Arc<Notify>>) -> Reply<'_, WatchStream>;

    /// Starts a watch, and also returns its liveness. A member's own watch is live while it runs, because a read on that
    /// member could see nothing newer.
    fn watch_with_liveness(&self, watch: Watch) -> Reply<'_, (WatchStream, Liveness)> {
        Box::pin(async move {
            let liveness: Liveness = Box::new(|| true);
            Ok((self.watch_with(watch, None).await?, liveness))
        })
    }

    /// Grants a lease with an id of the caller's choice, and runs a transaction that uses it, in one round of
    /// replication. After a refusal, make the two writes separately, which gives each its own error.
    fn leased_txn(&self, _: Grant, _: Txn, _timeout: Option<Duration>) -> Reply<'_, WriteAnswer<TxnResult>> {
        Box::pin(async { Err(Error::Protocol("a lease must be granted before it is used".into())) })
    }

    fn env(&self) -> &Env;

    fn fails_over(&self) -> bool;

    /// A client does not know how the members are configured, and assumes the default.
    fn lock_permits_max(&self) -> u32 {
        Limits::default().lock_permits_max
    }

    /// The time that a call gets if it asks for `timeout`. Requests that make several calls share it among them.
    fn timeout(&self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    /// Completes a `ready` request whose read has succeeded. Returns false if the request must wait longer.
    fn confirm_ready(&self) -> bool {
        true
    }

    /// The queues in which the updates of one key wait for each other.
    fn update_turns(&self) -> Option<&Turns> {
        None
    }

    /// The leases of locks that could not be revoked.
    fn abandoned_leases(&self) -> Option<&Abandoned> {
        None
    }

    // Only an embedded member has these.

    /// The leases that the member ends when it shuts down.
    fn holders(&self) -> Option<&Holders> {
        None
    }

    /// Returns a wait for the other writers that keep losing at `key`, if there are any.
    fn wait_for_contenders(&self, _key: &Bytes) -> Option<BoxFuture<'static, ()>> {
        None
    }

    // Only a client has these.

    /// The part of an [`Error::Overloaded`]'s `retry_after` that locks and elections must wait for.
    fn required_backoff(&self, retry_after: Duration) -> Duration {
        retry_after
    }

    /// Renews a lease together with others, at the latest `within` this time. The result has the moment before the
    /// renewal was sent.
    fn renew_with_others(
        &self,
        _lease: LeaseId,
        _within: Duration,
        _timeout: Duration,
    ) -> Option<BoxFuture<'_, (Moment, Result<KeptAlive, Error>)>> {
        None
    }

    /// During an outage, returns a wait for its end or for the caller's turn to try.
    fn turn_in_outage(&self) -> Option<BoxFuture<'_, ()>> {
        None
    }

    /// Returns a client with the same settings that has not bound itself to a cluster yet.
    fn unbound(&self) -> Option<Arc<dyn Backend>> {
        None
    }
}

/// A type through which a program calls a [`Backend`].
pub trait Handle: Clone + Send + Sync + 'static {
    /// Returns the backend for a call.
    fn backend(&self) -> &dyn Backend;

    /// Returns the backend for work that outlives the call.
    fn shared_backend(&self) -> Arc<dyn Backend>;
}

impl<B: Backend + Clone> Handle for B {
    fn backend(&self) -> &dyn Backend {
        self
    }

    fn shared_backend(&self) -> Arc<dyn Backend> {
        Arc::new(self.clone())
    }
}
