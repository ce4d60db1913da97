//! The operations that [`Client`](crate::Client) and the embedded `quorate::Node` have in common.
//! Code that is generic over these traits, such as [`recipes`](crate::recipes), runs on both.

use std::{future::Future, pin::Pin};

use bytes::Bytes;
use futures::Stream;
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive, KeyValue, LeaseId,
    LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Txn, TxnResult, Watch, WatchUpdate,
    WriteAnswer,
};

use crate::env::Env;

/// The future returned by a call.
pub trait AsyncResult<T>: Future<Output = Result<T, Error>> + Send {}

impl<T, F: Future<Output = Result<T, Error>> + Send> AsyncResult<T> for F {}

/// Key-value operations.
pub trait KvApi: Send + Sync {
    /// Reads a range of keys. Fails if the requested consistency cannot be met, and never weakens
    /// it.
    fn range_with(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<RangeAnswer>;

    /// Sets a key. Returns the replaced pair if `put.prev_kv` is set.
    fn put_with(&self, put: Put, options: CallOptions) -> impl AsyncResult<WriteAnswer<Option<KeyValue>>>;

    /// Deletes a range of keys in one revision.
    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>>;

    /// Compares keys, then runs one of two lists of operations, all in one revision.
    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>>;

    /// Discards the versions of keys that were superseded at or before `revision`. Older revisions
    /// cannot be read afterwards.
    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>>;
}

/// Lease operations.
pub trait LeaseApi: Send + Sync {
    /// Grants a lease.
    ///
    /// # Errors
    /// `LeaseExists` if the requested id is in use; `Overloaded` if there are too many leases.
    fn grant(&self, grant: Grant, options: CallOptions) -> impl AsyncResult<WriteAnswer<Granted>>;

    /// Revokes a lease and deletes its keys, all in one revision unless there are more than 10,000.
    ///
    /// # Errors
    /// `LeaseNotFound`.
    fn revoke(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<WriteAnswer<Revoked>>;

    /// Renews a lease for its full time to live, counted from a point after the call began.
    ///
    /// # Errors
    /// `LeaseNotFound` if the lease has expired or was revoked.
    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<KeptAlive>;

    /// Reads a lease's remaining time to live. If `keys_after` is set, the answer lists the attached keys
    /// that sort after it; pass an empty key to start from the beginning. A long list is truncated and has
    /// `more` set.
    ///
    /// # Errors
    /// `LeaseNotFound`.
    fn time_to_live(
        &self,
        lease: LeaseId,
        keys_after: Option<Bytes>,
        options: CallOptions,
    ) -> impl AsyncResult<LeaseInfo>;

    /// Lists up to `limit` leases with ids greater than `after`. A `limit` of 0 returns as many as fit in one
    /// answer.
    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> impl AsyncResult<LeaseList>;
}

/// The updates of a watch. The stream ends after the first error.
pub type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchUpdate, Error>> + Send>>;

/// Watch operations.
pub trait WatchApi: Send + Sync {
    /// Watches a range of keys. The first update is `Created`. If a client loses its connection, it resumes
    /// on another member without gaps or duplicates.
    ///
    /// # Errors
    /// `Invalid` or `TooLarge` for a bad request; a node also returns `Overloaded`, `NotReady` or
    /// `ShuttingDown`.
    ///
    /// The stream fails with `Compacted` if the next event has been compacted. A node's stream also fails
    /// when the node stops. A client's stream also fails if no member starts the watch within the client's
    /// timeout, or if a member has too many watches.
    fn watch_with(&self, watch: Watch) -> impl AsyncResult<WatchStream>;
}

/// Everything that locks and elections need.
pub trait Api: KvApi + LeaseApi + WatchApi + Clone + 'static {
    /// Returns the environment. Lock holders rely on its clock to keep counting while the machine is
    /// suspended.
    fn env(&self) -> &Env;

    /// The maximum number of permits per lock (`limits.lock_permits_max`).
    fn lock_permits_max(&self) -> u32;

    /// Whether calls fail over to another member when one stops. True for a client; false for an embedded
    /// node, which stops with its member.
    fn fails_over(&self) -> bool;
}
