//! The operations that [`Client`](crate::Client) and the embedded `quorate::Node` have in common.
//! Code that is generic over these traits, such as [`recipes`](crate::recipes), runs on both.

use std::future::Future;

use bytes::Bytes;
use quorate_common::env::Env;
use quorate_types::{
    AuthChange, AuthStatus, CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive,
    KeyValue, LeaseId, LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Role, Txn,
    TxnResult, User, Watch, WriteAnswer,
};

use crate::backend::Handle;
pub use crate::streams::WatchStream;

/// The future returned by a call.
pub trait AsyncResult<T>: Future<Output = Result<T, Error>> + Send {}

impl<T, F: Future<Output = Result<T, Error>> + Send> AsyncResult<T> for F {}

/// Key-value operations.
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, Consistency, Error, KeyRange, KvApi, Range};
///
/// // This function accepts a client or an embedded node.
/// async fn count(store: &impl KvApi, keys: KeyRange) -> Result<u64, Error> {
///     let range = Range { count_only: true, ..Range::new(keys) };
///     let answer = store.range_with(range, Consistency::default(), CallOptions::default()).await?;
///     Ok(answer.result.count)
/// }
/// ```
pub trait KvApi: Send + Sync {
    /// Reads one page of a range, even if it has no limit, and sets `more` if pairs remain. If the requested consistency
    /// level cannot be met, the read fails rather than falling back to a weaker one.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Consistency, KeyRange, KvApi, Range, SortBy};
    ///
    /// let jobs = Range::new(KeyRange::prefix("jobs/"));
    /// let oldest = Range { sort_by: SortBy::CreateRevision, limit: 1, ..jobs };
    /// let answer = store.range_with(oldest, Consistency::default(), CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    fn range_with(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<RangeAnswer>;

    /// Sets a key. Returns the replaced pair if `put.prev_kv` is set.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, KvApi, Put};
    ///
    /// let put = Put { key: "greeting".into(), value: "hello".into(), prev_kv: true, ..Put::default() };
    /// let replaced = store.put_with(put, CallOptions::default()).await?.result;
    /// # Ok(()) }
    /// ```
    fn put_with(&self, put: Put, options: CallOptions) -> impl AsyncResult<WriteAnswer<Option<KeyValue>>>;

    /// Deletes a range of keys in one revision.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Delete, KeyRange, KvApi};
    ///
    /// let delete = Delete { keys: KeyRange::prefix("cache/"), prev_kv: false };
    /// let deleted = store.delete_with(delete, CallOptions::default()).await?.result.deleted;
    /// # Ok(()) }
    /// ```
    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>>;

    /// Compares keys, then runs one of two lists of operations, all in one revision.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, KvApi, Op, Txn};
    ///
    /// // A transaction without conditions is an atomic batch.
    /// let then_ops = vec![Op::delete("jobs/42"), Op::put("done/42", "ok")];
    /// store.txn_with(Txn { then_ops, ..Txn::default() }, CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>>;

    /// Discards the versions of keys that were superseded at or before `revision`. Older revisions
    /// cannot be read afterwards.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, KeyRange, KvApi};
    ///
    /// let revision = store.delete(KeyRange::prefix("cache/")).await?.header.revision;
    /// // The deleted values stay in the history until it is compacted.
    /// store.compact(revision, CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>>;
}

/// Lease operations.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, Grant, LeaseApi};
///
/// let grant = Grant { id: 0, ttl: Duration::from_secs(10), session: false };
/// let lease = store.grant(grant, CallOptions::default()).await?.result.id;
/// store.put("workers/1", "10.0.0.1:9000").lease(lease).await?;
/// // Revoking the lease deletes the key too.
/// store.revoke(lease, CallOptions::default()).await?;
/// # Ok(()) }
/// ```
pub trait LeaseApi: Send + Sync {
    /// Grants a lease.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use std::time::Duration;
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Grant, LeaseApi};
    ///
    /// // Without keep-alives, the key expires after a minute.
    /// let grant = Grant { id: 0, ttl: Duration::from_secs(60), session: false };
    /// let lease = store.grant(grant, CallOptions::default()).await?.result.id;
    /// store.put("reservations/42", "ann").lease(lease).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseExists` if the requested id is in use; `Overloaded` if there are too many leases.
    fn grant(&self, grant: Grant, options: CallOptions) -> impl AsyncResult<WriteAnswer<Granted>>;

    /// Revokes a lease and deletes its keys. The keys are deleted in a single revision, unless the lease has
    /// more than 10,000 of them.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client, lease: u64) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// let answer = store.revoke(lease, CallOptions::default()).await?;
    /// println!("{} keys deleted", answer.result.deleted);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound`.
    fn revoke(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<WriteAnswer<Revoked>>;

    /// Renews a lease. On success, the lease will not expire until at least its full time to live has passed
    /// since the call began.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client, lease: u64) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// loop {
    ///     let renewed = store.keep_alive(lease, CallOptions::default()).await?;
    ///     tokio::time::sleep(renewed.ttl / 3).await;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound` if the lease has expired or was revoked.
    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<KeptAlive>;

    /// Reads a lease's remaining time to live. If `keys_after` is set, the answer lists the attached keys
    /// that sort after it; pass an empty key to start from the beginning. A long list is truncated and has
    /// `more` set.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client, lease: u64) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// let info = store.time_to_live(lease, Some("".into()), CallOptions::default()).await?;
    /// println!("{:?} expire in {:?}", info.keys, info.remaining);
    /// # Ok(()) }
    /// ```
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
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// for lease in store.leases(0, 100, CallOptions::default()).await?.leases {
    ///     println!("lease {} has {} keys", lease.id, lease.key_count);
    /// }
    /// # Ok(()) }
    /// ```
    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> impl AsyncResult<LeaseList>;
}

/// The administration of users and roles. While authentication is on, a client needs the role `root`, except to
/// ask about itself and to set its own password. An embedded node is trusted.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{Access, AuthApi, AuthChange, CallOptions, KeyRange, Permission};
///
/// let permission = Permission::new(Access::ReadWrite, KeyRange::prefix("shop/"));
/// for change in [
///     AuthChange::AddRole { role: "shop".into() },
///     AuthChange::GrantPermission { role: "shop".into(), permission },
///     AuthChange::AddUser { user: "checkout".into(), password: Some("open sesame".into()) },
///     AuthChange::GrantRole { user: "checkout".into(), role: "shop".into() },
/// ] {
///     store.change_auth(change, CallOptions::default()).await?;
/// }
/// # Ok(()) }
/// ```
///
/// These methods fail with [`Error::Refused`] if, for example, a user exists already.
pub trait AuthApi: Send + Sync {
    /// Makes one change. No request that begins after the answer is judged by the earlier permissions, unless it
    /// reads at a level that allows stale data.
    fn change_auth(&self, change: AuthChange, options: CallOptions) -> impl AsyncResult<()>;

    /// Reads whether authentication is enabled, and who the caller is.
    fn auth_status(&self, options: CallOptions) -> impl AsyncResult<AuthStatus>;

    /// Reads a user.
    fn user(&self, name: &str, options: CallOptions) -> impl AsyncResult<User>;

    /// Lists the names of the users, in order.
    fn users(&self, options: CallOptions) -> impl AsyncResult<Vec<String>>;

    /// Reads a role.
    fn role(&self, name: &str, options: CallOptions) -> impl AsyncResult<Role>;

    /// Lists the names of the roles, in order.
    fn roles(&self, options: CallOptions) -> impl AsyncResult<Vec<String>>;
}

/// Watch operations.
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{Error, KeyRange, Watch, WatchApi, WatchStream};
///
/// // This function accepts a client or an embedded node.
/// async fn watch_config(store: &impl WatchApi) -> Result<WatchStream, Error> {
///     store.watch_with(Watch::new(KeyRange::prefix("config/"))).await
/// }
/// ```
pub trait WatchApi: Send + Sync {
    /// Watches a range of keys. The watch exists when this call returns, so the stream reports every later
    /// change, whenever it is first read. The first update is `Created`. If a client loses its connection, it
    /// resumes on another member without gaps or duplicates.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{KeyRange, Watch, WatchApi};
    ///
    /// let deletions = Watch { no_put: true, ..Watch::new(KeyRange::prefix("workers/")) };
    /// let departures = store.watch_with(deletions).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `Invalid` or `TooLarge` for a bad request; `Overloaded` if the member has too many watches;
    /// `NotReady` if it serves none, or `ShuttingDown` from a node. A client tries other members until its timeout, and
    /// can also fail with `Connection` or `Deadline`.
    ///
    /// `Compacted` always comes from the stream, even if the start revision is already compacted, so that
    /// one place handles it. A node's stream also fails when the node stops.
    fn watch_with(&self, watch: Watch) -> impl AsyncResult<WatchStream>;
}

/// The combined key-value, lease and watch API on which locks and elections are built.
pub trait Api: KvApi + LeaseApi + WatchApi + Handle {
    /// Returns the environment. Its clock must keep running while the machine is suspended, because lock
    /// holders rely on it.
    fn env(&self) -> &Env {
        self.backend().env()
    }

    /// The maximum number of permits per lock (`limits.lock_permits_max`).
    fn lock_permits_max(&self) -> u32 {
        self.backend().lock_permits_max()
    }

    /// Whether calls fail over to another member when one stops. True for a client; false for an embedded
    /// node, which stops with its member.
    fn fails_over(&self) -> bool {
        self.backend().fails_over()
    }
}

impl<H: Handle> Api for H {}

impl<H: Handle> KvApi for H {
    fn range_with(
        &self,
        range: Range,
        at: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<RangeAnswer> {
        self.backend().range_with(range, at, options)
    }

    fn put_with(&self, put: Put, options: CallOptions) -> impl AsyncResult<WriteAnswer<Option<KeyValue>>> {
        self.backend().put_with(put, options)
    }

    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>> {
        self.backend().delete_with(delete, options)
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        self.backend().txn_with(txn, options)
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>> {
        self.backend().compact(revision, options)
    }
}

impl<H: Handle> LeaseApi for H {
    fn grant(&self, grant: Grant, options: CallOptions) -> impl AsyncResult<WriteAnswer<Granted>> {
        self.backend().grant(grant, options)
    }

    fn revoke(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<WriteAnswer<Revoked>> {
        self.backend().revoke(lease, options)
    }

    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<KeptAlive> {
        self.backend().keep_alive(lease, options)
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        after: Option<Bytes>,
        options: CallOptions,
    ) -> impl AsyncResult<LeaseInfo> {
        self.backend().time_to_live(lease, after, options)
    }

    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> impl AsyncResult<LeaseList> {
        self.backend().leases(after, limit, options)
    }
}

impl<H: Handle> WatchApi for H {
    fn watch_with(&self, watch: Watch) -> impl AsyncResult<WatchStream> {
        self.backend().watch_with(watch, None)
    }
}
